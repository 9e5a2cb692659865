package lockqueue

import (
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

// Seata's clients cannot queue. They lock a row in the database, ask for it, and give up after 30 retries. So their
// patience is counted in refusals, not in time.
const (
	// maxYields is how often in a row a poller is refused for the sake of one reservation. If that is still unused, the
	// poller may be keeping the row in the database, which its request does not always say.
	maxYields = 5
	// maxLost is how many refusals a poller spends on callers that queue, before its place moves ahead of them.
	maxLost = 6
	// seniority is by how many refusals a poller must be ahead of another to have its turn to itself.
	seniority = 4
)

// Place is the state of a Waiter that stands in for a poller at one row.
type Place struct {
	refusals, lost int
	yieldedTo      *Waiter
	yields         int
}

// line lists the reservations of a row, and then the requests for it.
func (q *Queue) line(row storage.RowKey) []*Waiter {
	return slices.Concat(q.reserved[row], q.rows[row])
}

// PlaceOf returns the stand-in of a transaction at a row, or nil.
func (q *Queue) PlaceOf(xid string, row storage.RowKey) *Waiter {
	for _, w := range q.of[xid] {
		if w.Place != nil && w.Rows[0] == row {
			return w
		}
	}
	return nil
}

// Contested reports whether a caller that does not poll has reserved the row or waits for it.
func (q *Queue) Contested(row storage.RowKey) bool {
	return slices.ContainsFunc(q.line(row), func(w *Waiter) bool { return !w.Polls })
}

// KeptForReader reports whether a row is reserved by a poller's own lock query.
func (q *Queue) KeptForReader(row storage.RowKey) bool {
	return slices.ContainsFunc(q.reserved[row], func(w *Waiter) bool { return w.Polls && w.Place == nil })
}

// Admit decides whether the request of a poller may go to the store. If not, it returns the row, and the transaction
// whose turn it is.
func (q *Queue) Admit(w *Waiter) (row storage.RowKey, xid string) {
	for _, row := range w.Rows {
		if rival := q.yieldTo(w, row); rival != nil {
			return row, rival.XID
		}
	}
	return "", ""
}

// Pass tells that a poller was admitted. The holders of the reservations that it passes wait in the database, behind all
// pollers. If they did so one at a time, they would together get the share of one poller, so each lets in the next.
func (q *Queue) Pass(w *Waiter) (next []*Waiter) {
	for _, row := range w.Rows {
		for _, other := range q.reserved[row] {
			if !other.passed && !other.Polls && other.XID != w.XID && !w.sharesWith(other, row) {
				other.passed = true
				next = append(next, q.wake(other.XID)...)
			}
		}
	}
	return next
}

func (q *Queue) yieldTo(w *Waiter, row storage.RowKey) *Waiter {
	if !w.Yields || q.reserves(w.XID, row) {
		return nil
	}
	own := new(Place)
	if standIn := q.PlaceOf(w.XID, row); standIn != nil {
		own = standIn.Place
	}
	for _, other := range q.line(row) {
		// A reservation that is being tried counts, or polls that keep arriving could starve it.
		hasTurn := other.state == granted || other.state == trying && other.Holder != "" && other.blocker != w.XID
		if !hasTurn || other.passed || other.XID == w.XID || w.sharesWith(other, row) {
			continue
		}
		if other.Polls && (other.Place == nil || other.Place.refusals < own.refusals+seniority || !q.Contested(row)) {
			continue
		}
		if own.yieldedTo != other {
			own.yieldedTo, own.yields = other, 0
		}
		if own.yields++; own.yields <= maxYields {
			return other
		}
		break
	}
	return nil
}

// Passed reports whether a transaction has reserved a row that others may take first, because of a poller.
func (q *Queue) Passed(xid string, row storage.RowKey) bool {
	return slices.ContainsFunc(q.reserved[row], func(w *Waiter) bool { return w.XID == xid && (w.passed || w.crowded) })
}

// Polled tells that the poller of the stand-in w was refused again: by a stored lock if locked, or else by Admit.
func (q *Queue) Polled(w *Waiter, locked bool, now int64) []*Waiter {
	row, p := w.Rows[0], w.Place
	if p.refusals++; locked {
		p.yieldedTo = nil
	}
	if w.state == granted {
		if !locked {
			return nil
		}
		// Another poller was faster. Its transaction may need the row again, and must not find it reserved.
		drop(q.reserved, row, w)
		w.state, q.rows[row] = behind, slices.Insert(q.rows[row], 0, w)
		return append(q.next([]*Waiter{w}), q.wake(w.XID)...)
	}
	if !q.line(row)[0].Polls {
		p.lost++
	}
	if p.lost < maxLost {
		return nil
	}
	return q.advance(w, func(other *Waiter) bool {
		if other.Place != nil {
			return other.Place.lost < maxLost
		}
		return other.Polls || now < (other.Since+other.Until)/2 // with half of its wait gone, it is as pressed
	})
}

// advance moves a stand-in ahead as long as it may pass. As it has only one row, no requests end up behind each other.
func (q *Queue) advance(w *Waiter, mayPass func(*Waiter) bool) []*Waiter {
	list := q.rows[w.Rows[0]]
	for i := slices.Index(list, w); i > 0 && mayPass(list[i-1]); i-- {
		list[i-1], list[i] = w, list[i-1]
	}
	return q.next([]*Waiter{w})
}

// AddFirst gives a request its place before all that are there.
func (q *Queue) AddFirst(w *Waiter) []*Waiter {
	q.insert(w)
	for _, row := range w.Rows {
		drop(q.rows, row, w)
		q.rows[row] = slices.Insert(q.rows[row], 0, w)
	}
	return q.next([]*Waiter{w})
}
