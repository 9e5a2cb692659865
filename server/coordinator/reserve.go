package coordinator

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

const (
	// reservingFor is how long after a reservation a node expects further reservations. After that, it skips the
	// bookkeeping that they need.
	reservingFor = time.Minute
	// recheckEvery is the interval at which blocked requests check a shared store for released locks. It deliberately
	// does not divide PollEvery, the interval at which the queue looks for requests that are blocked by a rollback.
	recheckEvery = 23 * time.Millisecond
	// maxClientConflict limits the text of a conflict that a client reports, in bytes.
	maxClientConflict = 1000
)

// reservation holds the state of an ext.Reserve request until its reply is sent. A
// writer reserves rows before it locks them in its database, so that it does not
// hold database locks while it waits. The request waits in the lock queue until the
// rows are free. It is then granted, which makes other writers wait until this
// writer has registered its branch. A reservation only orders writers, and is never
// stored. The locks that a registration takes in the store provide the isolation.
type reservation struct {
	lockRequest
	m         *protocol.GlobalLockQuery
	extension ext.Reserve
}

func (c *Coordinator) reserve(from Caller, m *protocol.GlobalLockQuery, head map[string]string, reply Replier) {
	c.locks.reservedAt.Store(c.nowMillis())
	c.newReservation(from, m, ext.ParseReserve(head), reply).start(true /* alwaysTrack */)
}

func (c *Coordinator) newReservation(from Caller, m *protocol.GlobalLockQuery, extension ext.Reserve, reply Replier) *reservation {
	r := &reservation{lockRequest: c.baseLockRequest(m.ResourceID, m.LockKey, reply), m: m, extension: extension}
	r.Kind = lockqueue.Reservation
	r.Holder = extension.Holder // the client's name for its local transaction
	// A query's reservation is optional, so the queue may revoke it to resolve a deadlock.
	r.Revocable = strings.HasPrefix(extension.Holder, ext.ReadHolderPrefix)
	r.Client = from.ClientID
	if ext.HoldsLocks(m.ApplicationData) {
		// The client's earlier statements hold locks in its database, on other rows
		// than these.
		r.LocalLocks = lockqueue.OtherRows
	}
	r.XID = cmp.Or(m.XID, r.Holder) // Outside a global transaction, the name of the local transaction serves as the XID.
	r.waitFor(extension.Wait.N)
	r.requester = r
	if extension.Counters != "" && storage.SharesLocks(c.cfg.Store) {
		r.counters = extension.Counters
	}
	r.share(c.allowedSharing(m.LockKey, extension.Shared, extension.Groups))
	return r
}

func (r *reservation) try() { r.c.runRead(r.check) }

// check is one try of the reservation. It grants the rows unless the store has a conflicting lock.
func (r *reservation) check(ctx context.Context) {
	err := storage.CheckRows(r.resource, r.lockKey)
	select {
	case <-r.c.closing:
		r.reply(Elsewhere(r.m, errStopped.Error()), r.c.failureHead(true /* qiao */, errStopped))
		r.leave()
		return
	default:
	}
	if err == nil {
		err = r.checkLocks(ctx)
	}
	switch held := lockHeld(err); {
	case held != nil:
		// Find out whether a query or a write has taken the lock, so that a refusal
		// can say so.
		r.c.readLocks.lookUp(ctx, r.c.cfg.Store, held)
		r.onConflictWith(held, r.c.restoredSharedRows(ctx, held.Holder))
	case err != nil:
		r.reply(r.c.failedQuery(err))
		r.leave()
	default:
		if r.Revocable {
			// The check for lost updates needs to know when a query got its turn.
			r.c.noteTurn(r.m)
		}
		if len(r.Shared) > 0 && strings.HasPrefix(r.Holder, ext.LocalHolderPrefix) { // This is how a debit outside of global transactions checks its locks.
			r.c.repeatable.noteLockCheck(&r.lockRequest, r.extension.Shared, r.extension.Groups)
		}
		r.grant()
	}
}

// checkLocks returns the conflict that a registration of the same rows would meet. It ignores locks whose holder's
// commit is being written; see handoff.go.
func (r *reservation) checkLocks(ctx context.Context) error {
	return r.firstConflict(ctx, r.Rows, r.c.locks.releasing)
}

func (r *reservation) refuse(held *storage.LockHeld, deadlock string) {
	r.c.stats.conflicts.Add(1)
	conflict := lockqueue.ConflictOf(held, deadlock)
	conflict.Message = r.c.readLocks.explain(conflict.Message, held)
	r.reply(lockable(false), conflict.Head())
}

// release handles an ext.Release.
func (c *Coordinator) release(from Caller, xid string, head map[string]string, reply Replier) {
	release := ext.ParseRelease(head)
	switch release.Scope {
	case protocol.ReleaseHolder:
		c.locks.releaseHolder(xid, release.Holder)
	case protocol.ReleaseTransaction:
		c.locks.released(xid)
	case protocol.ReleaseConnection:
		c.locks.disconnect(from.ClientID)
	}
	if cause := ext.ParseConflict(head).Message; cause != "" {
		conflict := ext.Conflict{Message: protocol.Truncate(cause, maxClientConflict)}
		c.locks.step(lockqueue.RefusedElsewhere{XID: xid, Conflict: conflict, Now: c.nowMillis()})
	}
	reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK(), Lockable: true}, nil)
}

// orphanAfter is how long a granted reservation may keep others waiting before releaseOrphans looks at it.
const orphanAfter = 300 * time.Millisecond

// releaseOrphans ends the granted reservations of transactions that are already decided. A node that resumes after a
// freeze forwards such requests, and no client would release them. Only contended grants cost a read of the store.
func (c *Coordinator) releaseOrphans(now int64) {
	for _, x := range c.locks.unverifiedGrants(now - orphanAfter.Milliseconds()) {
		c.runRead(func(ctx context.Context) {
			s, err := c.currentState(ctx, x)
			if err == nil && txn.Status(&s) != protocol.StatusBegin && !txn.IsSaga(&s) { // A saga's steps go on after the decision.
				c.locks.released(x)
			}
		})
	}
}

// unverifiedGrants returns the XIDs of the queue's reservations that were granted before a given time, each only once.
func (l *lockWaits) unverifiedGrants(before int64) (xids []string) {
	if l.queueLen.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range l.queue.Granted() {
		inGlobal := w.Kind == lockqueue.Reservation && w.XID != w.Holder
		if inGlobal && !requestOf(w).verified && w.LeaseEnd-lockqueue.ReservationLease.Milliseconds() < before {
			requestOf(w).verified = true
			xids = append(xids, w.XID)
		}
	}
	return xids
}

// endReservations ends the reservations of the local transaction that has sent the registration. It must be called
// before the reply, because the client may reserve again under the same name as soon as it has the reply.
func (r *registration) endReservations() {
	// The registration's request key is also the name under which its local
	// transaction has reserved rows.
	if holder := r.event.Key(); holder != "" && r.event.Type == protocol.TypeAT {
		r.c.locks.releaseHolder(r.XID, holder)
	}
}

// recheckLocks calls RecheckLocks periodically until the Coordinator closes. It detects locks that other coordinators
// have released without notifying this node.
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

// RecheckLocks makes the blocked requests check a shared store again. Like Poll, it is exported for callers that do not
// use Start.
func (c *Coordinator) RecheckLocks() { c.locks.step(lockqueue.Recheck{}) }

// restoredSharedRows returns the shared rows of a holder that is rolling back. It returns nil for any other holder, and
// after an error.
func (c *Coordinator) restoredSharedRows(ctx context.Context, holder storage.Lock) map[storage.RowKey]bool {
	if !txn.RollingBack(holder.Status) || !storage.SharesLocks(c.cfg.Store) {
		return nil
	}
	s, err := c.cfg.Store.Load(ctx, holder.XID)
	if err != nil {
		return nil
	}
	rows := map[storage.RowKey]bool{}
	for _, b := range s.Branches {
		if !b.Locked || !b.Shares() {
			continue
		}
		_ = storage.EachRowAt(b.LockKey, func(table, pk string, offset int) error { // The store has accepted the lock key.
			if _, shared := b.SharedAt(offset); shared {
				rows[storage.NewRowKey(b.ResourceID, table, pk)] = true
			}
			return nil
		})
	}
	return rows
}
