package coordinator

import (
	"hash/maphash"
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/storage"
)

const (
	fastShards = 256
	// maxFastRequests bounds the list of one transaction, which is searched for each of them.
	maxFastRequests = 32
)

// fastPath keeps the reservations and registrations whose rows nobody else wants, so that they do not all pass the one
// mutex of the queue. A request moves to the queue as soon as it meets a lock, or another request wants one of its rows.
//
// The lock order is lockWaits.mu, a transaction's shard, a row's shard.
type fastPath struct {
	transactions [fastShards]fastShard[[]*lockRequest]
	rows         [fastShards]fastShard[rowUse]
}

type fastShard[V any] struct {
	mu      sync.Mutex
	entries map[string]V
}

var fastSeed = maphash.MakeSeed()

// lockShard returns the shard of a key, locked.
func lockShard[V any](shards *[fastShards]fastShard[V], key string) *fastShard[V] {
	s := &shards[maphash.String(fastSeed, key)%fastShards]
	s.mu.Lock()
	if s.entries == nil {
		s.entries = make(map[string]V)
	}
	return s
}

// rowUse has a row's request on the fast path, and the number of those in the queue.
type rowUse struct {
	owner  *lockRequest
	queued int
}

// fastState is guarded by the shard of the request's transaction.
type fastState uint8

const (
	notFast fastState = iota
	fastTrying
	fastGranted
	fastRemoved
)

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

// countQueued changes the number of a row's queued requests, and returns its request on the fast path, if any.
func (f *fastPath) countQueued(row storage.RowKey, n int) *lockRequest {
	return f.updateRow(row, func(use rowUse) rowUse { return rowUse{use.owner, use.queued + n} }).owner
}

// dequeued follows a request's removal from the queue.
func (f *fastPath) dequeued(w *lockqueue.Waiter) {
	for _, row := range w.Rows {
		f.countQueued(row, -1)
	}
}

// add reports whether r has taken its rows. A registration may rely on the reservations of its transaction.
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
		reserved := r.Kind != lockqueue.Reservation && owner != nil && owner.XID == r.XID && owner.fast == fastGranted
		if owner != r && !reserved {
			f.disown(r, r.Rows[:i])
			return false
		}
	}
	r.fast = fastTrying
	r.queued = true
	s.entries[r.XID] = append(s.entries[r.XID], r)
	return true
}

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

// grant gives r its rows, unless it was released meanwhile. It reports false if r is in the queue.
func (f *fastPath) grant(r *lockRequest, leaseEnd int64) bool {
	s := lockShard(&f.transactions, r.XID)
	defer s.mu.Unlock()
	if r.fast == fastTrying {
		r.fast = fastGranted
		r.LeaseEnd = leaseEnd
	}
	return r.fast != notFast
}

// remove ends the matching requests of a transaction, and reports whether there were any.
func (f *fastPath) remove(x string, match func(*lockRequest) bool) bool {
	s := lockShard(&f.transactions, x)
	defer s.mu.Unlock()
	return f.removeFrom(s, x, s.entries[x], match)
}

// removeAll ends the matching requests of all transactions.
func (f *fastPath) removeAll(match func(*lockRequest) bool) {
	for i := range f.transactions {
		s := &f.transactions[i]
		s.mu.Lock()
		for x, requests := range s.entries {
			f.removeFrom(s, x, requests, match)
		}
		s.mu.Unlock()
	}
}

func (f *fastPath) removeFrom(s *fastShard[[]*lockRequest], x string, requests []*lockRequest, match func(*lockRequest) bool) bool {
	rest := slices.DeleteFunc(requests, func(r *lockRequest) bool {
		if match(r) {
			r.fast = fastRemoved
			f.disown(r, r.Rows)
		}
		return r.fast == fastRemoved
	})
	switch len(rest) {
	case len(requests):
		return false
	case 0:
		delete(s.entries, x)
	default:
		s.entries[x] = rest
	}
	return true
}

// promote moves r to the queue if it is on the fast path, and returns the state that it had. The mutex is locked.
func (l *lockWaits) promote(r *lockRequest) fastState {
	s := lockShard(&l.fast.transactions, r.XID)
	was := r.fast
	if was == notFast || was == fastRemoved {
		s.mu.Unlock()
		return was
	}
	for _, row := range r.Rows {
		l.fast.countQueued(row, 1)
	}
	l.fast.removeFrom(s, r.XID, s.entries[r.XID], r.is)
	r.fast = notFast
	l.queue.Step(lockqueue.Adopt{Waiter: &r.Waiter, Granted: was == fastGranted})
	l.some.Add(1) // before a release can miss it in the shard
	s.mu.Unlock()
	l.promoteOwners(r.Rows, 0) // the reservations that it relied on
	return was
}

// promoteOwners moves the requests for some rows to the queue, which is about to get n more for them. The mutex is locked.
func (l *lockWaits) promoteOwners(rows []storage.RowKey, n int) {
	for _, row := range rows {
		if owner := l.fast.countQueued(row, n); owner != nil {
			l.promote(owner)
		}
	}
}

func (r *lockRequest) is(other *lockRequest) bool { return r == other }
