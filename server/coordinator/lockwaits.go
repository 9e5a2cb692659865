package coordinator

import (
	"cmp"
	"context"
	"math"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/storage"
)

// lockWaits connects this node's lockqueue.Queue, a pure state machine, to the
// coordinator. The queue decides which request gets a locked row next. lockWaits
// feeds events to the queue under a mutex, and executes the resulting effects.
// Requests for uncontended rows stay on the fast path, a set of sharded maps, and
// never take this mutex. To "promote" a request is to move it from there into the
// queue.
//
// For example, transaction A holds a row, and B sends a reservation, a request for
// the next turn on that row. B's "try", a check of the store, meets A's lock, so B
// waits. When A commits, B is tried again, and gets a "grant": a short lease during
// which other writers wait. Seata's clients are "pollers": they do not wait, but ask
// again after each refusal. See server/lockqueue/DESIGN.md.
type lockWaits struct {
	c *Coordinator
	// queueLen and refusalCount mirror the queue's Len and Refusals, so that they can be read without the mutex. Most
	// of the time both are 0.
	queueLen, refusalCount atomic.Int64
	// reservedAt is the time of this node's last reservation, in Unix milliseconds. It is reset to 0 after reservingFor
	// without a reservation.
	reservedAt atomic.Int64
	// committing is the set of XIDs whose commit is being written while requests wait.
	committing sync.Map
	fast       fastPath

	mu    sync.Mutex
	queue *lockqueue.Queue
	// blockers and hot collect statistics about conflicts, for diagnostics.
	blockers blockers
	hot      hotRows
}

func (l *lockWaits) init(c *Coordinator) {
	l.c = c
	l.queue = lockqueue.New()
	l.blockers = make(blockers)
}

// step passes an event to the queue and executes its effects. The caller must not hold l.mu.
func (l *lockWaits) step(event lockqueue.Event) {
	l.mu.Lock()
	l.stepAndUnlock(event)
}

// stepAndUnlock passes an event to the queue and executes its effects. The caller must hold l.mu, and stepAndUnlock
// releases it.
//
// Bookkeeping is done under the mutex. Replies and tries run after it is released,
// because they may step the queue again. The result is the reason of a Yield effect,
// which tells a client that waits outside of the queue to stop waiting. It is "" if
// there was none.
func (l *lockWaits) stepAndUnlock(event lockqueue.Event) (yield string) {
	var buffer [6]lockqueue.Effect
	// Copy the effects, because Step is called again below. That call adds to the
	// list while the loop runs.
	effects := append(buffer[:0], l.queue.Step(event)...)
	for i := 0; i < len(effects); i++ {
		switch e := &effects[i]; e.Action {
		case lockqueue.Enter:
			l.promoteForWaiter(e.Waiter)
			effects = append(effects, l.queue.Step(lockqueue.Enqueue{Waiter: e.Waiter})...)
		case lockqueue.Exit:
			l.fast.dequeued(e.Waiter)
		case lockqueue.Waited:
			l.countWait(e.Waiter, e.Row)
		case lockqueue.Refuse:
			l.countRefusal(e.Waiter, e.Held)
		case lockqueue.Yield:
			yield = e.Reason
		}
	}
	l.queueLen.Store(int64(l.queue.Len()))
	l.refusalCount.Store(int64(l.queue.Refusals()))
	l.mu.Unlock()
	for i := range effects {
		l.carryOut(&effects[i])
	}
	return yield
}

// promoteForWaiter prepares for a waiter that enters the queue: it moves the fast-path requests for the same rows into the queue
// first. The caller must hold l.mu.
func (l *lockWaits) promoteForWaiter(w *lockqueue.Waiter) {
	if w.Kind == lockqueue.Placeholder {
		// A placeholder keeps a refused poller's place in the queue. Act as if there
		// were a reservation. Otherwise registrations that do not wait would bypass
		// the queue.
		l.reservedAt.Store(w.Since)
	} else if w.Rows == nil {
		// The request went directly to the store, so its rows are not parsed yet. The store has accepted the key, so
		// parsing cannot fail.
		w.Rows, _ = requestOf(w).rowKeys()
	}
	l.promoteOwners(w.Rows, 1 /* n */)
}

// countWait records in the statistics of contended rows that w has waited for row.
func (l *lockWaits) countWait(w *lockqueue.Waiter, row storage.RowKey) {
	l.hot.add(row, w.Since, l.c.nowMillis())
	if w.Kind != lockqueue.Placeholder && requestOf(w).heldByRead == row {
		l.hot.noteReadLock(row)
	}
	if w.Kind == lockqueue.Reservation {
		requestOf(w).waited = true
		l.hot.voteForCounters(row, requestOf(w).counters)
	}
}

// countRefusal records in the statistics that w was refused because of the lock held.
func (l *lockWaits) countRefusal(w *lockqueue.Waiter, held *storage.LockHeld) {
	if w.Kind == lockqueue.Reservation && w.Since == 0 {
		// This reservation did not ask to wait, and only tests whether the rows are
		// free. The client waits with its next request, which is counted.
		return
	}
	now := l.c.nowMillis()
	l.blockers.recordRefusal(held, now)
	l.hot.add(held.Key, w.Since, now)
	if l.c.readLocks.originOf(held) == fromRead {
		l.hot.noteReadLock(held.Key)
	}
	if w.Kind == lockqueue.Reservation {
		l.hot.voteForCounters(held.Key, requestOf(w).counters)
	}
}

// carryOut executes an effect that must run without l.mu: a wake-up, a try or a reply.
func (l *lockWaits) carryOut(e *lockqueue.Effect) {
	switch w := e.Waiter; e.Action {
	case lockqueue.Wake:
		if w.Kind != lockqueue.Placeholder {
			requestOf(w).queued = true
		}
		l.step(lockqueue.Resume{Waiter: w, Now: l.c.nowMillis()})
	case lockqueue.Try:
		if w.Kind == lockqueue.Placeholder {
			l.tryPlaceholder(w)
		} else {
			requestOf(w).requester.try()
		}
	case lockqueue.Grant:
		requestOf(w).answerGranted()
	case lockqueue.Refuse:
		requestOf(w).requester.refuse(e.Held, l.c.readLocks.explain(e.Reason, e.Held))
	}
}

// tryPlaceholder checks the store for a placeholder, which keeps a refused poller's place in the queue until the poller
// retries.
func (l *lockWaits) tryPlaceholder(w *lockqueue.Waiter) {
	l.c.runRead(func(ctx context.Context) {
		if held := lockHeld(l.c.cfg.Store.CheckLocks(ctx, w.XID, w.Rows)); held != nil {
			l.step(lockqueue.Conflict{Waiter: w, Held: held, Now: l.c.nowMillis()})
		} else { // Ignore a store error here. The poller will get it with its next request.
			l.step(lockqueue.Free{Waiter: w, Now: l.c.nowMillis()})
		}
	})
}

// reserving reports whether this node has received a reservation recently. The fast path is used only then.
func (l *lockWaits) reserving() bool { return l.reservedAt.Load() != 0 }

// unused reports whether the lock queue is empty and no reservation has arrived recently.
func (l *lockWaits) unused() bool { return l.queueLen.Load() == 0 && !l.reserving() }

// released ends the reservations of a transaction, and wakes the requests that wait for it. Call it when the
// transaction is decided, and whenever it releases locks.
func (l *lockWaits) released(xid string) {
	if l.reserving() {
		l.fast.remove(xid, func(r *lockRequest) bool { return r.Kind == lockqueue.Reservation })
	}
	if l.queueLen.Load() > 0 {
		l.step(lockqueue.Released{XID: xid})
	}
}

// releaseHolder ends the reservations of one local transaction, named holder, in the global transaction xid. Outside a
// global transaction, xid is empty.
func (l *lockWaits) releaseHolder(xid, holder string) {
	if holder == "" {
		return
	}
	xid = cmp.Or(xid, holder)
	if l.reserving() {
		l.fast.remove(xid, func(r *lockRequest) bool { return r.Holder == holder })
	}
	if l.queueLen.Load() > 0 {
		l.step(lockqueue.ReleaseHolder{XID: xid, Holder: holder})
	}
}

// disconnect ends the reservations of a connection.
func (l *lockWaits) disconnect(client string) {
	l.fast.removeAll(func(r *lockRequest) bool { return r.Kind == lockqueue.Reservation && r.Client == client })
	l.step(lockqueue.Disconnect{Client: client})
}

// expire ends expired grants, and replies to the requests whose deadline has passed.
func (l *lockWaits) expire(now int64) {
	if l.reserving() {
		l.fast.removeAll(func(r *lockRequest) bool { return r.fast == fastGranted && r.LeaseEnd <= now })
	}
	if at := l.reservedAt.Load(); at < now-reservingFor.Milliseconds() {
		l.reservedAt.CompareAndSwap(at, 0)
	}
	l.step(lockqueue.Tick{Now: now})
}

// close makes all waiting requests get their replies, at shutdown.
func (l *lockWaits) close() {
	l.step(lockqueue.Close{})
	l.expire(math.MaxInt64)
}

// refusal returns the conflict that caused the transaction's last lock request to be refused, or the zero Conflict if
// there is none.
func (l *lockWaits) refusal(xid string) ext.Conflict {
	if l.refusalCount.Load() == 0 {
		return ext.Conflict{}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue.Refusal(xid)
}

// waiting reports whether any request in the queue is waiting for its reply.
func (l *lockWaits) waiting() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue.Waiting()
}

// releasesLocks reports whether a Batch releases locks.
func releasesLocks(b *storage.Batch) bool {
	return b != nil && (b.UnlockAll || len(b.Unlock) > 0 || len(b.Remove) > 0 || b.Finish != nil)
}
