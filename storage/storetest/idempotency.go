package storetest

import (
	"errors"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// beginWithKey returns a Batch (an atomic change) that begins a transaction with an
// idempotency key, which a store records as a storage.Claim. at is the time of the
// begin in Unix milliseconds, and the key expires ttl later.
func (w *world) beginWithKey(key byte, at int64, ttl time.Duration) *storage.Batch {
	b := w.beginBatch()
	b.At = at
	b.Global.BeganAt = at
	entry := storage.Claim{Key: [16]byte{key}, Digest: [8]byte{byte(b.Global.ID)}, ExpiresAt: at + ttl.Milliseconds()}
	b.Global.Labels = b.Global.Labels.With(storage.LabelClaim, entry.String())
	return b
}

// testIdempotency checks that only one of several concurrent begins with the same idempotency key succeeds. The key
// stays taken after the transaction ends, until the key expires.
func testIdempotency(w *world) {
	var racing sync.WaitGroup
	batches := make([]*storage.Batch, 8)
	results := make([]error, 8)
	for i := range batches {
		batches[i] = w.beginWithKey(1, startMillis, time.Hour)
		racing.Go(func() { results[i] = w.store.Apply(w.Context(), batches[i]) })
	}
	racing.Wait()
	var first storage.Claim
	for i, b := range batches {
		if results[i] == nil {
			require.Empty(w, first.XID, "two begins with one key")
			first, _ = b.Claim()
		} else {
			require.ErrorAs(w, results[i], new(*storage.Claimed))
			require.Zero(w, w.load(b.XID).Revision)
		}
	}
	w.apply(w.load(first.XID), finishBatch(protocol.StatusCommitted))

	// A transaction that is imported from another store may have a key that is already taken.
	imported := w.beginWithKey(1, startMillis, time.Hour)
	imported.Resume = 3 // a nonzero Resume marks an import
	w.apply(storage.State{}, imported)

	// Key 2 expires before the Batch with key 3 is applied, and can then be used again.
	w.apply(storage.State{}, w.beginWithKey(2, startMillis, time.Millisecond))
	const later = startMillis + 60_000
	w.apply(storage.State{}, w.beginWithKey(3, later, time.Hour))
	require.Eventually(w, func() bool { // Redis expires keys by its real clock, not by Batch.At
		return w.store.Apply(w.Context(), w.beginWithKey(2, later, time.Hour)) == nil
	}, time.Minute, time.Millisecond, "an expired key is free")

	// Key 1 has not expired, so it still names its first transaction.
	w.beforeAndAfterReopen(func() {
		taken, ok := errors.AsType[*storage.Claimed](w.store.Apply(w.Context(), w.beginWithKey(1, later, time.Hour)))
		require.True(w, ok)
		require.Equal(w, first, taken.Earlier)
	})
}
