package coordinator

import (
	"hash/maphash"
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/storage"
)

// Requests for row locks wait in the lock queue, which has a single mutex. Most
// requests never need to wait, and this file lets them avoid that mutex. It concerns
// two kinds of request. A reservation asks for a turn on some rows before the writer
// runs its statement. If the rows are free it is granted, which keeps other writers
// waiting for a short lease. The writer's branch registration then takes the real
// locks in the store.
//
// For example, transaction A reserves the row stock:1, which nobody else wants. The
// request is only noted in the maps here, as the row's owner. If transaction B asks
// for the row before A has finished, A's request is moved into the lock queue
// ("promoted"), and B queues behind it.

const (
	fastShards = 256
	// maxFastRequests limits the fast-path requests of one transaction, because each operation searches their list
	// linearly.
	maxFastRequests = 32
)

// fastPath holds the reservations and registrations whose rows no other request wants. It uses sharded maps, so that
// uncontended requests do not all pass through the single mutex of the lock queue. A request is promoted to the queue
// as soon as it meets a lock, or another request wants one of its rows.
//
// The lock order is lockWaits.mu, then a transaction's shard, then a row's shard.
type fastPath struct {
	transactions [fastShards]fastShard[[]*lockRequest]
	rows         [fastShards]fastShard[rowUse]
}

type fastShard[V any] struct {
	mu      sync.Mutex
	entries map[string]V
}

var fastSeed = maphash.MakeSeed()

// lockShard locks and returns the shard for a key. The caller must unlock it.
func lockShard[V any](shards *[fastShards]fastShard[V], key string) *fastShard[V] {
	s := &shards[maphash.String(fastSeed, key)%fastShards]
	s.mu.Lock()
	if s.entries == nil {
		s.entries = make(map[string]V)
	}
	return s
}

// rowUse records the requests for one row. owner is the request that has the row on the fast path, if any. queued
// counts the requests for the row in the lock queue. A new request can take the row only if both are zero.
type rowUse struct {
	owner  *lockRequest
	queued int
}

// fastState is the state of a request on the fast path. It is guarded by the shard of the request's transaction.
type fastState uint8

const (
	notFast     fastState = iota // the request has not been added, or has been promoted
	fastTrying                   // the store is being checked for its rows
	fastGranted                  // its rows were free, and it holds a lease on them
	fastRemoved                  // it has been released, has expired or has got its reply
)

// updateRow atomically replaces a row's entry by the result of update, and returns the new entry.
func (f *fastPath) updateRow(row storage.RowKey, update func(rowUse) rowUse) rowUse {
	s := lockShard(&f.rows, string(row))
	defer s.mu.Unlock()
	use := update(s.entries[string(row)])
	if use == (rowUse{}) {
		delete(s.entries, string(row))
	} else {
		s.entries[string(row)] = use
	}
	return use
}

// countQueued adds n to the number of queued requests for a row. It returns the row's owner on the fast path, or nil.
func (f *fastPath) countQueued(row storage.RowKey, n int) *lockRequest {
	updated := f.updateRow(row, func(use rowUse) rowUse {
		use.queued += n
		return use
	})
	return updated.owner
}

// dequeued updates the row counts after a waiter has left the lock queue.
func (f *fastPath) dequeued(w *lockqueue.Waiter) {
	for _, row := range w.Rows {
		f.countQueued(row, -1)
	}
}

// add tries to put r on the fast path, and reports whether it succeeded. Each row must be unused, with one exception: a
// registration may include rows for which its transaction has a granted reservation.
func (f *fastPath) add(r *lockRequest) bool {
	s := lockShard(&f.transactions, r.XID)
	defer s.mu.Unlock()
	if len(s.entries[r.XID]) == maxFastRequests {
		return false
	}
	for i, row := range r.Rows {
		owner := f.updateRow(row, func(use rowUse) rowUse {
			if use == (rowUse{}) {
				use.owner = r
			}
			return use
		}).owner
		// A request other than a reservation may rely on a reservation that was granted to its own transaction.
		reserved := r.Kind != lockqueue.Reservation &&
			owner != nil && owner.XID == r.XID && owner.fast == fastGranted
		if owner != r && !reserved {
			f.disown(r, r.Rows[:i])
			return false
		}
	}
	r.fast = fastTrying
	r.queued = true // this flag covers both the queue and the fast path
	s.entries[r.XID] = append(s.entries[r.XID], r)
	return true
}

// disown gives up r's ownership of the rows. Rows with a different owner are unchanged.
func (f *fastPath) disown(r *lockRequest, rows []storage.RowKey) {
	for _, row := range rows {
		f.updateRow(row, func(use rowUse) rowUse {
			if use.owner == r {
				use.owner = nil
			}
			return use
		})
	}
}

// grant marks r as granted until leaseEnd, unless r has been released in the meantime. It returns false if r is not on
// the fast path, in which case the lock queue must grant it.
func (f *fastPath) grant(r *lockRequest, leaseEnd int64) bool {
	s := lockShard(&f.transactions, r.XID)
	defer s.mu.Unlock()
	if r.fast == fastTrying {
		r.fast = fastGranted
		r.LeaseEnd = leaseEnd
	}
	return r.fast != notFast
}

// remove removes the matching requests of one transaction, and reports whether there were any.
func (f *fastPath) remove(xid string, match func(*lockRequest) bool) bool {
	s := lockShard(&f.transactions, xid)
	defer s.mu.Unlock()
	return f.removeFrom(s, xid, s.entries[xid], match)
}

// removeAll removes the matching requests of all transactions.
func (f *fastPath) removeAll(match func(*lockRequest) bool) {
	for i := range f.transactions {
		s := &f.transactions[i]
		s.mu.Lock()
		for xid, requests := range s.entries {
			f.removeFrom(s, xid, requests, match)
		}
		s.mu.Unlock()
	}
}

// removeFrom implements remove. The caller must hold s.mu.
func (f *fastPath) removeFrom(s *fastShard[[]*lockRequest], xid string, requests []*lockRequest, match func(*lockRequest) bool) bool {
	remaining := slices.DeleteFunc(requests, func(r *lockRequest) bool {
		if match(r) {
			r.fast = fastRemoved
			f.disown(r, r.Rows)
		}
		return r.fast == fastRemoved
	})
	switch len(remaining) {
	case len(requests):
		return false
	case 0:
		delete(s.entries, xid)
	default:
		s.entries[xid] = remaining
	}
	return true
}

// promote moves r from the fast path to the lock queue, and returns its previous state. It does nothing if r is not on
// the fast path. The caller must hold l.mu.
func (l *lockWaits) promote(r *lockRequest) fastState {
	s := lockShard(&l.fast.transactions, r.XID)
	previous := r.fast
	if previous == notFast || previous == fastRemoved {
		s.mu.Unlock()
		return previous
	}
	for _, row := range r.Rows {
		l.fast.countQueued(row, 1)
	}
	l.fast.removeFrom(s, r.XID, s.entries[r.XID], r.is)
	r.fast = notFast
	l.queue.Step(lockqueue.Adopt{Waiter: &r.Waiter, Granted: previous == fastGranted})
	l.queueLen.Add(1) // Count r before unlocking the shard, so that a release that no longer finds it there looks in the queue.
	s.mu.Unlock()
	l.promoteOwners(r.Rows, 0 /* n */) // Also promote the reservations that r relied on.
	return previous
}

// promoteOwners adds n to the number of queued requests for each row, and moves the rows' fast-path owners to the lock
// queue. The caller must hold l.mu.
func (l *lockWaits) promoteOwners(rows []storage.RowKey, n int) {
	for _, row := range rows {
		if owner := l.fast.countQueued(row, n); owner != nil {
			l.promote(owner)
		}
	}
}

// is reports whether other is the same request. It serves as a match function for fastPath.remove.
func (r *lockRequest) is(other *lockRequest) bool { return r == other }
