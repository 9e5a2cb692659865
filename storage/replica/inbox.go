package replica

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/storage/quorum"
)

// inbox has what has happened since the loop looked last. Nobody waits for company: while the loop
// writes, the next entry fills by itself.
type inbox struct {
	mu sync.Mutex
	batch
	closed bool
	wake   chan struct{} // of capacity 1
	// parting counts the attempts to give the lead away. What nobody waits for is proposed before, or not taken.
	parting atomic.Int32
}

// batch is the content of an inbox.
type batch struct {
	requests []*Request
	messages []quorum.Message
	calls    []func(*quorum.Node)
	closing  bool // no more requests; those that are under way need the messages
}

func newInbox() *inbox { return &inbox{wake: make(chan struct{}, 1)} }

// put changes the inbox, unless it is closed, and wakes the loop.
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

func (b *inbox) submit(r *Request) (taken bool) {
	b.put(func() {
		if taken = !b.closing; taken {
			b.requests = append(b.requests, r)
		}
	})
	return taken
}

// maxQueued is more than comes between two rounds of a log that keeps up. Where that many wait the disk stalls, and who
// asks for more is to wait, too.
const maxQueued = 4096

// queue has the loop take a request along with what comes next, or when it wakes by itself.
func (b *inbox) queue(r *Request) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closing || len(b.requests) >= maxQueued || b.parting.Load() > 0 {
		return false
	}
	if !r.leads.term.Holds(0) { // the lead was given away since the request was made; to be asked after parting, which ends later
		return false
	}
	b.requests = append(b.requests, r)
	return true
}

// call has the loop call f between two rounds.
func (b *inbox) call(f func(*quorum.Node)) bool {
	return b.put(func() { b.calls = append(b.calls, f) })
}

func (b *inbox) receive(m quorum.Message) bool {
	return b.put(func() { b.messages = append(b.messages, m) })
}

// take waits until something is there or the time has come, and moves the content to where that of the last time is, whose memory the
// inbox goes on with.
func (b *inbox) take(into *batch, until *time.Timer) {
	company := len(into.requests) > 1
	clear(into.requests)
	clear(into.messages)
	clear(into.calls)
	select {
	case <-b.wake:
	case <-until.C:
	}
	if company {
		// Goroutines that are about to submit get to do so: fewer and larger entries.
		runtime.Gosched()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	*into, b.batch = b.batch, batch{into.requests[:0], into.messages[:0], into.calls[:0], b.closing}
}

// end lets the loop end when it has done what is there.
func (b *inbox) end() { b.put(func() { b.closing = true }) }

// close refuses everything, and returns the requests that the loop has not taken.
func (b *inbox) close() (left []*Request) {
	b.put(func() { b.closing, b.closed, left = true, true, b.requests })
	return left
}
