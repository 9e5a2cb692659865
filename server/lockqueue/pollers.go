package lockqueue

import (
	"slices"
	"time"

	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// Seata's clients cannot queue. They lock a row in the database, ask for it, and give up after 30 retries. So their
// patience is counted in refusals, not in time.
const (
	// maxYields is how often in succession a poller is refused for the sake of one grant. If that is still unused, the
	// poller may be keeping the row in the database, which its request does not always say.
	maxYields = 5
	// maxLost is how many refusals a poller spends on callers that queue, before its placeholder moves ahead of them.
	maxLost = 6
	// seniority is by how many refusals a poller must be ahead of another to have its grant to itself.
	seniority = 4
)

const (
	// RetryWindow is within what time a caller that met a lock asks for it again, if it has not given up. Java's clients
	// do so every 10 ms, ours after at most 100 ms and the time that their statement takes.
	RetryWindow = 250 * time.Millisecond
	// PlaceWindow is how long a placeholder outlasts a refusal. Between two polls, all other pollers have the row in the
	// database.
	PlaceWindow = 2 * RetryWindow
	// maxKeptPlace bounds how long a poller delays those behind it. Then it goes to the end of the line, before their
	// default wait is over.
	maxKeptPlace = 2 * time.Second
)

// pollRecord counts the refusals of a poller at one row.
type pollRecord struct {
	// lost are those of the refusals at which a caller that queues was first.
	refusals, lost int
	// yields are those for the sake of yieldedTo.
	yields    int
	yieldedTo *Waiter
}

// contenders lists the grants of a row, and then its line.
func (q *Queue) contenders(row storage.RowKey) []*Waiter {
	return slices.Concat(q.grants[row], q.rows[row])
}

// contested reports whether a caller that does not poll has a grant for the row or waits for it.
func (q *Queue) contested(row storage.RowKey) bool {
	return slices.ContainsFunc(q.contenders(row), func(w *Waiter) bool { return !w.Kind.actsForPoller() })
}

func (q *Queue) placeholderOf(xid string, row storage.RowKey) *Waiter {
	for _, w := range q.of[xid] {
		if w.Kind == Placeholder && w.Rows[0] == row {
			return w
		}
	}
	return nil
}

// GrantsReader reports whether a poller's lock query that has found its rows free should get a grant; hot says whether
// one of them has had conflicts lately. The poller has them in the database by SELECT … FOR UPDATE, so nobody else could
// use a grant. Only one gets it at a time, or readers that never register could starve the queue.
func (q *Queue) GrantsReader(rows []storage.RowKey, hot bool) bool {
	hasReader := func(row storage.RowKey) bool {
		return slices.ContainsFunc(q.grants[row], func(w *Waiter) bool { return w.Kind.Polls() })
	}
	return (hot || slices.ContainsFunc(rows, q.contested)) && !slices.ContainsFunc(rows, hasReader)
}

// yield returns a row for which a YieldingPoller is refused, and the transaction for whose sake, and counts that. The row
// is empty if the poller may go to the store.
func (q *Queue) yield(w *Waiter) (row storage.RowKey, xid string) {
	for _, row := range w.Rows {
		record := new(pollRecord)
		if placeholder := q.placeholderOf(w.XID, row); placeholder != nil {
			record = placeholder.polls
		}
		rival := q.precedes(w, row, record.refusals)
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

// precedes returns who should have a row before a poller with so many refusals, or nil.
func (q *Queue) precedes(w *Waiter, row storage.RowKey, refusals int) *Waiter {
	if q.hasGrant(w.XID, row) {
		return nil
	}
	for _, other := range q.contenders(row) {
		// A reservation that is being tried counts, or polls that keep arriving could starve it.
		isNext := other.state == granted || other.beingTried() && other.Kind == Reservation && other.blocker != w.XID
		if !isNext || other.barging == barged || !w.competesWith(other, row) {
			continue
		}
		senior := other.Kind == Placeholder && other.polls.refusals >= refusals+seniority
		if !other.Kind.actsForPoller() || senior && q.contested(row) {
			return other
		}
	}
	return nil
}

// barge marks the grants that a poller is let past. Their callers wait in the database, behind all pollers. If they did so
// one at a time, they would together get the share of one poller, so each lets in the next.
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

// lostToBarger reports whether a request had a grant for the row, which others could take first because of a poller.
func (q *Queue) lostToBarger(w *Waiter, row storage.RowKey) bool {
	disturbed := func(grant *Waiter) bool { return grant.XID == w.XID && grant.barging != undisturbed }
	return w.Kind.usesGrants() && w.state != gone && slices.ContainsFunc(q.grants[row], disturbed)
}

// awaitBarger has an autocommit statement wait for the barger's commit with the row locked in the database: if it
// restarted, the next poller would barge, too. A rollback needs that row, so nobody waits for one.
func (w *Waiter) awaitBarger(held *storage.LockHeld, now int64) {
	switch {
	case txn.RollingBack(held.Holder.Status):
		w.stopWaiting()
	case w.Since == 0 && w.LocalLocks != TheseRows:
		w.Since = now
		w.AnswerBy = now + RetryWindow.Milliseconds()
	}
}

// endsByItself reports whether a conflict is only with a grant, and a poller is on either side. That ends whatever the
// transactions do, so it is no part of a deadlock.
func (q *Queue) endsByItself(w *Waiter, held *storage.LockHeld) bool {
	keepsRow := func(other *Waiter) bool { return other.Kind.actsForPoller() && slices.Contains(other.Rows, held.Key) }
	return isReservation(held) && (w.Kind.Polls() || slices.ContainsFunc(q.of[held.Holder.XID], keepsRow))
}

// keepPlace follows the refusal of a poller. Overlapping sharers, and writers that hand the row on, would never leave it
// free, so there the poller gets a placeholder.
func (q *Queue) keepPlace(w *Waiter, held *storage.LockHeld, now int64) {
	if placeholder := q.placeholderOf(w.XID, held.Key); placeholder != nil {
		q.refusedAgain(placeholder, held, now)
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

// refusedAgain renews the placeholder w, and counts the refusal of its poller.
func (q *Queue) refusedAgain(w *Waiter, held *storage.LockHeld, now int64) {
	row := held.Key
	end := min(now+PlaceWindow.Milliseconds(), w.Since+maxKeptPlace.Milliseconds())
	w.AnswerBy = end
	w.LeaseEnd = end
	w.polls.refusals++
	locked := !isReservation(held)
	if locked {
		w.polls.yieldedTo = nil
	}
	if w.state == granted {
		if locked { // another poller was faster; its transaction may need the row again, and must not find it granted
			q.revoke(w, row)
		}
		return
	}
	if !q.contenders(row)[0].Kind.actsForPoller() {
		w.polls.lost++
	}
	if w.polls.lost >= maxLost {
		q.advance(w, row, now)
	}
}

// revoke puts a granted placeholder back at the head of its line.
func (q *Queue) revoke(w *Waiter, row storage.RowKey) {
	drop(q.grants, row, w)
	w.state = behind
	q.rows[row] = slices.Insert(q.rows[row], 0, w)
	q.wakeReady(w)
	q.unblock(w.XID)
}

// advance moves a placeholder ahead of those that are less pressed. As it has only one row, no two requests end up behind
// each other.
func (q *Queue) advance(w *Waiter, row storage.RowKey, now int64) {
	lessPressed := func(other *Waiter) bool {
		if other.Kind == Placeholder {
			return other.polls.lost < maxLost
		}
		return other.Kind.Polls() || now < other.halftime()
	}
	line := q.rows[row]
	for i := slices.Index(line, w); i > 0 && lessPressed(line[i-1]); i-- {
		line[i-1], line[i] = line[i], line[i-1]
	}
	q.wakeReady(w)
}
