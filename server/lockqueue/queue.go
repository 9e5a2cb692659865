// Package lockqueue decides in which order requests that wait for row locks are served.
//
// It chooses the request to try next when locks are released or a request leaves. server/coordinator then tries it:
// only the store knows whether a row is free.
//
// Requests for a row are tried in the order of their arrival. One that needs several rows
// keeps its place for all of them, so that later ones for single rows do not starve it.
//
// A request that has found its rows free may keep them as a reservation. To other transactions that is a lock, except
// that it is not stored.
//
// Requests that share a row wait neither for each other nor for each other's reservations, but they do stand behind an
// earlier request that does not share it.
//
// A request whose own transaction is waited for does not stand behind others: they may be
// waiting for its locks. So every cycle of waits consists of locks only, and server/deadlock
// finds it.
package lockqueue

import (
	"cmp"
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

// Waiter is a request that waits for the locks of rows. The Queue owns its other fields from
// Add to Remove.
type Waiter struct {
	XID  string
	Rows []storage.RowKey
	// Shared is true for the Rows on which it needs only a shared lock.
	Shared map[storage.RowKey]bool
	// Groups has the lock groups of those rows. A row is shared only within one group.
	Groups map[storage.RowKey]string
	// Holder names the local transaction that reserves the rows, and Client its connection. Other requests have neither.
	Holder, Client string
	// Urgent: the caller has locked the rows in its database, so those ahead could not use their turn. It waits neither
	// for them nor for reservations.
	Urgent bool
	// Polls: the caller has not said how long it waits: it asks again, or not. Yields: it probably unlocks the rows in its
	// database in between, so that refusing it lets another use a turn.
	Polls, Yields bool
	// Place is set if the request only keeps the place of such a caller.
	Place *Place
	// HoldsOthers: the caller has locked other rows in its database.
	HoldsOthers bool
	// Since is when the request came, in milliseconds, for people.
	Since int64
	// Until is when the request has to be answered, or its reservation ends, in milliseconds. With 0 it does not wait.
	Until int64
	// Try has the request carried out once. Then Refused, Grant or Remove must be called. The Queue never calls it.
	Try func()

	arrival uint64
	state   state
	// blocker is the transaction whose lock it met last.
	blocker string
	// overtaken: another request reserved one of its rows while it was tried, and may have locked it since.
	overtaken bool
	// passed: a poller was admitted to a row of this reservation, which now keeps out only those that could not run again
	// after a conflict. crowded: it was granted beside such a one.
	passed, crowded bool
	// triedAfter is the last release before its current try: a refusal may be older than those that follow.
	triedAfter *release
	// adopted: its current try began outside the Queue, so any release may have followed.
	adopted bool
	// followers are the reservations that wait for the outcome of its current try.
	followers []*Waiter
	// index is its place in Queue.waiters.
	index int
}

// release is an element of the list of transactions that have released locks. The Queue has only the last one, so the
// garbage collector drops those that no request needs, and a release costs the same however many are being tried.
type release struct {
	xid  string
	next *release
}

// followedBy reports whether a transaction has released locks after r, which may be nil.
func (r *release) followedBy(xid string) bool {
	for ; r != nil && r.next != nil; r = r.next {
		if r.next.xid == xid {
			return true
		}
	}
	return false
}

func (w *Waiter) sharesWith(other *Waiter, row storage.RowKey) bool {
	return w.Shared[row] && other.Shared[row] && w.Groups[row] == other.Groups[row]
}

type state uint8

const (
	behind  state = iota // others came before it
	trying               // it was returned, and there is no outcome yet
	blocked              // by a lock
	granted              // it has reserved its rows
	gone
)

// Queue has the requests that wait. It is not safe for concurrent use. Its methods return
// the Waiters to try, in their order.
type Queue struct {
	// OnRemove, if set, is called once for each request that leaves.
	OnRemove func(*Waiter)

	arrivals    uint64
	waiters     []*Waiter // in no order
	lastRelease *release
	// rows has the Waiters for each row, in the order of their arrival.
	rows map[storage.RowKey][]*Waiter
	// reserved has the reservations of each row.
	reserved map[storage.RowKey][]*Waiter
	// blocked has those whom a transaction blocks, and of those of a transaction.
	blocked, of map[string][]*Waiter
}

// New returns an empty Queue.
func New() *Queue {
	return &Queue{
		lastRelease: new(release),
		rows:        make(map[storage.RowKey][]*Waiter), reserved: make(map[storage.RowKey][]*Waiter),
		blocked: make(map[string][]*Waiter), of: make(map[string][]*Waiter),
	}
}

// Len counts the waiting requests and the reservations.
func (q *Queue) Len() int { return len(q.waiters) }

// Add gives a request its place behind all that are there.
func (q *Queue) Add(w *Waiter) []*Waiter {
	q.insert(w)
	return q.next([]*Waiter{w})
}

// Adopt adds a request that is being tried already, or has reserved its rows, while nobody waited for them.
func (q *Queue) Adopt(w *Waiter, reserved bool) {
	q.insert(w)
	w.state, w.adopted = trying, true
	if reserved {
		w.state = granted
		for _, row := range w.Rows {
			drop(q.rows, row, w)
			q.reserved[row] = append(q.reserved[row], w)
		}
	}
}

func (q *Queue) insert(w *Waiter) {
	q.arrivals++
	w.arrival, w.state = q.arrivals, behind
	w.index, q.waiters = len(q.waiters), append(q.waiters, w)
	for _, row := range w.Rows {
		q.rows[row] = append(q.rows[row], w)
	}
	q.of[w.XID] = append(q.of[w.XID], w)
}

// Refused tells that a request that was tried met a lock of a transaction.
func (q *Queue) Refused(w *Waiter, holder string) []*Waiter {
	if w.state != trying {
		return nil
	}
	outdated := w.adopted || w.triedAfter.followedBy(holder)
	w.blocker, w.triedAfter = holder, nil
	if outdated {
		w.state = behind
		return append(q.next([]*Waiter{w}), w.takeFollowers()...)
	}
	w.state = blocked
	q.blocked[holder] = append(q.blocked[holder], w)
	next := q.next(q.of[holder]) // they stand behind nobody any more
	return append(next, w.takeFollowers()...)
}

// Released tells that a transaction has released locks, or that its state has changed so
// that those who wait for it should ask again.
func (q *Queue) Released(xid string) []*Waiter {
	q.lastRelease.next = &release{xid: xid}
	q.lastRelease = q.lastRelease.next
	return q.wake(xid)
}

func (q *Queue) wake(xid string) []*Waiter {
	freed := q.blocked[xid]
	delete(q.blocked, xid)
	for _, w := range freed {
		w.state = behind
	}
	return q.next(freed)
}

// Recheck returns the blocked requests, for a store whose locks other nodes release.
func (q *Queue) Recheck() (next []*Waiter) {
	for _, waiters := range q.blocked {
		next = append(next, waiters...)
	}
	inOrder(next)
	for _, w := range next {
		q.try(w)
	}
	return next
}

// Grant reserves the rows of a request that has found them free, until Remove. If it was overtaken meanwhile, or
// another request is about to lock one of the rows, ok is false and it is tried again, now or after that request.
func (q *Queue) Grant(w *Waiter, until int64) (next []*Waiter, ok bool) {
	if w.state != trying {
		return nil, true
	}
	if w.overtaken && !w.Urgent {
		q.try(w)
		return []*Waiter{w}, false
	}
	if rival := q.locking(w); rival != nil {
		rival.followers = append(rival.followers, w)
		return nil, false
	}
	w.state, w.Until = granted, until
	for _, row := range w.Rows {
		w.crowded = w.crowded || slices.ContainsFunc(q.reserved[row], func(other *Waiter) bool { return other.passed })
		q.reserved[row] = append(q.reserved[row], w)
		for _, other := range q.rows[row] {
			other.overtaken = other.overtaken || other.XID != w.XID && !w.sharesWith(other, row)
		}
	}
	return q.dequeue(w), true
}

// locking returns a request that may be on its way to the store with a row of the reservation w, or nil. Both can have
// their turn if one of them stands behind nobody. Urgent requests that do not yield would starve w, and do not count.
func (q *Queue) locking(w *Waiter) *Waiter {
	if w.Holder == "" {
		return nil
	}
	for _, row := range w.Rows {
		for _, other := range q.rows[row] {
			if other.state == trying && other.Holder == "" && (!other.Urgent || other.Yields) && other.XID != w.XID && !w.sharesWith(other, row) {
				return other
			}
		}
	}
	return nil
}

// takeFollowers returns the followers of a request whose try has ended. They still count as being tried.
func (w *Waiter) takeFollowers() (next []*Waiter) {
	next, w.followers = w.followers, nil
	return next
}

// Granted reports whether w is a reservation.
func (w *Waiter) Granted() bool { return w.state == granted }

// Removed reports whether w has left the Queue.
func (w *Waiter) Removed() bool { return w.state == gone }

// Reserver returns a row of w that another transaction has reserved, and that transaction, if w has to wait for it.
func (q *Queue) Reserver(w *Waiter) (row storage.RowKey, xid string) {
	if w.Urgent {
		return "", ""
	}
	for _, row := range w.Rows {
		if other := w.firstRival(q.reserved[row], row); other != nil && !q.reserves(w.XID, row) {
			return row, other.XID
		}
	}
	return "", ""
}

// firstRival returns the first of a row's list, before w, with which w does not share the row, or nil.
func (w *Waiter) firstRival(list []*Waiter, row storage.RowKey) *Waiter {
	for _, other := range list {
		if other == w {
			break
		}
		if !w.sharesWith(other, row) && (!other.passed || w.HoldsOthers) {
			return other
		}
	}
	return nil
}

// Covers reports whether a transaction has reserved all the rows.
func (q *Queue) Covers(xid string, rows []storage.RowKey) bool {
	return !slices.ContainsFunc(rows, func(row storage.RowKey) bool { return !q.reserves(xid, row) })
}

func (q *Queue) reserves(xid string, row storage.RowKey) bool {
	return slices.ContainsFunc(q.reserved[row], func(w *Waiter) bool { return w.XID == xid })
}

// Of lists the requests and reservations of a transaction that match.
func (q *Queue) Of(xid string, match func(*Waiter) bool) (found []*Waiter) {
	for _, w := range q.of[xid] {
		if match(w) {
			found = append(found, w)
		}
	}
	return found
}

// Find lists all requests and reservations that match, in the order of their arrival.
func (q *Queue) Find(match func(*Waiter) bool) (found []*Waiter) {
	for _, w := range q.waiters {
		if match(w) {
			found = append(found, w)
		}
	}
	inOrder(found)
	return found
}

// Remove takes out a request or a reservation. A request that was waiting is returned too, for its answer.
func (q *Queue) Remove(w *Waiter) []*Waiter {
	was := w.state
	if was == gone || w.arrival == 0 {
		return nil
	}
	w.state = gone
	if q.OnRemove != nil {
		q.OnRemove(w)
	}
	last := len(q.waiters) - 1
	q.waiters[w.index], q.waiters[last].index = q.waiters[last], w.index
	q.waiters = slices.Delete(q.waiters, last, last+1)
	drop(q.of, w.XID, w)
	switch was {
	case trying:
		return q.dequeue(w)
	case granted:
		for _, row := range w.Rows {
			drop(q.reserved, row, w)
		}
		return q.wake(w.XID)
	case blocked:
		drop(q.blocked, w.blocker, w)
	}
	return append(q.dequeue(w), w)
}

// dequeue gives up the places of a request.
func (q *Queue) dequeue(w *Waiter) []*Waiter {
	w.triedAfter = nil
	var heads []*Waiter
	for _, row := range w.Rows {
		drop(q.rows, row, w)
		for _, next := range q.rows[row] {
			heads = append(heads, next)
			if !next.Shared[row] || w.sharesWith(next, row) { // else w may have held up a run of sharers
				break
			}
		}
	}
	return append(q.next(heads), w.takeFollowers()...)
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

// Expire returns the waiting requests whose time is up, for a last try out of turn.
func (q *Queue) Expire(now int64) []*Waiter {
	over := q.Find(func(w *Waiter) bool { return w.Until <= now && (w.state == behind || w.state == blocked) })
	for _, w := range over {
		w.Until = 0
		q.try(w)
	}
	return over
}

// Wanted reports whether one of the rows is reserved or waited for. Another request for them has to be added rather
// than tried.
func (q *Queue) Wanted(rows []storage.RowKey) bool {
	return slices.ContainsFunc(rows, func(row storage.RowKey) bool { return len(q.rows[row])+len(q.reserved[row]) > 0 })
}

// WaitingFor lists the requests that a transaction blocks, and those behind them.
func (q *Queue) WaitingFor(xid string) (all []*Waiter) {
	for _, w := range q.blocked[xid] {
		all = append(all, w)
		for _, row := range w.Rows {
			all = append(all, q.Behind(row)...)
		}
	}
	return all
}

// Dependents lists the requests that wait for a transaction, directly or through others. Some may be listed twice.
func (q *Queue) Dependents(xid string) []*Waiter {
	all := slices.Clone(q.blocked[xid])
	xids, rows := map[string]bool{xid: true}, map[storage.RowKey]bool{}
	for i := 0; i < len(all); i++ {
		w := all[i]
		if !xids[w.XID] {
			xids[w.XID] = true
			all = append(all, q.blocked[w.XID]...)
		}
		for _, row := range w.Rows {
			if !rows[row] {
				rows[row] = true
				all = append(all, q.Behind(row)...)
			}
		}
	}
	return all
}

// Behind lists the requests for a row that have not been tried yet, because others came before them.
func (q *Queue) Behind(row storage.RowKey) (all []*Waiter) {
	for _, w := range q.rows[row] {
		if w.state == behind {
			all = append(all, w)
		}
	}
	return all
}

// next chooses those whose turn it is, and takes them for being tried.
func (q *Queue) next(some []*Waiter) []*Waiter {
	var next []*Waiter
	for _, w := range some {
		if w.state != behind {
			continue
		}
		if row, _ := q.Ahead(w); row == "" {
			q.try(w)
			next = append(next, w)
		}
	}
	inOrder(next)
	return next
}

func (q *Queue) try(w *Waiter) {
	if w.state == blocked {
		drop(q.blocked, w.blocker, w)
	}
	w.state, w.triedAfter, w.overtaken, w.adopted = trying, nil, false, false
	if w.Until != 0 { // else no release can change its outcome
		w.triedAfter = q.lastRelease
	}
}

// Ahead returns a row for which w stands, or would stand, behind another request, and the transaction that has the row
// or gets it next. The row is empty if it is w's turn.
func (q *Queue) Ahead(w *Waiter) (row storage.RowKey, xid string) {
	if w.Urgent {
		return "", ""
	}
	if len(q.blocked[w.XID]) > 0 {
		return "", ""
	}
	for _, row := range w.Rows {
		head := w.firstRival(q.rows[row], row)
		if head == nil {
			continue
		}
		own := w.XID != "" && (head.XID == w.XID || head.blocker == w.XID || q.reserves(w.XID, row))
		if !own {
			return row, cmp.Or(head.blocker, head.XID)
		}
	}
	return "", ""
}

func inOrder(waiters []*Waiter) {
	slices.SortFunc(waiters, func(a, b *Waiter) int { return cmp.Compare(a.arrival, b.arrival) })
}
