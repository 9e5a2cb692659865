package coordinator

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/storage"
)

// lockRequest is the common part of all requests that involve row locks: branch
// registrations, lock queries and reservations. A reservation is a writer's request
// for its turn on some rows, before it runs its statement. lockRequest connects a
// request to the lock queue, in which the request may wait for its rows.
//
// A "try" is one attempt to check or take the locks in the store. A "grant" is a
// short lease on rows that were found free, which makes other transactions wait. A
// "poller" is a client that retries instead of waiting in the queue, as Seata's
// clients do. The "fast path" tracks the requests for uncontended rows outside of
// the queue and its mutex. To "promote" a request is to move it from there into the
// queue. See server/lockqueue/DESIGN.md.
type lockRequest struct {
	lockqueue.Waiter
	c                 *Coordinator
	resource, lockKey string
	requester         lockRequester
	reply             Replier
	// queued is true if the request is tried from the lock queue or the fast path, rather than directly. Only the
	// goroutine that runs the try may access it.
	queued bool
	fast   fastState
	// counters is a reservation's hint on which columns could be declared as
	// counters, for the report of contended rows (see ext.Reserve.Counters). waited
	// is set before a reservation is granted, if it had to wait.
	counters string
	waited   bool
	// heldByRead is the last row on which the request has met a read lock, a lock
	// that a query has taken without changing the row. It is guarded by
	// lockWaits.mu.
	heldByRead storage.RowKey
	// verified is true once releaseOrphans has looked at the reservation. It is guarded by lockWaits.mu.
	verified bool
}

// lockRequester is the part of a lockRequest that differs between registrations, lock queries and reservations.
type lockRequester interface {
	// try makes one attempt at the store. The attempt must end with a call of onConflict, grant or leave.
	try()
	// refuse replies that another transaction holds the lock. deadlock describes the deadlock if waiting cannot help,
	// and is otherwise empty.
	refuse(held *storage.LockHeld, deadlock string)
}

// requestOf returns the lockRequest of a waiter. It must not be called for a placeholder, which the queue creates
// without a request.
func requestOf(w *lockqueue.Waiter) *lockRequest { return w.Request.(*lockRequest) }

// sharesStore reports whether this is a reduced term: other coordinators use the store at the same time, and can take and
// release locks without this node's knowledge.
func (c *Coordinator) sharesStore() bool { return !c.cfg.Sole && !c.cfg.Leads }

// baseLockRequest returns a lockRequest with only the fields that all kinds of requests have in common.
func (c *Coordinator) baseLockRequest(resource, lockKey string, reply Replier) lockRequest {
	return lockRequest{Waiter: lockqueue.Waiter{Aliases: c.aliases(resource)}, c: c, resource: resource, lockKey: lockKey, reply: reply}
}

// newLockRequest prepares a registration or a lock query, and chooses its kind in
// the lock queue. wait is how long the client is willing to wait here; it is not
// Valid if the client has not said so. In a reduced term these requests never wait
// in the coordinator: the client retries instead.
func (c *Coordinator) newLockRequest(from Caller, xid, resource, lockKey, applicationData string, wait ext.Millis, reply Replier) lockRequest {
	r := c.baseLockRequest(resource, lockKey, reply)
	r.XID = xid
	// keepsRows is true if the client keeps the rows locked in its database until it
	// has the reply.
	keepsRows := ext.HoldsLocks(applicationData)
	if keepsRows {
		r.LocalLocks = lockqueue.TheseRows
	}
	seataClient := !from.Qiao && !from.overHTTP()
	switch {
	case !wait.Valid && !keepsRows && xid != "" && seataClient:
		// This Seata client probably unlocks its rows between attempts, so it can be
		// refused a few times in favour of a waiting writer.
		r.Kind = lockqueue.YieldingPoller
	case !wait.Valid || (wait.N > 0 && c.sharesStore()):
		// The client polls, or must poll because the store is shared. It gets its
		// reply at once.
		r.Kind = lockqueue.Poller
	case keepsRows || c.sharesStore():
		// This client cannot wait in line, so it would starve unless it may go ahead of the queue.
		r.Kind = lockqueue.Urgent
	default:
		r.Kind = lockqueue.Ordinary
	}
	if !r.Kind.Polls() {
		r.waitFor(wait.N)
	}
	return r
}

// waitFor lets the request wait up to millis milliseconds for its rows.
func (r *lockRequest) waitFor(millis int64) {
	if millis > 0 {
		r.Since = r.c.nowMillis()
		r.AnswerBy = r.Since + millis
	}
}

// start begins to process the request. It tries the request immediately, unless it must queue behind earlier requests
// for the same rows. If alwaysTrack is true, the request is entered in the fast path or the lock queue even if no other
// request wants its rows, so that they are not granted to another transaction during the try. See lockqueue.Arrive.
func (r *lockRequest) start(alwaysTrack bool) {
	l := &r.c.locks
	r.Request = r
	if !alwaysTrack {
		cannotWait := r.AnswerBy == 0
		if cannotWait || l.unused() {
			r.requester.try()
			return
		}
	}

	var err error
	r.Rows, err = r.rowKeys()
	if err != nil {
		r.requester.try() // the store will report the malformed key
		return
	}
	// Lock queries, and requests for shared locks, always go through the queue.
	_, isQuery := r.requester.(*lockQueryRequest)
	mayUseFastPath := alwaysTrack && !isQuery && r.Shared == nil
	if mayUseFastPath && l.fast.add(r) {
		r.requester.try()
		return
	}
	arrive := lockqueue.Arrive{Waiter: &r.Waiter, Always: alwaysTrack, Now: r.c.nowMillis()}
	l.mu.Lock()
	// Move other requests for these rows into the queue first, so that the queue sees them.
	l.promoteOwners(r.Rows, 0 /* n */)
	l.stepAndUnlock(arrive)
}

// firstConflict returns the first lock that conflicts with the request on any of the
// rows, as a *storage.LockHeld. It skips locks that the request can share, and locks
// for which the optional predicate ignores returns true. It also skips a lock under
// another id of the same database, if the transaction already holds that row under
// its own id.
func (r *lockRequest) firstConflict(ctx context.Context, rows []storage.RowKey, ignores func(*storage.LockHeld) bool) error {
	return storage.FirstConflict(ctx, r.c.cfg.Store, r.XID, rows, func(held *storage.LockHeld) bool {
		return r.sharesWith(held) || (ignores != nil && ignores(held)) || r.ownsUnderOwnID(ctx, held)
	})
}

// onConflict ends a try that has met a lock. The lock queue decides whether the request waits or is refused.
func (r *lockRequest) onConflict(held *storage.LockHeld) { r.onConflictWith(held, nil) }

// onConflictWith is like onConflict, with the value of lockqueue.Conflict.Restores.
func (r *lockRequest) onConflictWith(held *storage.LockHeld, restores map[storage.RowKey]bool) {
	l := &r.c.locks
	l.mu.Lock()
	if l.promote(r) == fastRemoved { // The request was released during the try, so it must not wait.
		r.AnswerBy = 0
	}
	if r.c.readLocks.originOf(held) == fromRead {
		r.heldByRead = held.Key
	}
	handoff := r.prepareHandoff(held)
	l.stepAndUnlock(lockqueue.Conflict{Waiter: &r.Waiter, Held: held, Handoff: handoff, Now: r.c.nowMillis(), Restores: restores})
}

// grant ends the try of a queued request that has found its rows free. The request is granted and gets its reply, or is
// tried again if another request has overtaken it.
func (r *lockRequest) grant() {
	l := &r.c.locks
	now := r.c.nowMillis()
	if !l.fast.grant(r, now+r.Kind.Lease().Milliseconds()) {
		// The request is not on the fast path, so the queue decides.
		l.step(lockqueue.Free{Waiter: &r.Waiter, Now: now})
		return
	}
	if l.refusalCount.Load() > 0 {
		// The queue remembers each transaction's last refusal. This grant makes that
		// refusal obsolete.
		l.step(lockqueue.GrantedElsewhere{XID: r.XID})
	}
	r.answerGranted()
}

func (r *lockRequest) answerGranted() {
	r.reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK(), Lockable: true}, ext.Turn{Waited: r.waited}.Head())
}

// leave ends a try whose reply was sent without a conflict or a grant. It removes the request from the fast path or the
// queue.
func (r *lockRequest) leave() {
	l := &r.c.locks
	inQueue := r.queued && !l.fast.remove(r.XID, r.is)
	// The queue must also hear of a request that was not in it, unless it has no
	// waiters and remembers no refusals.
	if inQueue || l.queueLen.Load() > 0 || l.refusalCount.Load() > 0 {
		l.step(lockqueue.Leave{Waiter: &r.Waiter})
	}
}

// shouldGrantPoller reports whether a poller that has found its rows free should get a grant, which keeps the rows for it
// until it registers its branch. That is done only for contended rows.
func (r *lockRequest) shouldGrantPoller() bool {
	l := &r.c.locks
	l.mu.Lock()
	defer l.mu.Unlock()
	hot := slices.ContainsFunc(r.Rows, func(row storage.RowKey) bool { return l.hot.current[row] != nil })
	return l.queue.GrantsReader(r.Rows, hot)
}
