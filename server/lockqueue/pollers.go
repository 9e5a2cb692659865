package lockqueue

import (
	"slices"
	"time"

	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file keeps pollers and queued writers from starving each other. Qiao's
// clients wait in a row's line, and then get a grant: an in-memory lease on the row,
// which other transactions treat as a lock. Their request for a grant is a
// reservation. A poller does not wait, but repeats its refused request. It normally
// barges: it ignores the line and the grants, and is checked only against the global
// locks in the store.
//
// Two mechanisms balance them. A YieldingPoller, which probably unlocks its row in
// the database between two requests, is refused a few times in favor of a grant, so
// that the queued writer can go first. And a refused poller can get a placeholder,
// which waits in line on its behalf, and then holds a grant until the poller asks
// again.

// Seata's clients cannot wait in the queue. They are pollers: they lock a row in the database, request its global lock,
// and give up after 30 retries. The limits that balance pollers against queued writers are therefore counted in
// refusals, not in time.
const (
	// maxYields limits how many times in a row a poller is refused in favor of one grant. If the grant is still unused
	// after that, the poller may be keeping the row locked in the database, which its request does not always reveal.
	maxYields = 5
	// maxLosses is the number of times that a poller may lose a row to queued writers before its placeholder moves ahead
	// of them.
	maxLosses = 6
	// seniorityLead is the lead in refusals that a poller needs over another poller for its placeholder's grant to keep
	// that poller out.
	seniorityLead = 4
)

const (
	// RetryWindow is the time within which a refused client repeats its request, unless it has given up. Java clients
	// retry every 10 ms. Qiao's clients retry after at most 100 ms plus the duration of their statement.
	RetryWindow = 250 * time.Millisecond
	// PlaceWindow is how long a placeholder lives after its poller's last refusal. It is longer than RetryWindow
	// because, between two polls of one client, all other pollers take their turn at the row lock in the database.
	PlaceWindow = 2 * RetryWindow
	// maxKeptPlace limits how long a placeholder delays the requests behind it. After this time the poller goes to the
	// end of the line, before the default lock wait of those requests runs out.
	maxKeptPlace = 2 * time.Second
)

// pollRecord counts the refusals of one poller at one row. It belongs to the poller's placeholder.
type pollRecord struct {
	// refusals counts all refusals, and lost counts the refusals at which a queued writer was first in line.
	refusals, lost int
	// yields counts the consecutive refusals in favor of yieldedTo.
	yields    int
	yieldedTo *Waiter
}

// contenders returns the grants of a row, followed by the requests in its line.
func (q *Queue) contenders(row storage.RowKey) []*Waiter {
	return slices.Concat(q.grants[row], q.lines[row])
}

// contested reports whether a client that is not a poller has a grant for the row or is waiting for it.
func (q *Queue) contested(row storage.RowKey) bool {
	return slices.ContainsFunc(q.contenders(row), func(w *Waiter) bool { return !w.Kind.actsForPoller() })
}

func (q *Queue) placeholderOf(xid string, row storage.RowKey) *Waiter {
	for _, w := range q.byXID[xid] {
		if w.Kind == Placeholder && w.Rows[0] == row {
			return w
		}
	}
	return nil
}

// GrantsReader reports whether a poller's lock query should get a grant after it has found its rows free. The argument
// hot indicates that one of the rows has had conflicts recently.
//
// The poller has locked the rows in the database with SELECT … FOR UPDATE, so no other client could use a grant for
// them. Only one reader per row gets a grant at a time. Otherwise readers that never register a branch could starve the
// queue.
func (q *Queue) GrantsReader(rows []storage.RowKey, hot bool) bool {
	hasReader := func(row storage.RowKey) bool {
		return slices.ContainsFunc(q.grants[row], func(w *Waiter) bool { return w.Kind.Polls() })
	}
	return (hot || slices.ContainsFunc(rows, q.contested)) && !slices.ContainsFunc(rows, hasReader)
}

// yieldToRival decides whether a YieldingPoller is refused in favor of another transaction, and counts the refusal. It returns
// the row and the favored transaction, or an empty row if the poller may be tried against the store.
func (q *Queue) yieldToRival(w *Waiter) (row storage.RowKey, xid string) {
	for _, row := range w.Rows {
		record := new(pollRecord)
		if placeholder := q.placeholderOf(w.XID, row); placeholder != nil {
			record = placeholder.polls
		}
		rival := q.favoredRival(w, row, record.refusals)
		if rival == nil {
			continue
		}
		if record.yieldedTo != rival {
			record.yieldedTo = rival
			record.yields = 0
		}
		record.yields++
		if record.yields <= maxYields {
			return row, rival.XID
		}
	}
	return "", ""
}

// favoredRival returns a grant or request that should get the row before the poller w, or nil. The argument refusals is the
// number of times that w's client has been refused this row.
func (q *Queue) favoredRival(w *Waiter, row storage.RowKey, refusals int) *Waiter {
	if q.hasGrant(w.XID, row) {
		return nil
	}
	for _, other := range q.contenders(row) {
		// A reservation whose try is in flight counts like a grant. Otherwise a steady stream of polls could starve it.
		reservationInFlight := other.beingTried() && other.Kind == Reservation && other.blocker != w.XID
		isNext := other.state == granted || reservationInFlight
		if !isNext || other.barging == barged || !w.competesWith(other, row) {
			continue
		}
		if !other.Kind.actsForPoller() {
			return other
		}
		// Another poller is favored only if it has been refused much more often, and
		// queued writers want the row too.
		senior := other.Kind == Placeholder && other.polls.refusals >= refusals+seniorityLead
		if senior && q.contested(row) {
			return other
		}
	}
	return nil
}

// barge marks the grants that the poller w is allowed to pass, so that they stop blocking the next reservation.
//
// The owners of those grants now wait for the row in the database, behind all pollers. If only one queued writer waited
// there at a time, all queued writers together would get the throughput of a single poller.
func (q *Queue) barge(w *Waiter) {
	for _, row := range w.Rows {
		for _, other := range q.grants[row] {
			if other.barging != barged && !other.Kind.actsForPoller() && w.competesWith(other, row) {
				other.barging = barged
				q.unblock(other.XID)
			}
		}
	}
}

// lostToBarger reports whether w's transaction has a grant for the row that stopped being exclusive because a poller
// barged in.
func (q *Queue) lostToBarger(w *Waiter, row storage.RowKey) bool {
	disturbed := func(grant *Waiter) bool { return grant.XID == w.XID && grant.barging != undisturbed }
	return w.Kind.usesGrants() && w.state != gone && slices.ContainsFunc(q.grants[row], disturbed)
}

// awaitBarger lets an autocommit statement wait briefly for the commit of the transaction that took its granted row.
// The statement keeps the row locked in the database meanwhile. If it restarted instead, the next poller would barge in
// too.
//
// If the holder is rolling back, w stops waiting, because the rollback needs that row in the database.
func (w *Waiter) awaitBarger(held *storage.LockHeld, now int64) {
	switch {
	case txn.RollingBack(held.Holder.Status):
		w.stopWaiting()
	case w.Since == 0 && w.LocalLocks != TheseRows: // The request has not been waiting, and so gets a deadline now.
		w.Since = now
		w.AnswerBy = now + RetryWindow.Milliseconds()
	}
}

// endsByItself reports whether the conflict is with a grant rather than a stored lock, and one of the two sides is a
// poller. A conflict of this kind ends no matter what the transactions do, so it cannot be part of a deadlock.
func (q *Queue) endsByItself(w *Waiter, held *storage.LockHeld) bool {
	if !isReservation(held) {
		return false
	}
	keepsRow := func(other *Waiter) bool { return other.Kind.actsForPoller() && slices.Contains(other.Rows, held.Key) }
	return w.Kind.Polls() || slices.ContainsFunc(q.byXID[held.Holder.XID], keepsRow)
}

// keepPlaceholder creates or renews a placeholder for a poller that has just been refused. The placeholder waits in line on
// the poller's behalf. It is needed where the poller might never find the row free: when shared locks overlap, or when
// queued writers hand the row to each other.
func (q *Queue) keepPlaceholder(w *Waiter, held *storage.LockHeld, now int64) {
	if placeholder := q.placeholderOf(w.XID, held.Key); placeholder != nil {
		q.renewPlaceholder(placeholder, held, now)
		return
	}
	mayStarve := held.Holder.Shared || w.Kind == YieldingPoller && q.contested(held.Key)
	if mayStarve && !q.closed {
		q.emit(Enter, &Waiter{
			Kind: Placeholder, XID: w.XID, Rows: []storage.RowKey{held.Key},
			Since: now, AnswerBy: now + PlaceWindow.Milliseconds(), polls: new(pollRecord),
		})
	}
}

// renewPlaceholder renews the placeholder w, and counts the refusal of its poller.
func (q *Queue) renewPlaceholder(w *Waiter, held *storage.LockHeld, now int64) {
	row := held.Key
	end := min(now+PlaceWindow.Milliseconds(), w.Since+maxKeptPlace.Milliseconds())
	w.AnswerBy = end
	w.LeaseEnd = end
	w.polls.refusals++
	locked := !isReservation(held) // The poller ran into a stored lock, not into a grant or a request in line.
	if locked {
		w.polls.yieldedTo = nil // This ends the run of consecutive yields.
	}
	if w.state == granted {
		if locked {
			// Another poller locked the row first. Its transaction may need the row again, and must not find it granted
			// to this placeholder.
			q.revokePlaceholderGrant(w, row)
		}
		return
	}
	if !q.contenders(row)[0].Kind.actsForPoller() {
		w.polls.lost++
	}
	if w.polls.lost >= maxLosses {
		q.advancePlaceholder(w, row, now)
	}
}

// revokePlaceholderGrant takes the grant away from a placeholder, and puts the placeholder back at the head of its line.
func (q *Queue) revokePlaceholderGrant(w *Waiter, row storage.RowKey) {
	removeFromList(q.grants, row, w)
	w.state = behind
	q.lines[row] = slices.Insert(q.lines[row], 0, w)
	q.wakeReady(w)
	q.unblock(w.XID)
}

// advancePlaceholder moves a placeholder ahead of less urgent requests: placeholders that have lost fewer than maxLosses times,
// polls, and requests with more than half of their wait left.
//
// A placeholder has only one row, so the move cannot leave two requests waiting behind each other in different lines.
func (q *Queue) advancePlaceholder(w *Waiter, row storage.RowKey, now int64) {
	lessUrgent := func(other *Waiter) bool {
		if other.Kind == Placeholder {
			return other.polls.lost < maxLosses
		}
		return other.Kind.Polls() || now < other.halftime()
	}
	line := q.lines[row]
	for i := slices.Index(line, w); i > 0 && lessUrgent(line[i-1]); i-- {
		line[i-1], line[i] = line[i], line[i-1]
	}
	q.wakeReady(w)
}
