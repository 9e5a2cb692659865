package storetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

const (
	workers = 16
	rounds  = 15
)

// runWorkers calls f concurrently, once for each worker, and waits for all calls. Any error fails the test.
func (w *world) runWorkers(f func(worker int) error) {
	w.Helper()
	errs := make([]error, workers)
	var wg sync.WaitGroup
	for i := range workers {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	require.NoError(w, errors.Join(errs...))
}

// testConcurrentRevisions checks optimistic concurrency control. A Batch, an atomic
// change of a transaction, names the revision (version) from which it was computed.
// Of the Batches computed from the same revision, exactly one succeeds, and the
// others get ErrMoved. No successful Batch is lost.
func testConcurrentRevisions(w *world) {
	s := w.begin()
	var won atomic.Int64
	w.runWorkers(func(int) error {
		for range rounds {
			current, err := w.store.Load(w.Context(), s.XID)
			if err != nil {
				return err
			}
			branch := w.branch("")
			err = w.store.Apply(w.Context(), &storage.Batch{XID: s.XID, Revision: current.Revision, Add: []storage.Branch{branch}})
			if err == nil {
				won.Add(1)
			} else if !errors.Is(err, storage.ErrMoved) {
				return err
			}
		}
		return nil
	})
	require.NotZero(w, won.Load())
	w.beforeAndAfterReopen(func() {
		got := w.load(s.XID)
		require.EqualValues(w, 1+won.Load(), got.Revision)
		require.Len(w, got.Branches, int(won.Load()))
	})
}

// testConcurrentLocks checks that at most one transaction holds the lock on a row at any moment.
func testConcurrentLocks(w *world) {
	var holding atomic.Int64
	var acquired atomic.Int64
	w.runWorkers(func(int) error {
		for range rounds {
			b := w.beginBatch()
			b.Add = []storage.Branch{w.branch("t:1")}
			err := w.store.Apply(w.Context(), b)
			var held *storage.LockHeld
			if errors.As(err, &held) {
				continue
			}
			if err != nil {
				return err
			}
			acquired.Add(1)
			if n := holding.Add(1); n != 1 {
				return fmt.Errorf("%d transactions hold one row", n)
			}
			holding.Add(-1)
			done := finishBatch(protocol.StatusCommitted)
			done.XID = b.XID
			done.Revision = 1
			if err := w.store.Apply(w.Context(), done); err != nil {
				return err
			}
		}
		return nil
	})
	require.NotZero(w, acquired.Load())
	w.beforeAndAfterReopen(func() { require.Empty(w, w.holders()) })
}

// testConcurrentTransactions has each worker apply random Batches to separate transactions that compete for the same
// rows. Afterwards, and again after a reopen, each transaction must be in the state that the store acknowledged, and
// the held locks must be exactly the locks of the remaining branches.
func testConcurrentTransactions(w *world) {
	expected := make([][]storage.State, workers)
	w.runWorkers(func(worker int) (err error) {
		expected[worker], err = w.applyRandomBatches(w.Context(), rand.New(rand.NewPCG(1, uint64(worker))))
		return err
	})
	w.beforeAndAfterReopen(func() {
		held := make(map[storage.RowKey]string)
		globals := 0
		for _, states := range expected {
			for _, want := range states {
				got := w.load(want.XID)
				require.Equal(w, want.Outcome, got.Outcome)
				if want.Finished() {
					continue
				}
				globals++
				require.Equal(w, want, got)
				for _, row := range lockedRows(w, want) {
					held[row] = want.XID
				}
			}
		}
		found := w.holders()
		require.Len(w, found, len(held))
		for row, xid := range held {
			require.Equal(w, xid, found[row].XID, row)
		}
		stats := w.store.Stats()
		require.EqualValues(w, globals, stats.Globals)
		require.EqualValues(w, len(held), stats.Locks)
	})
}

// lockedRows returns the rows that the branches of s hold locks on.
func lockedRows(w *world, s storage.State) []storage.RowKey {
	var all []storage.RowKey
	for _, branch := range s.Branches {
		if branch.Locked {
			rows, err := storage.RowKeys(branch.ResourceID, branch.LockKey)
			require.NoError(w, err)
			all = append(all, rows...)
		}
	}
	return all
}

// applyRandomBatches begins a few transactions and applies up to rounds random Batches to them. It returns the states
// that the store must then have, computed from the acknowledged Batches. A Batch that fails on another transaction's
// lock is skipped.
func (w *world) applyRandomBatches(ctx context.Context, random *rand.Rand) ([]storage.State, error) {
	states := make([]storage.State, 0, rounds)
	for range rounds {
		// Continue an existing transaction three times out of four. Otherwise s stays empty, and a new transaction
		// begins.
		var s storage.State
		index := len(states)
		if index > 0 && random.IntN(4) > 0 {
			index = random.IntN(index)
			s = states[index]
		}
		b := w.randomBatch(random, s)
		if b == nil {
			continue
		}
		next, err := s.Apply(b)
		if err != nil {
			return nil, err
		}
		err = w.store.Apply(ctx, b)
		var held *storage.LockHeld
		switch {
		case errors.As(err, &held) && held.Holder.XID != b.XID: // skip the Batch
		case err != nil:
			return nil, fmt.Errorf("%s at revision %d: %w", b.XID, b.Revision, err)
		case index == len(states):
			states = append(states, next)
		default:
			states[index] = next
		}
	}
	return states, nil
}

// randomBatch returns a random valid next step for s, or nil if s has finished.
func (w *world) randomBatch(random *rand.Rand, s storage.State) *storage.Batch {
	if s.Finished() {
		return nil
	}
	if !s.Exists() {
		return w.beginBatch()
	}
	b := &storage.Batch{XID: s.XID, Revision: s.Revision, At: startMillis}
	var branch int64
	if len(s.Branches) > 0 {
		branch = s.Branches[random.IntN(len(s.Branches))].ID
	}
	// Add a branch half of the time, and always if there is none. Otherwise unlock
	// or remove a branch, decide to commit, or finish.
	switch kind := random.IntN(8); {
	case kind < 4 || branch == 0:
		b.Add = []storage.Branch{w.branch(fmt.Sprintf("t:%d,%d", random.IntN(40), random.IntN(40)))}
	case kind == 4:
		b.Unlock = []int64{branch}
	case kind == 5:
		b.Remove = []int64{branch}
	case kind == 6:
		global := s.Global
		global.Status = protocol.StatusCommitting
		b.Global = &global
		b.UnlockAll = true
	default:
		b.Finish = &storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: startMillis + retention}
	}
	return b
}
