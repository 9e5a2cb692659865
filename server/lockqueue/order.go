package lockqueue

import (
	"cmp"
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

// This file keeps the lines of the rows, and wakes the requests that have nobody ahead.

// release is an element of the list of transactions that have released locks. The Queue has only the last one, so the
// garbage collector drops those that no request needs, and a release costs the same however many are being tried.
type release struct {
	xid  string
	next *release
}

// unknownRelease precedes a try that began outside of the queue. Any release may have followed it.
var unknownRelease = new(release)

// followedBy reports whether a transaction may have released locks after r, which may be nil.
func (r *release) followedBy(xid string) bool {
	for ; r != nil && r.next != nil; r = r.next {
		if r.next.xid == xid {
			return true
		}
	}
	return r == unknownRelease
}

func (q *Queue) insert(w *Waiter) {
	q.arrivals++
	w.arrival = q.arrivals
	w.state = behind
	w.index = len(q.waiters)
	q.waiters = append(q.waiters, w)
	q.of[w.XID] = append(q.of[w.XID], w)
}

// add puts a request at the end of its rows' lines.
func (q *Queue) add(w *Waiter) {
	q.insert(w)
	for _, row := range w.Rows {
		q.rows[row] = append(q.rows[row], w)
	}
	q.wakeReady(w)
}

// addFirst puts a request at the head of its rows' lines.
func (q *Queue) addFirst(w *Waiter) {
	q.insert(w)
	for _, row := range w.Rows {
		q.rows[row] = slices.Insert(q.rows[row], 0, w)
	}
	q.wakeReady(w)
}

func (q *Queue) adopt(w *Waiter, hasGrant bool) {
	q.insert(w)
	lists := q.rows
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

// block has a request wait for the transaction whose lock it met, unless that may have released the lock since.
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
		q.blocked[holder] = append(q.blocked[holder], w)
		q.wakeReady(q.of[holder]...) // they stand behind nobody any more
	}
	q.wakeFollowers(w)
}

// released has those ask again that wait for a transaction, or are about to.
func (q *Queue) released(xid string) {
	q.lastRelease.next = &release{xid: xid}
	q.lastRelease = q.lastRelease.next
	q.unblock(xid)
}

func (q *Queue) unblock(xid string) {
	freed := q.blocked[xid]
	delete(q.blocked, xid)
	for _, w := range freed {
		w.state = behind
	}
	q.wakeReady(freed...)
}

func (q *Queue) recheck() {
	var all []*Waiter
	for _, waiters := range q.blocked {
		all = append(all, waiters...)
	}
	slices.SortFunc(all, byArrival)
	for _, w := range all {
		q.wake(w)
	}
}

// expire wakes the requests whose time is up, for a last try out of order.
func (q *Queue) expire(now int64) {
	for _, w := range q.find(func(w *Waiter) bool { return w.AnswerBy <= now && (w.state == behind || w.state == blocked) }) {
		w.stopWaiting()
		q.wake(w)
	}
}

// grant gives a request the rows that it has found free. It reports false if that finding may be out of date: the request
// is then woken again, now or after its rival's try.
func (q *Queue) grant(w *Waiter, leaseEnd int64) bool {
	if !w.beingTried() { // it was cancelled, and only needs its answer
		return true
	}
	if w.state == overtaken && !w.Kind.barges() {
		q.wake(w)
		return false
	}
	if rival := q.aboutToLock(w); rival != nil {
		rival.followers = append(rival.followers, w)
		return false
	}
	w.state = granted
	w.LeaseEnd = leaseEnd
	for _, row := range w.Rows {
		if slices.ContainsFunc(q.grants[row], func(other *Waiter) bool { return other.barging == barged }) {
			w.barging = besideBarged
		}
		q.grants[row] = append(q.grants[row], w)
		for _, other := range q.rows[row] {
			if other.state == trying && w.competesWith(other, row) {
				other.state = overtaken
			}
		}
	}
	q.leaveLines(w)
	return true
}

// aboutToLock returns a request that may be on its way to the store with a row of the reservation w, or nil. Both are
// tried at once if one of them stands behind nobody. Barging requests that do not yield would starve w, and do not count.
func (q *Queue) aboutToLock(w *Waiter) *Waiter {
	if w.Kind != Reservation {
		return nil
	}
	for _, row := range w.Rows {
		for _, other := range q.rows[row] {
			counts := other.Kind == Ordinary || other.Kind == YieldingPoller || other.Kind == Placeholder
			if counts && other.beingTried() && w.competesWith(other, row) {
				return other
			}
		}
	}
	return nil
}

// remove takes out a request or a grant. A request that was waiting is woken, for its answer.
func (q *Queue) remove(w *Waiter) {
	was := w.state
	if was == outside || was == gone {
		return
	}
	w.state = gone
	q.emit(Exit, w)
	last := len(q.waiters) - 1
	moved := q.waiters[last]
	moved.index = w.index
	q.waiters[w.index] = moved
	q.waiters = slices.Delete(q.waiters, last, last+1)
	drop(q.of, w.XID, w)
	switch was {
	case granted:
		for _, row := range w.Rows {
			drop(q.grants, row, w)
		}
		q.unblock(w.XID)
	case trying, overtaken:
		q.leaveLines(w)
	case blocked:
		drop(q.blocked, w.blocker, w)
		fallthrough
	case behind:
		q.leaveLines(w)
		q.emit(Wake, w)
	}
}

// leaveLines gives up the places of a request.
func (q *Queue) leaveLines(w *Waiter) {
	w.triedAfter = nil
	var heads []*Waiter
	for _, row := range w.Rows {
		drop(q.rows, row, w)
		for _, next := range q.rows[row] {
			heads = append(heads, next)
			if !next.Shared[row] || w.sharesWith(next, row) { // else w may have delayed a run of sharers
				break
			}
		}
	}
	q.wakeReady(heads...)
	q.wakeFollowers(w)
}

// wakeReady wakes those of the candidates that have nobody ahead, in the order of their arrival.
func (q *Queue) wakeReady(candidates ...*Waiter) {
	first := len(q.effects)
	for _, w := range candidates {
		if w.state != behind {
			continue
		}
		if row, _ := q.ahead(w); row == "" {
			q.wake(w)
		}
	}
	slices.SortFunc(q.effects[first:], func(a, b Effect) int { return byArrival(a.Waiter, b.Waiter) })
}

// wake begins a try.
func (q *Queue) wake(w *Waiter) {
	if w.state == blocked {
		drop(q.blocked, w.blocker, w)
	}
	w.state = trying
	w.triedAfter = nil
	if w.AnswerBy != 0 { // else no release can change its outcome
		w.triedAfter = q.lastRelease
	}
	q.emit(Wake, w)
}

// wakeFollowers ends the pause of the reservations that waited for the try of w. Their own tries go on.
func (q *Queue) wakeFollowers(w *Waiter) {
	for _, follower := range w.followers {
		q.emit(Wake, follower)
	}
	w.followers = nil
}

// ahead returns a row for which w stands, or would stand, behind another request, and the transaction that has the row
// or gets it next. The row is empty if there is none.
func (q *Queue) ahead(w *Waiter) (row storage.RowKey, xid string) {
	awaited := len(q.blocked[w.XID]) > 0 // those ahead may be waiting for its locks
	if awaited || w.Kind.barges() {
		return "", ""
	}
	for _, row := range w.Rows {
		head := w.firstRival(q.rows[row], row)
		if head == nil {
			continue
		}
		own := w.XID != "" && (head.XID == w.XID || head.blocker == w.XID || q.hasGrant(w.XID, row))
		if own {
			continue
		}
		if head.state == blocked { // else its blocker may have released the row
			return row, head.blocker
		}
		return row, head.XID
	}
	return "", ""
}

// grantee returns a row of w that is granted to another transaction, and that transaction, if w has to wait for it.
func (q *Queue) grantee(w *Waiter) (row storage.RowKey, xid string) {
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

// firstRival returns the first of a row's list, before w, that keeps w from the row, or nil.
func (w *Waiter) firstRival(list []*Waiter, row storage.RowKey) *Waiter {
	for _, other := range list {
		if other == w {
			break
		}
		if !w.sharesWith(other, row) && (other.barging != barged || w.LocalLocks == OtherRows) {
			return other
		}
	}
	return nil
}

func (q *Queue) hasGrant(xid string, row storage.RowKey) bool {
	return slices.ContainsFunc(q.grants[row], func(w *Waiter) bool { return w.XID == xid })
}

func (q *Queue) hasGrants(xid string, rows []storage.RowKey) bool {
	return !slices.ContainsFunc(rows, func(row storage.RowKey) bool { return !q.hasGrant(xid, row) })
}

// wanted reports whether one of the rows is granted or waited for.
func (q *Queue) wanted(rows []storage.RowKey) bool {
	return slices.ContainsFunc(rows, func(row storage.RowKey) bool { return len(q.rows[row])+len(q.grants[row]) > 0 })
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

func drop[K comparable](lists map[K][]*Waiter, key K, w *Waiter) {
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
