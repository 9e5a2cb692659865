package sim

import "time"

// event is a function that is scheduled to run at a moment of virtual time.
type event struct {
	at  time.Duration
	seq uint64
	run func()
}

func (e *event) before(o *event) bool {
	if e.at != o.at {
		return e.at < o.at
	}
	return e.seq < o.seq
}

// eventQueue is a binary heap of events, ordered by time. Events with the same time keep the order in which they were
// pushed.
type eventQueue struct {
	heap []event
	seq  uint64
}

func (q *eventQueue) next() (at time.Duration, ok bool) {
	if len(q.heap) == 0 {
		return 0, false
	}
	return q.heap[0].at, true
}

func (q *eventQueue) push(at time.Duration, run func()) {
	q.seq++
	q.heap = append(q.heap, event{at: at, seq: q.seq, run: run})

	// Move the new event up until its parent is earlier.
	h := q.heap
	for i := len(h) - 1; i > 0; {
		parent := (i - 1) / 2
		if !h[i].before(&h[parent]) {
			return
		}
		h[i], h[parent] = h[parent], h[i]
		i = parent
	}
}

// pop removes the earliest event, and returns its function. The queue must not be empty.
func (q *eventQueue) pop() func() {
	h := q.heap
	run := h[0].run
	last := len(h) - 1
	h[0] = h[last]
	h[last] = event{}
	h = h[:last]
	q.heap = h

	// Move the new root down until it is earlier than its children.
	for i := 0; ; {
		least := i
		for child := 2*i + 1; child <= 2*i+2 && child < len(h); child++ {
			if h[child].before(&h[least]) {
				least = child
			}
		}
		if least == i {
			return run
		}
		h[i], h[least] = h[least], h[i]
		i = least
	}
}
