package storetest

import (
	"sync"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

// testSubmit checks that Submit reports the result of every Batch exactly once, including lock conflicts and ErrMoved,
// and that acknowledged Batches survive a reopen.
func testSubmit(w *world) {
	s := w.store
	holder := w.begin("t:1")
	var batches []*storage.Batch
	// Submit triples of Batches: a valid begin, a Batch with a lock conflict, and a Batch with a wrong revision.
	for range 100 {
		conflicting := w.beginBatch()
		conflicting.Add = []storage.Branch{w.branch("t:1")}
		wrongRevision := &storage.Batch{XID: holder.XID, Revision: holder.Revision + 1, UnlockAll: true}
		batches = append(batches, w.beginBatch(), conflicting, wrongRevision)
	}
	callbacks := make([]atomic.Int64, len(batches))
	errs := make([]error, len(batches))
	var pending sync.WaitGroup
	for i, b := range batches {
		pending.Add(1)
		err := s.Submit(b, func(err error) {
			errs[i] = err
			if callbacks[i].Add(1) == 1 {
				pending.Done()
			}
		})
		if err != nil { // Submit refused the Batch, so it will not run the callback
			errs[i] = err
			pending.Done()
		}
	}
	pending.Wait()
	require.NoError(w, s.Close()) // after Close, any duplicate callback has already run
	w.closed = true
	for i := range batches {
		require.LessOrEqual(w, callbacks[i].Load(), int64(1))
		var held *storage.LockHeld
		switch i % 3 {
		case 0:
			require.NoError(w, errs[i])
		case 1:
			require.ErrorAs(w, errs[i], &held)
		case 2:
			require.ErrorIs(w, errs[i], storage.ErrMoved)
		}
	}
	if w.factory.Durable {
		w.open()
		require.Equal(w, holder, w.load(holder.XID))
		for i := 0; i < len(batches); i += 3 {
			require.EqualValues(w, 1, w.load(batches[i].XID).Revision)
		}
	}
}

// testSubmitClosed checks that Close runs the callbacks of all pending Batches before it returns, and that Submit
// refuses Batches afterwards.
func testSubmitClosed(w *world) {
	s := w.store
	const batches = 100
	var mu sync.Mutex
	var acknowledged []string
	answered := 0
	for range batches {
		b := w.beginBatch()
		require.NoError(w, s.Submit(b, func(err error) {
			mu.Lock()
			defer mu.Unlock()
			answered++
			if err == nil {
				acknowledged = append(acknowledged, b.XID)
			}
		}))
	}
	require.NoError(w, s.Close())
	w.closed = true
	require.Equal(w, batches, answered)
	err := s.Submit(w.beginBatch(), func(error) { w.Error("a batch after Close was answered") })
	require.ErrorIs(w, err, storage.ErrClosed)
	if w.factory.Durable {
		w.open()
		for _, x := range acknowledged {
			require.EqualValues(w, 1, w.load(x).Revision)
		}
	}
}
