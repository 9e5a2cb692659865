package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

const (
	// reservationLease bounds the turn of a holder that neither registers nor releases.
	reservationLease = 10 * time.Second
	// reservingFor is how long after a reservation a node expects more. Otherwise it spends nothing on them.
	reservingFor = time.Minute
	// rollbackGrace is how long a rollback may take before the database locks of its waiters are suspected.
	rollbackGrace = 2 * time.Second
	// sharerGrace takes its place for a waiter that shares a row, since the rollback may well share it too.
	sharerGrace = 50 * time.Millisecond
	// recheckEvery is how often the heads of the queues read a shared store.
	// It does not divide PollEvery, at which yieldToRollbacks looks for blocked requests.
	recheckEvery = 23 * time.Millisecond
)

// reservation is a request for a turn at rows, until it is answered. It only orders writers, and is never stored.
//
// Nodes that share a store send all reservations to one of them, the arbiter, so that a row has one queue and every
// deadlock is seen. While they disagree on the arbiter, writers conflict at their registrations.
type reservation struct {
	lockRequest
	m     *protocol.GlobalLockQuery
	reply Replier
}

func (c *Coordinator) reserve(from Caller, m *protocol.GlobalLockQuery, head map[string]string, reply Replier) {
	c.locks.reservedAt.Store(c.nowMillis())
	switch {
	case !c.sharesStore() || c.cfg.Arbiter == nil:
	case !ext.IsForwarded(head):
		if c.reserveAtArbiter(from, m, head, reply) {
			return
		}
	case c.draining.Load(): // the other nodes would keep it busy
		reply(Elsewhere(m, errStopped.Error()), nil)
		return
	}
	c.reserveHere(from, m, ext.ParseReserve(head), reply)
}

func (c *Coordinator) reserveAtArbiter(from Caller, m *protocol.GlobalLockQuery, head map[string]string, reply Replier) bool {
	return c.cfg.Arbiter(from, m, head, func(answer protocol.Message, got map[string]string, err error) {
		result, _ := answer.(*protocol.GlobalLockQueryResult)
		conflict := ext.ParseConflict(got)
		if err != nil || result == nil || !result.Lockable && conflict.Message == "" { // it is gone, or an older version
			c.reserveHere(from, m, ext.ParseReserve(head), reply)
			return
		}
		if conflict.Message != "" { // for the rollback, which comes to this node
			c.locks.mu.Lock()
			c.locks.noteRefusal(m.XID, refusal{Conflict: conflict, at: c.nowMillis()})
			c.locks.unlock()
		}
		reply(answer, got)
	})
}

func (c *Coordinator) reserveHere(from Caller, m *protocol.GlobalLockQuery, more ext.Reserve, reply Replier) {
	r := &reservation{lockRequest: lockRequest{c: c, resource: m.ResourceID, lockKey: m.LockKey}, m: m, reply: reply}
	r.Holder, r.Client, r.HoldsOthers = more.Holder, from.ClientID, ext.HoldsLocks(m.ApplicationData)
	r.XID = cmp.Or(m.XID, r.Holder) // outside of a global transaction, the local one stands for it
	r.waitFor(more.Wait.N)
	r.asker = r
	r.share(c.sharing(m.LockKey, more.Shared, more.Groups))
	r.start(true)
}

func (r *reservation) try() { r.c.query(r.check) }

func (r *reservation) check(ctx context.Context) {
	err := storage.CheckRows(r.resource, r.lockKey)
	select {
	case <-r.c.closing:
		r.reply(Elsewhere(r.m, errStopped.Error()), r.c.failure(true, errStopped))
		r.leave()
		return
	default:
	}
	if err == nil {
		err = r.checkLocks(ctx)
	}
	switch held := lockHeld(err); {
	case held != nil:
		r.onConflict(held)
	case err != nil:
		r.reply(&protocol.GlobalLockQueryResult{TxResult: r.c.head(txn.Reply{}, err, protocol.ExceptionLockableCheckFailed)}, r.c.failure(true, err))
		r.leave()
	case r.grant(reservationLease):
		r.reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK(), Lockable: true}, nil)
	}
}

func (r *reservation) refuse(held *storage.LockHeld, deadlock string) {
	r.c.stats.conflicts.Add(1)
	r.reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK()}, conflictOf(held, deadlock).Head())
}

func conflictOf(held *storage.LockHeld, deadlock string) ext.Conflict {
	return ext.Conflict{Holder: held.Holder.XID, Message: conflictText(held), Deadlock: deadlock}
}

// reservedBy is the conflict with a transaction that is ahead in the queue. It names no branch.
func reservedBy(row storage.RowKey, x string) *storage.LockHeld {
	return &storage.LockHeld{Key: row, Holder: storage.Lock{XID: x, Status: protocol.StatusBegin}}
}

func isReservation(held *storage.LockHeld) bool { return held.Holder.BranchID == 0 }

func conflictText(held *storage.LockHeld) string {
	if isReservation(held) {
		return fmt.Sprintf("%s is reserved by global transaction %s", rowText(held.Key), held.Holder.XID)
	}
	return held.Error()
}

// release handles an ext.Release.
func (c *Coordinator) release(from Caller, x string, head map[string]string, reply Replier) {
	l, release := &c.locks, ext.ParseRelease(head)
	switch release.Scope {
	case protocol.ReleaseHolder:
		l.releaseHolder(x, release.Holder)
	case protocol.ReleaseTransaction:
		l.released(x)
	case protocol.ReleaseConnection:
		l.fast.removeAll(func(r *lockRequest) bool { return r.Holder != "" && r.Client == from.ClientID })
		l.mu.Lock()
		next := l.remove(l.queue.Find(func(w *lockqueue.Waiter) bool { return w.Holder != "" && w.Client == from.ClientID }))
		l.unlock()
		try(next)
	}
	if !ext.IsForwarded(head) {
		c.tellArbiter(from, x, release.Scope, release.Holder)
	}
	reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK(), Lockable: true}, nil)
}

// endReservations comes before the answer to a registration, after which its holder may reserve again.
func (r *registration) endReservations() {
	if holder := r.event.RequestKey; holder != "" && r.event.Type == protocol.TypeAT {
		r.c.locks.releaseHolder(r.XID, holder)
		r.c.tellArbiter(Caller{}, r.XID, protocol.ReleaseHolder, holder)
	}
}

func (w *lockWaits) releaseHolder(x, holder string) {
	if holder != "" && w.reserving() {
		w.fast.remove(cmp.Or(x, holder), func(r *lockRequest) bool { return r.Holder == holder })
	}
	if holder == "" || w.some.Load() == 0 {
		return
	}
	w.mu.Lock()
	next := w.remove(w.queue.Of(cmp.Or(x, holder), func(one *lockqueue.Waiter) bool { return one.Holder == holder }))
	w.unlock()
	try(next)
}

// tellArbiter passes a release on, since the reservation may have come through any node. If that is lost, the lease or
// recheckLocks makes up for it. Decisions are spared the message where clients do not reserve.
func (c *Coordinator) tellArbiter(from Caller, x, what, holder string) {
	if c.sharesStore() && c.cfg.Arbiter != nil && (what != protocol.ReleaseTransaction || c.locks.reserving()) {
		head := ext.Release{Scope: what, Holder: holder}.Head()
		c.cfg.Arbiter(from, &protocol.GlobalLockQuery{XID: x}, head, func(protocol.Message, map[string]string, error) {})
	}
}

// recheckLocks notices, until the Coordinator closes, the locks that other nodes release without saying so.
func (c *Coordinator) recheckLocks() {
	ticker := time.NewTicker(recheckEvery)
	defer ticker.Stop()
	for {
		select {
		case <-c.closing:
			return
		case <-ticker.C:
			c.RecheckLocks()
		}
	}
}

// RecheckLocks has the blocked requests read a shared store again. Like Poll, it is for callers that do not use Start.
func (c *Coordinator) RecheckLocks() {
	c.locks.mu.Lock()
	next := c.locks.queue.Recheck()
	c.locks.unlock()
	try(next)
}

// yieldToRollbacks ends the waits that may be what a slow rollback is waiting for: its statements can need locks of the
// database that no reservation names, such as those on gaps and on parent rows. The lock is held.
func (w *lockWaits) yieldToRollbacks(now int64) {
	for x, since := range w.rollbacks {
		if since > now-sharerGrace.Milliseconds() {
			continue
		}
		slow, waiters := since <= now-rollbackGrace.Milliseconds(), w.queue.WaitingFor(x)
		for _, one := range waiters {
			if one.HoldsOthers && (slow || w.holdsSharedRow(one)) {
				one.Until = 0
			}
		}
		if slow { // a sharer may also hold the rollback's row while it waits for one of those waiters
			for _, one := range w.queue.Dependents(x) {
				if one.HoldsOthers && w.holdsSharedRow(one) {
					one.Until = 0
				}
			}
		}
		// On a shared store a waiter may be reading it just now, so the entry outlasts its waiters.
		if len(waiters) == 0 && since < now-2*rollbackGrace.Milliseconds() {
			delete(w.rollbacks, x)
		}
	}
}

// holdsSharedRow reports whether the local transaction of a waiter has its turn at a shared row. The lock is held.
func (w *lockWaits) holdsSharedRow(one *lockqueue.Waiter) bool {
	shares := func(r *lockqueue.Waiter) bool { return r.Holder == one.Holder && r.Granted() && len(r.Shared) > 0 }
	return len(w.queue.Of(one.XID, shares)) > 0
}
