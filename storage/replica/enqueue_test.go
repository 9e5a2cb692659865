package replica_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/quorum"
	"github.com/qiao-tx/qiao/storage/storetest"
)

// Batches from Enqueue, for which no client waits, are not lost when the leadership is transferred.
func TestATransferKeepsWhatIsQueued(t *testing.T) {
	c := cluster{newNode(t, "a"), newNode(t, "b"), newNode(t, "c")}
	for _, n := range c {
		n.election = 4 * time.Second // long enough that only the test's transfers change the leader
		n.start(c.members()...)
	}
	for id := int64(1); id < 2000; {
		from := c.leader(t)
		passed := make(chan error, 1)
		go func() { passed <- from.get().Resign(t.Context()) }()
		var queued []string
		for len(passed) == 0 {
			b := storetest.Life(id)[0]
			if from.get().Enqueue(b, func(error) {}) == nil {
				queued = append(queued, b.XID)
			}
			id++
		}
		if err := <-passed; !errors.Is(err, quorum.ErrChanging) { // a new cluster may still be changing its members
			require.NoError(t, err)
		}
		for _, x := range queued {
			eventually(t, x+" is there", func() bool {
				s, err := c.leader(t).get().Load(t.Context(), x)
				return err == nil && s.Exists()
			})
		}
		t.Log(len(queued), "were queued")
	}
}

// The coordinator replies to an enqueued begin at once. So only a begin that will get its idempotency key may be enqueued.
func TestABeginWhoseKeyIsInUseIsNotEnqueued(t *testing.T) {
	n := newNode(t, "a")
	c := cluster{n}
	n.start(c.members()...)
	store := c.leader(t).get()
	begin := func(id int64) *storage.Batch {
		b := storetest.Life(id)[0]
		claim := storage.Claim{Key: [16]byte{1}, ExpiresAt: b.At + time.Hour.Milliseconds()}
		b.Global.Labels = b.Global.Labels.With(storage.LabelClaim, claim.String())
		return b
	}
	first, written := begin(1), make(chan error, 1)
	eventually(t, "the log accepts the first begin", func() bool { return store.Enqueue(first, func(err error) { written <- err }) == nil })
	require.Error(t, store.Enqueue(begin(2), func(error) {}), "the key is enqueued")
	require.NoError(t, <-written)
	require.Error(t, store.Enqueue(begin(3), func(error) {}), "the key is stored")

	var claimed *storage.Claimed
	require.ErrorAs(t, store.Apply(t.Context(), begin(3)), &claimed)
	require.Equal(t, first.XID, claimed.Earlier.XID)
}
