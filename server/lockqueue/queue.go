// Package lockqueue decides in which order requests that wait for row locks are served.
//
// It chooses the request to try next when locks are released or a request leaves. server/coordinator then tries it:
// only the store knows whether a row is free.
//
// Requests for a row are tried in the order of their arrival. One that needs several rows
// keeps its place for all of them, so that later ones for single rows do not starve it.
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
	// Since is when the request came, in milliseconds, for people.
	Since int64
	// Until is when the request has to be answered, in milliseconds.
	Until int64
	// Try has the request carried out once. Then Refused or Remove must be called. The Queue
	// never calls it.
	Try func()

	arrival uint64
	state   state
	// holder is the transaction whose lock it met, if it is blocked.
	holder string
	// released are the transactions that released locks while it was tried: the refusal may
	// be older than that.
	released []string
}

type state uint8

const (
	behind  state = iota // others came before it
	trying               // it was returned, and there is no outcome yet
	blocked              // by a lock
	called               // it was told that its rows are free, and keeps its place for a moment
	gone
)

// Queue has the requests that wait. It is not safe for concurrent use. Its methods return
// the Waiters to try, in their order.
type Queue struct {
	arrivals uint64
	waiters  map[*Waiter]struct{}
	trying   map[*Waiter]struct{}
	// rows has the Waiters for each row, in the order of their arrival.
	rows map[storage.RowKey][]*Waiter
	// blocked has those whom a transaction blocks, and of those of a transaction.
	blocked, of map[string][]*Waiter
}

// New returns an empty Queue.
func New() *Queue {
	return &Queue{
		waiters: make(map[*Waiter]struct{}), trying: make(map[*Waiter]struct{}),
		rows: make(map[storage.RowKey][]*Waiter), blocked: make(map[string][]*Waiter), of: make(map[string][]*Waiter),
	}
}

// Len is how many requests wait.
func (q *Queue) Len() int { return len(q.waiters) }

// Add gives a request its place behind all that are there.
func (q *Queue) Add(w *Waiter) []*Waiter {
	q.arrivals++
	w.arrival, w.state = q.arrivals, behind
	q.waiters[w] = struct{}{}
	for _, row := range w.Rows {
		q.rows[row] = append(q.rows[row], w)
	}
	q.of[w.XID] = append(q.of[w.XID], w)
	return q.next([]*Waiter{w})
}

// Refused tells that a request that was tried met a lock of a transaction.
func (q *Queue) Refused(w *Waiter, holder string) []*Waiter {
	if w.state != trying {
		return nil
	}
	delete(q.trying, w)
	if slices.Contains(w.released, holder) {
		w.state = behind
		return q.next([]*Waiter{w})
	}
	w.state, w.holder = blocked, holder
	q.blocked[holder] = append(q.blocked[holder], w)
	return q.next(q.of[holder]) // they stand behind nobody any more
}

// Released tells that a transaction has released locks, or that its state has changed so
// that those who wait for it should ask again.
func (q *Queue) Released(xid string) []*Waiter {
	for w := range q.trying {
		w.released = append(w.released, xid)
	}
	freed := q.blocked[xid]
	delete(q.blocked, xid)
	for _, w := range freed {
		w.state, w.holder = behind, ""
	}
	return q.next(freed)
}

// Call tells that a request has been answered that its rows are free. It keeps its place
// until its transaction has asked for the locks (Done), or until a moment.
func (q *Queue) Call(w *Waiter, until int64) {
	if w.state == trying {
		delete(q.trying, w)
		w.state, w.Until = called, until
	}
}

// Done removes those of a transaction that were called.
func (q *Queue) Done(xid string) []*Waiter {
	var next []*Waiter
	for _, w := range slices.Clone(q.of[xid]) {
		if w.state == called {
			next = append(next, q.Remove(w)...)
		}
	}
	return next
}

// Remove takes a request out: it is answered, or will be.
func (q *Queue) Remove(w *Waiter) []*Waiter {
	if w.state == gone || w.arrival == 0 {
		return nil
	}
	if w.state == blocked {
		drop(q.blocked, w.holder, w)
	}
	w.state = gone
	delete(q.trying, w)
	delete(q.waiters, w)
	drop(q.of, w.XID, w)
	var heads []*Waiter
	for _, row := range w.Rows {
		if drop(q.rows, row, w); len(q.rows[row]) > 0 {
			heads = append(heads, q.rows[row][0])
		}
	}
	return q.next(heads)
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

// Expire removes the requests whose time is up. It returns those that are not answered yet,
// and the next ones to try.
func (q *Queue) Expire(now int64) (expired, next []*Waiter) {
	var over []*Waiter
	for w := range q.waiters {
		if w.Until <= now && w.state != trying {
			over = append(over, w)
		}
	}
	inOrder(over)
	for _, w := range over {
		if w.state != called {
			expired = append(expired, w)
		}
		next = append(next, q.Remove(w)...)
	}
	return expired, slices.DeleteFunc(next, func(w *Waiter) bool { return w.state == gone })
}

// Wanted reports whether requests wait that need one of the rows. Another one for them has to be added rather than
// tried.
func (q *Queue) Wanted(rows []storage.RowKey) bool {
	return slices.ContainsFunc(rows, func(row storage.RowKey) bool { return len(q.rows[row]) > 0 })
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
		if w.state == behind && q.first(w) {
			w.state, w.released = trying, nil
			q.trying[w] = struct{}{}
			next = append(next, w)
		}
	}
	inOrder(next)
	return next
}

// first reports whether a request stands behind nobody. It has the places that its own transaction was called for.
func (q *Queue) first(w *Waiter) bool {
	if len(q.blocked[w.XID]) > 0 {
		return true
	}
	return !slices.ContainsFunc(w.Rows, func(row storage.RowKey) bool {
		head := q.rows[row][0]
		return head != w && !(head.state == called && head.XID == w.XID)
	})
}

func inOrder(waiters []*Waiter) {
	slices.SortFunc(waiters, func(a, b *Waiter) int { return cmp.Compare(a.arrival, b.arrival) })
}
