package lockqueue

import (
	"slices"
	"time"

	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file describes the requests in the lock queue, which orders the competitors
// for global row locks. Each row has a line of waiting requests. When a request's
// turn comes, it gets a try: one attempt against the locks in the store. If the rows
// are free, the request may get a grant, an in-memory lease that other transactions
// treat as a lock. A poller is a client that repeats a refused request instead of
// waiting in line.

// Kind determines how a Waiter competes for its rows.
type Kind uint8

const (
	// Ordinary is a branch registration or lock query that waits in order of arrival.
	Ordinary Kind = iota
	// Reservation asks for a grant, a lease on the rows, before the client touches the rows in its database. The client
	// thus waits without holding database locks on them.
	Reservation
	// Urgent is a registration or lock query that barges: it ignores the line and the grants, and waits only for locks
	// in the store. There are two reasons for this. Either the client has already locked the rows in its database, so
	// no request ahead of it could use a grant, or the client cannot queue at this node.
	Urgent
	// Poller barges like an Urgent request, but is refused at once on a conflict. Its client may repeat the request, as
	// Seata's clients do.
	Poller
	// YieldingPoller is a Poller whose client probably unlocks its rows in the database between two requests. Refusing
	// it therefore lets another transaction use its grant.
	YieldingPoller
	// Placeholder waits for one row on behalf of a refused poller, and then holds a grant until the poller asks again.
	// The Queue creates it, and no client waits for its reply.
	Placeholder
)

// ReservationLease is the time after which a reservation's grant expires if the client neither registers a branch nor
// releases the rows.
const ReservationLease = 10 * time.Second

// Lease returns how long a grant lasts for this kind of request.
func (k Kind) Lease() time.Duration {
	if k == Reservation {
		return ReservationLease
	}
	return RetryWindow
}

// Polls reports whether the kind is Poller or YieldingPoller.
func (k Kind) Polls() bool { return k == Poller || k == YieldingPoller }

// actsForPoller reports whether the kind is a poller's request or its placeholder.
func (k Kind) actsForPoller() bool { return k.Polls() || k == Placeholder }

// barges reports whether a request of this kind ignores the line and the grants.
func (k Kind) barges() bool { return k == Urgent || k.Polls() }

// usesGrants reports whether a request of this kind may follow a reservation of its transaction, and so use the grant.
func (k Kind) usesGrants() bool { return k == Ordinary || k == Urgent }

// LocalLocks describes which rows a client keeps locked in its own database while its request waits.
type LocalLocks uint8

// The values of LocalLocks.
const (
	NoRows    LocalLocks = iota
	TheseRows            // the requested rows
	OtherRows            // the rows of earlier statements; used only by a Reservation
)

// state is the position of a Waiter in its life cycle.
type state uint8

const (
	outside   state = iota // has not entered the queue
	behind                 // waits in line behind a rival
	trying                 // was woken, and the outcome of its try is not known yet
	overtaken              // like trying, but a rival got a grant meanwhile and may have locked the row
	blocked                // waits for a lock or grant of Waiter.blocker
	granted                // holds its rows until Waiter.LeaseEnd
	gone                   // has left the queue
)

// barging records how pollers have affected a grant.
type barging uint8

const (
	undisturbed  barging = iota
	besideBarged         // was granted while the row also had a barged grant
	barged               // a poller has passed it, so it only keeps out clients that could not restart after a conflict
)

// Waiter represents a request for row locks, and later the grant that the request obtains. While it is in the Queue,
// only the Queue may modify it. Times are in milliseconds.
type Waiter struct {
	XID  string
	Rows []storage.RowKey
	// Aliases are the other resource IDs of the same database. Rows lists each row under each of these IDs as well.
	Aliases []string
	// Shared is true for the Rows on which the request needs only a shared lock.
	Shared map[storage.RowKey]bool
	// Groups maps each shared row to its lock group. Two requests can share a row
	// only if they are in the same group, which means that they move each of the
	// row's counter columns in the same direction.
	Groups map[storage.RowKey]string
	// Holder identifies the local transaction that made a Reservation, and Client identifies its connection.
	Holder, Client string
	// Request is the coordinator's own record of the request. It is opaque to the Queue.
	Request any
	// Since is the time when the request began to wait, or 0 if it has not waited.
	Since int64
	// AnswerBy is the deadline for the reply. If it is 0, the request does not wait, and is refused at its next
	// conflict.
	AnswerBy int64
	// LeaseEnd is the time when the grant expires.
	LeaseEnd   int64
	Kind       Kind
	LocalLocks LocalLocks
	// Revocable marks a Reservation that a query has made in case the row is saved later. The transaction can continue
	// without it, so it is dropped to resolve a deadlock.
	Revocable bool

	state   state
	barging barging
	// handoffGraceUsed is set once the request has used or forfeited its
	// handoffGrace, a short extra wait for a lock holder whose commit may just be
	// being written.
	handoffGraceUsed bool
	// arrival is the sequence number that orders requests by their entry into the queue.
	arrival uint64
	// index is the position in Queue.waiters.
	index int
	// blocker is the XID of the transaction whose lock or grant the request ran into last.
	blocker string
	// waitedRow is the row that the request last had to wait for.
	waitedRow storage.RowKey
	// triedAfter is the last lock release before the current try began. A conflict with a transaction that released
	// locks after it may be stale.
	triedAfter *releaseRecord
	// followers are the reservations that wait for the outcome of the current try.
	followers []*Waiter
	// polls counts the refusals of the poller that a Placeholder represents.
	polls *pollRecord
}

// Obstructs reports whether waiting for the lock could block the holder's rollback. That is the case if the holder is
// rolling back and w's client has locked the same rows in its database.
//
// It returns false for a conflict under an alias, because the alias may be a clone of the database. The client then
// waits until the rollback turns out to be slow.
func (w *Waiter) Obstructs(held *storage.LockHeld) bool {
	return w.LocalLocks == TheseRows && txn.RollingBack(held.Holder.Status) && !w.UnderAlias(held.Key)
}

// UnderAlias reports whether the row's resource ID is one of the Aliases.
func (w *Waiter) UnderAlias(row storage.RowKey) bool {
	resource, _, _ := row.Split()
	return slices.Contains(w.Aliases, resource)
}

// MayAwaitHandoff reports whether w could wait for the holder's commit to be
// written. That matters after a handoff, in which w's transaction was granted the
// row while that commit was still in progress. If the result is false,
// Conflict.Handoff is ignored.
func (w *Waiter) MayAwaitHandoff(held *storage.LockHeld) bool {
	return w.Kind.usesGrants() && w.state != gone && !txn.RollingBack(held.Holder.Status)
}

func (w *Waiter) beingTried() bool { return w.state == trying || w.state == overtaken }

// stopWaiting clears the deadline, so that w is refused at its next conflict. The next Tick wakes w for that last try.
func (w *Waiter) stopWaiting() { w.AnswerBy = 0 }

// giveWay is like stopWaiting, but also denies w the handoffGrace. It is used in a deadlock, where the lock holder is
// waiting and so cannot be committing.
func (w *Waiter) giveWay() {
	w.stopWaiting()
	w.handoffGraceUsed = true
}

// canRestart reports whether the client reacts to a refusal by releasing its grants and database locks, and queueing
// again.
func (w *Waiter) canRestart() bool { return w.Kind.usesGrants() && w.LocalLocks == NoRows }

// halftime returns the time at which half of the permitted wait has passed.
func (w *Waiter) halftime() int64 { return (w.Since + w.AnswerBy) / 2 }

// sharesWith reports whether both requests want a shared lock on the row, in the same lock group.
func (w *Waiter) sharesWith(other *Waiter, row storage.RowKey) bool {
	return w.Shared[row] && other.Shared[row] && w.Groups[row] == other.Groups[row]
}

// competesWith reports whether the two requests belong to different transactions and cannot share the row.
func (w *Waiter) competesWith(other *Waiter, row storage.RowKey) bool {
	return w.XID != other.XID && !w.sharesWith(other, row)
}
