package lockqueue

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/deadlock"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file tracks which transaction waits for which, and ends the waits that could
// last forever: deadlocks, and waits that block a rollback.
//
// A request waits for another transaction's global lock, or for its grant. A grant
// is the queue's in-memory lease on rows, which a client obtains with a reservation
// before its SQL statement runs. A Revocable reservation comes from a query that
// only guesses that it will update the row, so it can be dropped without harm. A
// poller is a client that repeats a refused request instead of waiting, and a
// Placeholder keeps its place in a row's line.
//
// A request's wait is ended by clearing its deadline (stopWaiting, giveWay). It then
// gets one last try against the locks in the store, and is refused if the row is
// still taken.

// addWait records a conflict in the wait-for graph. If the wait closes a cycle, addWait first tries to break the cycle
// without failing a transaction. If it cannot, it returns a description of the deadlock, and w must be refused.
// Otherwise it returns "".
func (q *Queue) addWait(w *Waiter, held *storage.LockHeld, now int64) string {
	if w.Kind == Placeholder {
		return "" // The poller's own requests record its waits.
	}
	if w.waitedRow != "" && w.waitedRow != held.Key {
		q.graph.End(w.XID, string(w.waitedRow))
	}
	w.waitedRow = held.Key
	// A conflict with a grant in which one side is a poller ends without help, so it
	// stays out of the graph.
	if q.endsByItself(w, held) {
		q.graph.End(w.XID, string(held.Key))
		return ""
	}
	if held.Holder.Status != protocol.StatusBegin {
		// The holder has been decided, perhaps at another node, so it no longer waits for any row.
		q.graph.Forget(held.Holder.XID)
	}
	if w.XID == "" {
		return "" // A request outside a global transaction cannot be part of a cycle.
	}
	waitDeadline := w.AnswerBy
	// A poller is refused at once, but counts as waiting until it is expected to ask again.
	if w.Kind.Polls() {
		waitDeadline = now + RetryWindow.Milliseconds()
	}
	wait := deadlock.Wait{Waiter: w.XID, Holder: held.Holder.XID, Row: rowText(held.Key), Key: string(held.Key)}
	for {
		cycle := q.graph.Add(wait, now, waitDeadline)
		if cycle == nil {
			return ""
		}
		// The cycle starts with w's own wait, so the index 0 refers to w.
		if i := slices.IndexFunc(cycle, q.isRevocable); i >= 0 {
			q.revokeReadGrants(cycle[i])
			if i == 0 { // w itself waited for the revoked grant, and is tried again.
				return ""
			}
			continue
		}
		if i := slices.IndexFunc(cycle, q.isQueryReservation); i > 0 { // A query in the cycle can continue without its reservation.
			q.interrupt(cycle[i])
			continue
		}
		lost := q.lostGrant(cycle)
		switch {
		case lost < 0, lost == 0 && !w.canRestart(): // No grant was lost, or w has lost it but cannot restart.
			return deadlock.Describe(cycle)
		case lost == 0: // w has lost its grant. It gets an ordinary conflict, and queues again.
			w.giveWay()
			return ""
		case waitDeadline <= now: // w does not wait, so the cycle needs no victim.
			return ""
		default:
			q.interrupt(cycle[lost]) // Loop again, because w may close other cycles too.
		}
	}
}

// revocableGrants returns the Revocable grants that cause a wait.
func (q *Queue) revocableGrants(wait deadlock.Wait) []*Waiter {
	return filter(q.grants[storage.RowKey(wait.Key)], func(w *Waiter) bool { return w.Revocable && w.XID == wait.Holder })
}

func (q *Queue) isRevocable(wait deadlock.Wait) bool { return len(q.revocableGrants(wait)) > 0 }

// isQueryReservation reports whether the waiting request is a query's Revocable reservation.
func (q *Queue) isQueryReservation(wait deadlock.Wait) bool {
	return slices.ContainsFunc(q.byXID[wait.Waiter], func(w *Waiter) bool {
		return w.Revocable && w.state != granted && w.waitedRow == storage.RowKey(wait.Key)
	})
}

// revokeReadGrants cancels the Revocable grants that cause a wait. A query reserves a row only on the guess that it
// will be saved, so no transaction may fail in a deadlock because of that reservation.
func (q *Queue) revokeReadGrants(wait deadlock.Wait) {
	q.cancel(q.revocableGrants(wait))
	q.noteRelease(wait.Holder)
}

// lostGrant looks for a lost grant in a cycle, and returns the index of its owner's wait, or -1 if there is none. A
// grant is lost if another transaction has locked one of its rows first. For example, A is granted rows 1 and 2, but B
// locks row 1 and then waits for row 2.
//
// The owner of the grant (A) has to give way. Any other victim would fail for the sake of a grant that cannot be used.
func (q *Queue) lostGrant(cycle []deadlock.Wait) int {
	previous := cycle[len(cycle)-1]
	for i, wait := range cycle {
		if q.hasGrant(wait.Waiter, storage.RowKey(wait.Key)) && q.hasGrant(wait.Waiter, storage.RowKey(previous.Key)) {
			return i
		}
		previous = wait
	}
	return -1
}

// interrupt removes a wait from the graph, and gives the waiting requests one last try.
func (q *Queue) interrupt(wait deadlock.Wait) {
	q.graph.End(wait.Waiter, wait.Key)
	for _, w := range q.byXID[wait.Waiter] {
		if w.state == granted || w.waitedRow != storage.RowKey(wait.Key) {
			continue
		}
		w.giveWay()
		if !w.beingTried() {
			q.wake(w)
		}
	}
}

// awaitDecision records that a transaction waits, outside the queue, for a lock
// holder to commit or roll back. If that wait would close a cycle, it emits Yield
// instead, which tells the client to stop waiting. A cycle through a Revocable grant
// is normally broken by revoking the grant.
//
// Unless the wait is Required, it also emits Yield if a request that depends on the
// waiting transaction has used up half of its own wait, and could therefore time
// out.
func (q *Queue) awaitDecision(e AwaitDecision) {
	yieldTo := func(xid string) {
		reason := fmt.Sprintf("%s waits for a row of %s meanwhile", xid, e.XID)
		if e.Required {
			reason = fmt.Sprintf("deadlock at %s: %s", rowText(e.Held.Key), reason)
		}
		q.effects = append(q.effects, Effect{Action: Yield, Reason: reason})
	}
	holder := e.Held.Holder.XID
	dependents := q.dependents(e.XID) // The graph does not contain requests that only wait in line, so they are checked here.
	if e.Required && slices.ContainsFunc(dependents, func(w *Waiter) bool { return w.XID == holder }) {
		// The holder itself waits for this transaction. Try to break that cycle
		// without failing the required wait.
		for _, w := range dependents {
			wait := deadlock.Wait{Holder: w.blocker, Key: string(w.waitedRow)}
			if q.isRevocable(wait) {
				q.revokeReadGrants(wait)
				return // The client polls, so its next request finds any remaining cycle.
			}
		}
	}
	for _, w := range dependents {
		closesCycle := w.XID == holder
		mayTimeOut := w.Kind != Placeholder && e.Now > w.halftime()
		if closesCycle || !e.Required && mayTimeOut {
			yieldTo(w.XID)
			return
		}
	}
	wait := deadlock.Wait{Waiter: e.XID, Holder: holder, Row: "the decision on " + rowText(e.Held.Key), Key: string(e.Held.Key), Optional: true}
	cycle := q.graph.Add(wait, e.Now, e.Now+RetryWindow.Milliseconds())
	if i := slices.IndexFunc(cycle, q.isRevocable); i >= 0 {
		q.revokeReadGrants(cycle[i])
	} else if cycle != nil {
		yieldTo(cycle[len(cycle)-1].Waiter)
	}
}

const (
	// RollbackGrace is how long a rollback may take before the queue suspects that it is blocked by database locks of
	// its own waiters.
	RollbackGrace = 2 * time.Second
	// sharerGrace replaces RollbackGrace for a waiter that has a grant for a shared row that the rollback must restore.
	// The waiter has probably locked that row in its database.
	sharerGrace = 50 * time.Millisecond
)

// rollback describes the rollback of a lock's holder.
type rollback struct {
	// since is the time when a waiter first noticed it.
	since int64
	// restores is the latest known Conflict.Restores.
	restores map[storage.RowKey]bool
}

func (r rollback) mayRestore(row storage.RowKey) bool { return r.restores == nil || r.restores[row] }

// noteRollback records that a waiter has found a lock's holder rolling back.
func (q *Queue) noteRollback(e Conflict) {
	holder := e.Held.Holder
	if !txn.RollingBack(holder.Status) {
		return
	}
	r := q.rollbacks[holder.XID]
	r.since = cmp.Or(r.since, e.Now)
	if e.Restores != nil {
		r.restores = e.Restores
	}
	q.rollbacks[holder.XID] = r
}

// yieldToRollbacks ends the waits of clients whose database locks may be blocking a slow rollback. The rollback's
// statements can need locks that no reservation names, such as gap locks and locks on parent rows, so the wait-for
// graph cannot see these deadlocks.
func (q *Queue) yieldToRollbacks(now int64) {
	for xid, r := range q.rollbacks {
		age := now - r.since
		if age < sharerGrace.Milliseconds() {
			continue
		}
		slow := age >= RollbackGrace.Milliseconds()
		waiters := q.waitingFor(xid)
		for _, w := range waiters {
			// LocalLocks says which rows the client keeps locked in its database:
			// none, the requested rows, or the rows of its earlier statements
			// (OtherRows).
			switch {
			case slow && w.LocalLocks != NoRows:
				w.stopWaiting()
			case w.LocalLocks == OtherRows && q.hasSharedGrant(w, r.mayRestore): // This client gets only sharerGrace.
				w.stopWaiting()
			}
		}
		if slow {
			// A client that shares a row with the rollback may also be waiting for it indirectly, through one of those
			// waiters.
			for _, w := range q.dependents(xid) {
				if w.LocalLocks == OtherRows && q.hasSharedGrant(w, func(storage.RowKey) bool { return true }) {
					w.stopWaiting()
				}
			}
		}
		// Keep the entry for a while after its last waiter has gone. In a reduced term, a waiter may be in the middle
		// of a try.
		if len(waiters) == 0 && age > 2*RollbackGrace.Milliseconds() {
			delete(q.rollbacks, xid)
		}
	}
}

// hasSharedGrant reports whether the local transaction of w has a shared grant with a matching row.
func (q *Queue) hasSharedGrant(w *Waiter, matches func(storage.RowKey) bool) bool {
	return slices.ContainsFunc(q.byXID[w.XID], func(other *Waiter) bool {
		return other.Holder == w.Holder && other.state == granted && len(other.Shared) > 0 && slices.ContainsFunc(other.Rows, matches)
	})
}

// waitingInLine returns the requests for a row that are waiting in line behind a rival.
func (q *Queue) waitingInLine(row storage.RowKey) []*Waiter {
	return filter(q.lines[row], func(w *Waiter) bool { return w.state == behind })
}

// waitingFor returns the requests that a transaction blocks, and the requests in line behind them.
func (q *Queue) waitingFor(xid string) (all []*Waiter) {
	for _, w := range q.blockedBy[xid] {
		all = append(all, w)
		for _, row := range w.Rows {
			all = append(all, q.waitingInLine(row)...)
		}
	}
	return all
}

// dependents returns the requests that wait for a transaction, directly or through other transactions. The result may
// contain duplicates.
func (q *Queue) dependents(xid string) []*Waiter {
	all := slices.Clone(q.blockedBy[xid])
	seenXIDs := map[string]bool{xid: true}
	seenRows := map[storage.RowKey]bool{}
	for i := 0; i < len(all); i++ {
		w := all[i]
		if !seenXIDs[w.XID] {
			seenXIDs[w.XID] = true
			all = append(all, q.blockedBy[w.XID]...)
		}
		for _, row := range w.Rows {
			if !seenRows[row] {
				seenRows[row] = true
				all = append(all, q.waitingInLine(row)...)
			}
		}
	}
	return all
}

// maxListedBehind limits the requests that Waits lists in addition to the graph's waits, because one row's line may
// hold thousands.
const maxListedBehind = 1000

// Waits returns the current waits for display to operators. The waits that ran into a lock come first, followed by the
// requests in line behind them.
func (q *Queue) Waits(now int64) []deadlock.Wait {
	type place struct{ xid, row string }
	graphWaits := q.graph.Waits(now)
	listed := make(map[place]bool)
	for _, wait := range graphWaits {
		listed[place{wait.Waiter, wait.Key}] = true
	}
	all := graphWaits
	seenRows := make(map[string]bool)
	for _, wait := range graphWaits {
		if seenRows[wait.Key] {
			continue
		}
		seenRows[wait.Key] = true
		for _, w := range q.waitingInLine(storage.RowKey(wait.Key)) {
			at := place{w.XID, wait.Key}
			if w.XID == "" || w.XID == wait.Holder || listed[at] {
				continue
			}
			if len(all) == len(graphWaits)+maxListedBehind {
				return all
			}
			listed[at] = true
			all = append(all, deadlock.Wait{Waiter: w.XID, Holder: wait.Holder, Key: wait.Key, Since: w.Since})
		}
	}
	return all
}
