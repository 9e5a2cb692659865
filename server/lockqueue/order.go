package lockqueue

import (
	"cmp"
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

// This file maintains each row's line of waiting requests and its grants, and wakes
// a request when no rival is ahead of it. A grant is an in-memory lease on rows that
// were found free, and other transactions treat it as a lock. A rival is a request
// that cannot share the row.
//
// A woken request gets a try: one attempt against the global locks in the store. The
// try runs outside the queue's mutex, so its outcome may be stale when it arrives. A
// request is in one of these states:
//   - behind: a rival is ahead of it in a line.
//   - trying: its try is in flight. It becomes overtaken if a rival gets a grant meanwhile.
//   - blocked: its try ran into another transaction's lock or grant.
//   - granted: it holds a grant.
//
// A Reservation asks for a grant before the client's statement runs. The other
// requests are branch registrations and lock queries. An Ordinary request waits in
// line. An Urgent request barges, which means that it ignores lines and grants. A
// poller, such as Seata's client, barges too, and repeats a refused request instead
// of waiting. A YieldingPoller can be refused in favor of a grant, and a Placeholder
// waits in line on a poller's behalf.

// releaseRecord is an element of a linked list that records, oldest first, which transactions have released locks. A
// request remembers the end of the list when its try begins, and can thus detect that a conflict is stale.
//
// The Queue points only to the last element. The garbage collector therefore frees the elements that no request needs,
// and the cost of a release does not depend on the number of tries in flight.
type releaseRecord struct {
	xid  string
	next *releaseRecord
}

// unknownRelease is the starting point of a try that began outside the queue. Any transaction may have released locks
// since then.
var unknownRelease = new(releaseRecord)

// followedBy reports whether the transaction xid may have released locks after r. It returns false if r is nil.
func (r *releaseRecord) followedBy(xid string) bool {
	for ; r != nil && r.next != nil; r = r.next {
		if r.next.xid == xid {
			return true
		}
	}
	return r == unknownRelease
}

// insert assigns an arrival number to a request and adds it to the queue's indexes, but not yet to any line.
func (q *Queue) insert(w *Waiter) {
	q.arrivals++
	w.arrival = q.arrivals
	w.state = behind
	w.index = len(q.waiters)
	q.waiters = append(q.waiters, w)
	q.byXID[w.XID] = append(q.byXID[w.XID], w)
}

// add puts a request at the end of its rows' lines.
func (q *Queue) add(w *Waiter) {
	q.insert(w)
	for _, row := range w.Rows {
		q.lines[row] = append(q.lines[row], w)
	}
	q.wakeReady(w)
}

// addFirst puts a request at the head of its rows' lines.
func (q *Queue) addFirst(w *Waiter) {
	q.insert(w)
	for _, row := range w.Rows {
		q.lines[row] = slices.Insert(q.lines[row], 0, w)
	}
	q.wakeReady(w)
}

// adopt takes over a request from the fast path, the coordinator's separate record
// of requests for uncontended rows. The request arrives either as a grant or as a
// try in flight.
func (q *Queue) adopt(w *Waiter, hasGrant bool) {
	q.insert(w)
	lists := q.lines
	if hasGrant {
		w.state = granted
		lists = q.grants
	} else {
		w.state = trying
		w.triedAfter = unknownRelease
	}
	for _, row := range w.Rows {
		lists[row] = append(lists[row], w)
	}
}

// block makes a request wait for holder, the transaction whose lock or grant it ran into. If holder has released locks
// since the try began, the conflict may be stale, and the request is tried again instead.
func (q *Queue) block(w *Waiter, holder string) {
	if !w.beingTried() {
		return
	}
	outdated := w.triedAfter.followedBy(holder)
	w.blocker = holder
	w.triedAfter = nil
	if outdated {
		w.state = behind
		q.wakeReady(w)
	} else {
		w.state = blocked
		q.blockedBy[holder] = append(q.blockedBy[holder], w)
		q.wakeReady(q.byXID[holder]...) // A transaction that blocks others may skip the lines; see rivalAhead.
	}
	q.wakeFollowers(w)
}

// noteRelease wakes the requests that a transaction blocks. It also records the release, so that a try in flight that has
// run into one of the transaction's locks is repeated.
func (q *Queue) noteRelease(xid string) {
	q.lastRelease.next = &releaseRecord{xid: xid}
	q.lastRelease = q.lastRelease.next
	q.unblock(xid)
}

// unblock puts the requests that a transaction blocks back into the state behind, and wakes them if no rival is ahead.
func (q *Queue) unblock(xid string) {
	freed := q.blockedBy[xid]
	delete(q.blockedBy, xid)
	for _, w := range freed {
		w.state = behind
	}
	q.wakeReady(freed...)
}

// recheck wakes all blocked requests, in order of arrival.
func (q *Queue) recheck() {
	var all []*Waiter
	for _, waiters := range q.blockedBy {
		all = append(all, waiters...)
	}
	slices.SortFunc(all, byArrival)
	for _, w := range all {
		q.wake(w)
	}
}

// expire wakes the requests whose deadline has passed. Each gets one last try, regardless of its position in the line.
func (q *Queue) expire(now int64) {
	isOverdue := func(w *Waiter) bool { return w.AnswerBy <= now && (w.state == behind || w.state == blocked) }
	for _, w := range q.find(isOverdue) {
		w.stopWaiting()
		q.wake(w)
	}
}

// grant gives a request a lease on the rows that its try found free. It returns false if that result may be stale. The
// request is then woken again, either at once or when its rival's try has ended.
func (q *Queue) grant(w *Waiter, leaseEnd int64) bool {
	if !w.beingTried() { // The request was cancelled during its try, and only needs a reply.
		return true
	}
	if w.state == overtaken && !w.Kind.barges() {
		q.wake(w)
		return false
	}
	if rival := q.rivalAboutToLock(w); rival != nil {
		rival.followers = append(rival.followers, w)
		return false
	}
	w.state = granted
	w.LeaseEnd = leaseEnd
	for _, row := range w.Rows {
		// A grant that a poller has barged past does not keep w out. Record that w's
		// grant is then not exclusive.
		if slices.ContainsFunc(q.grants[row], func(other *Waiter) bool { return other.barging == barged }) {
			w.barging = besideBarged
		}
		q.grants[row] = append(q.grants[row], w)
		for _, other := range q.lines[row] {
			if other.state == trying && w.competesWith(other, row) {
				other.state = overtaken
			}
		}
	}
	q.leaveLines(w)
	return true
}

// rivalAboutToLock returns a rival of the reservation w whose try is in flight and may be about to take one of w's rows. It
// returns nil if there is none. Two rivals are tried at the same time when one of them may skip the line.
//
// Urgent requests and pollers that do not yield are ignored, because a steady stream of them would starve w.
func (q *Queue) rivalAboutToLock(w *Waiter) *Waiter {
	if w.Kind != Reservation {
		return nil
	}
	for _, row := range w.Rows {
		for _, other := range q.lines[row] {
			mustWaitFor := other.Kind == Ordinary || other.Kind == YieldingPoller || other.Kind == Placeholder
			if mustWaitFor && other.beingTried() && w.competesWith(other, row) {
				return other
			}
		}
	}
	return nil
}

// remove takes a request or a grant out of the queue. A request that was still waiting is woken, so that its client
// gets a reply.
func (q *Queue) remove(w *Waiter) {
	oldState := w.state
	if oldState == outside || oldState == gone { // It has never entered the queue, or has already left.
		return
	}
	w.state = gone
	q.emit(Exit, w)

	// Fill w's place in q.waiters with the last element.
	last := len(q.waiters) - 1
	moved := q.waiters[last]
	moved.index = w.index
	q.waiters[w.index] = moved
	q.waiters = slices.Delete(q.waiters, last, last+1)
	removeFromList(q.byXID, w.XID, w)

	switch oldState {
	case granted:
		for _, row := range w.Rows {
			removeFromList(q.grants, row, w)
		}
		q.unblock(w.XID)
	case trying, overtaken:
		q.leaveLines(w)
	case blocked:
		removeFromList(q.blockedBy, w.blocker, w)
		fallthrough
	case behind:
		q.leaveLines(w)
		q.emit(Wake, w)
	}
}

// leaveLines removes a request from the lines of its rows, and wakes the requests that are next.
func (q *Queue) leaveLines(w *Waiter) {
	w.triedAfter = nil
	var heads []*Waiter
	for _, row := range w.Rows {
		removeFromList(q.lines, row, w)
		for _, next := range q.lines[row] {
			heads = append(heads, next)
			// Usually only the head of the line can proceed. But w may have delayed
			// a whole run of requests that want a shared lock on the row, and then
			// all of them are candidates. If w shares the row with next, it has not
			// delayed that run.
			if !next.Shared[row] || w.sharesWith(next, row) {
				break
			}
		}
	}
	q.wakeReady(heads...)
	q.wakeFollowers(w)
}

// wakeReady wakes each candidate that is waiting in line and has no rival ahead of it. The Wake effects are in order of
// arrival.
func (q *Queue) wakeReady(candidates ...*Waiter) {
	first := len(q.effects)
	for _, w := range candidates {
		if w.state != behind {
			continue
		}
		if row, _ := q.rivalAhead(w); row == "" {
			q.wake(w)
		}
	}
	slices.SortFunc(q.effects[first:], func(a, b Effect) int { return byArrival(a.Waiter, b.Waiter) })
}

// wake begins a try of w.
func (q *Queue) wake(w *Waiter) {
	if w.state == blocked {
		removeFromList(q.blockedBy, w.blocker, w)
	}
	w.state = trying
	w.triedAfter = nil
	if w.AnswerBy != 0 { // A request that cannot wait is refused at its next conflict, whatever has been released since.
		w.triedAfter = q.lastRelease
	}
	q.emit(Wake, w)
}

// wakeFollowers resumes the reservations that grant has paused until the end of w's try. They stay in the state that
// they had during their own tries.
func (q *Queue) wakeFollowers(w *Waiter) {
	for _, follower := range w.followers {
		q.emit(Wake, follower)
	}
	w.followers = nil
}

// rivalAhead reports whether w must wait behind another request. It returns the contended row, and the transaction that
// holds the row or gets it next. The row is empty if w may proceed. It also works for a request that has not entered
// the queue yet.
func (q *Queue) rivalAhead(w *Waiter) (row storage.RowKey, xid string) {
	// A transaction that blocks others skips the lines, because the requests ahead of it may be waiting for its locks.
	// The wait-for graph could not see that deadlock.
	blocksOthers := len(q.blockedBy[w.XID]) > 0
	if blocksOthers || w.Kind.barges() {
		return "", ""
	}
	for _, row := range w.Rows {
		head := w.firstRival(q.lines[row], row)
		if head == nil {
			continue
		}
		// A transaction does not wait behind itself, behind a request that it blocks, or for a row that it has been
		// granted.
		maySkip := w.XID != "" && (head.XID == w.XID || head.blocker == w.XID || q.hasGrant(w.XID, row))
		if maySkip {
			continue
		}
		if head.state == blocked {
			// The blocker is current only while head is blocked. Otherwise it may have released the row.
			return row, head.blocker
		}
		return row, head.XID
	}
	return "", ""
}

// blockingGrant reports whether w must wait for a grant of another transaction. It returns the granted row and that
// transaction, or an empty row if no grant is in the way.
func (q *Queue) blockingGrant(w *Waiter) (row storage.RowKey, xid string) {
	if w.Kind.barges() {
		return "", ""
	}
	for _, row := range w.Rows {
		if other := w.firstRival(q.grants[row], row); other != nil && !q.hasGrant(w.XID, row) {
			return row, other.XID
		}
	}
	return "", ""
}

// firstRival returns the first entry before w in a row's line or grant list that keeps w from getting the row, or nil.
// An entry that shares the row with w is not a rival. A grant that a poller has barged past is a rival only if w's
// client holds database locks from earlier statements, and so could not restart after a conflict.
func (w *Waiter) firstRival(list []*Waiter, row storage.RowKey) *Waiter {
	for _, other := range list {
		if other == w {
			break
		}
		if w.sharesWith(other, row) {
			continue
		}
		if other.barging != barged || w.LocalLocks == OtherRows {
			return other
		}
	}
	return nil
}

func (q *Queue) hasGrant(xid string, row storage.RowKey) bool {
	return slices.ContainsFunc(q.grants[row], func(w *Waiter) bool { return w.XID == xid })
}

// hasGrants reports whether the transaction has a grant for each of the rows.
func (q *Queue) hasGrants(xid string, rows []storage.RowKey) bool {
	return !slices.ContainsFunc(rows, func(row storage.RowKey) bool { return !q.hasGrant(xid, row) })
}

// anyWanted reports whether any of the rows has a grant or a waiting request.
func (q *Queue) anyWanted(rows []storage.RowKey) bool {
	return slices.ContainsFunc(rows, func(row storage.RowKey) bool { return len(q.lines[row])+len(q.grants[row]) > 0 })
}

// find lists all requests and grants that match, in the order of their arrival.
func (q *Queue) find(match func(*Waiter) bool) []*Waiter {
	found := filter(q.waiters, match)
	slices.SortFunc(found, byArrival)
	return found
}

func filter(waiters []*Waiter, match func(*Waiter) bool) (found []*Waiter) {
	for _, w := range waiters {
		if match(w) {
			found = append(found, w)
		}
	}
	return found
}

// removeFromList removes w from lists[key], and deletes the map entry if the list becomes empty.
func removeFromList[K comparable](lists map[K][]*Waiter, key K, w *Waiter) {
	list := lists[key]
	if i := slices.Index(list, w); i >= 0 {
		list = slices.Delete(list, i, i+1)
	}
	if len(list) == 0 {
		delete(lists, key)
	} else {
		lists[key] = list
	}
}

func byArrival(a, b *Waiter) int { return cmp.Compare(a.arrival, b.arrival) }
