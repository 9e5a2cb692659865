package replica

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/storage/quorum"
)

// inbox collects the input for the next round of the Raft loop: write requests, messages from other nodes, and
// functions to call. Any goroutine may add to it.
//
// There is no timer for batching. While the loop writes one entry, the requests for the next entry accumulate here.
type inbox struct {
	mu sync.Mutex
	inboxContents
	closed bool
	wake   chan struct{} // wakes the loop; capacity 1
	// transfers counts the leadership transfers in progress. While it is positive,
	// queue refuses requests. No client waits for such a request, so it must either
	// be proposed before the transfer, or not be accepted at all.
	transfers atomic.Int32
}

// inboxContents holds the input that the loop processes in one round.
type inboxContents struct {
	requests []*Request
	messages []quorum.Message
	calls    []func(*quorum.Node)
	// closing means that new requests are refused. Messages are still accepted, because pending requests need them to
	// commit.
	closing bool
}

func newInbox() *inbox { return &inbox{wake: make(chan struct{}, 1)} }

// put calls change under the lock, and wakes the loop. If the inbox is closed, it does neither and returns false.
func (b *inbox) put(change func()) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	change()
	select {
	case b.wake <- struct{}{}:
	default:
	}
	return true
}

// submit adds a request and wakes the loop. It returns false if the inbox is closing or closed.
func (b *inbox) submit(r *Request) (accepted bool) {
	b.put(func() {
		accepted = !b.closing
		if accepted {
			b.requests = append(b.requests, r)
		}
	})
	return accepted
}

// maxQueued is the number of waiting requests at which queue refuses more. A healthy log receives fewer between two
// rounds. If this many are waiting, the disk has stalled, and callers must be slowed down by waiting for their writes.
const maxQueued = 4096

// queue adds a request without waking the loop, and reports whether it was accepted. The loop picks the request up
// together with the next input, or at its next tick.
func (b *inbox) queue(r *Request) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closing || len(b.requests) >= maxQueued || b.transfers.Load() > 0 {
		return false
	}
	if !r.leadership.term.Holds(0) {
		// Refuse the request if its leadership has ended since it was created.
		// Holds(0) asks whether the lease is valid at time 0, which ignores the
		// lease's expiry. This check must follow the check of b.transfers, because a
		// transfer ends the leadership before it decrements that counter.
		return false
	}
	b.requests = append(b.requests, r)
	return true
}

// call schedules f to run on the loop's goroutine, between two calls of Node.Turn. It returns false if the inbox is
// closed.
func (b *inbox) call(f func(*quorum.Node)) bool {
	return b.put(func() { b.calls = append(b.calls, f) })
}

func (b *inbox) receive(m quorum.Message) bool {
	return b.put(func() { b.messages = append(b.messages, m) })
}

// take waits until the loop is woken or the timer fires, and then moves the inbox's contents to into. into must hold
// the contents of the previous round; the inbox reuses its slices.
func (b *inbox) take(into *inboxContents, timer *time.Timer) {
	expectMoreRequests := len(into.requests) > 1
	clear(into.requests)
	clear(into.messages)
	clear(into.calls)
	select {
	case <-b.wake:
	case <-timer.C:
	}
	if expectMoreRequests {
		// The previous round had several requests, so more are likely to follow. Yield to goroutines that are about to
		// submit, which gives fewer and larger entries.
		runtime.Gosched()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	emptied := inboxContents{requests: into.requests[:0], messages: into.messages[:0], calls: into.calls[:0], closing: b.closing}
	*into = b.inboxContents
	b.inboxContents = emptied
}

// beginClose refuses further requests, and asks the loop to exit once it has finished the pending requests.
func (b *inbox) beginClose() { b.put(func() { b.closing = true }) }

// close refuses all further input, and returns the requests that the loop has not taken.
func (b *inbox) close() (unprocessed []*Request) {
	b.put(func() {
		b.closing = true
		b.closed = true
		unprocessed = b.requests
	})
	return unprocessed
}
