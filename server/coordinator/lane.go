package coordinator

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/internal/redact"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/advice"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// laneShards is the number of shards, each with its own mutex, over which the lanes are spread.
const laneShards = 64

// maxIdleLanes limits the idle lanes of a shard, which exist only to cache a transaction's state.
const maxIdleLanes = 64

// laneShard holds the lanes of a subset of the XIDs. Its mutex also guards the queue, running, idle, waiters and
// stopped fields of these lanes.
type laneShard struct {
	mu    sync.Mutex
	lanes map[string]*lane
	// idle counts the idle lanes.
	idle int
	// rounds counts the open rounds of each transaction. A round is a set of
	// phase-two requests that are sent together. See countRound.
	rounds map[string]int
}

// lane is the event queue of one transaction. An event is an input of the
// transaction's state machine, such as a branch registration, a commit request or a
// timeout. Deciding an event yields a Batch, one atomic write to the store.
//
// Only one goroutine serves a lane at a time, so decisions about a transaction never
// race within a node. All events that arrive while a Batch is being written are
// decided together in the next Batch. For example, three registrations that arrive
// during one fsync share the next write. run.go has the code that serves a lane.
//
// A lane exists while its transaction has queued events, or clients that wait for phase two. After that it may remain
// as an idle lane, which caches the transaction's state for the next event.
type lane struct {
	c       *Coordinator
	shard   *laneShard
	xid     string
	queue   []call
	running bool
	idle    bool
	waiters []waiter
	// stopped, if not nil, is closed when the lane stops running.
	stopped chan struct{}
	// begun is the transaction's initial state while its begin has been acknowledged but is not yet durable (see
	// presume.go). Otherwise it is nil. The lane is not dropped while begun is set.
	begun atomic.Pointer[storage.State]

	// run is the working state of the goroutine that serves the lane: the calls that
	// it is deciding, and the transaction's cached state.
	run run
}

// call is a queued event, together with the handler for its reply.
type call struct {
	event   txn.Event
	handler replyHandler
}

// replyHandler receives the reply to an event, or the error that prevented a decision.
type replyHandler interface {
	onReply(txn.Reply, error)
}

// replyFunc adapts a function to replyHandler.
type replyFunc func(txn.Reply, error)

func (f replyFunc) onReply(r txn.Reply, err error) { f(r, err) }

// waiter is a commit or rollback request that waits for the first round of phase two.
type waiter struct {
	handler replyHandler
	// deadline is the latest time for the reply, in Unix milliseconds.
	deadline int64
	// decided is the transaction's status right after the decision.
	decided protocol.GlobalStatus
}

func (c *Coordinator) shard(xid string) *laneShard {
	return &c.lanes[maphash.String(c.seed, xid)%laneShards]
}

// newLane allocates a lane. It is the New function of c.lanePool.
func (c *Coordinator) newLane() any {
	l := &lane{c: c}
	l.run.onApplied = l.onApplied
	l.run.onBeginWritten = l.onBeginWritten
	return l
}

// submit is like enqueue, but takes a callback function.
func (c *Coordinator) submit(xid string, e txn.Event, done func(txn.Reply, error)) {
	c.enqueue(xid, e, replyFunc(done))
}

// enqueue adds an event to the transaction's lane. If the lane is not already running, enqueue serves it on the calling
// goroutine until it would have to wait for the store.
func (c *Coordinator) enqueue(xid string, e txn.Event, handler replyHandler) {
	s := c.shard(xid)
	s.mu.Lock()
	l := s.lanes[xid]
	if l == nil {
		l = c.lanePool.Get().(*lane)
		l.shard = s
		l.xid = xid
		s.lanes[xid] = l
	}
	l.queue = append(l.queue, call{event: e, handler: handler})
	mustStart := !l.running
	l.running = true
	s.markActive(l)
	admitted := mustStart && c.beginWork()
	if admitted {
		l.moveQueuedCalls()
	}
	s.mu.Unlock()

	if !mustStart {
		return // The goroutine that is serving the lane will take the event.
	}
	if !admitted { // The Coordinator is closed.
		s.abandon(xid)
		return
	}
	// decide returns false if it has started a read or a write, whose completion
	// then continues to serve the lane.
	if l.decide() {
		l.serve()
	}
}

// moveQueuedCalls moves the queued calls into l.run. The caller must hold the shard's mutex.
func (l *lane) moveQueuedCalls() {
	r := &l.run
	clear(r.calls)
	r.calls, l.queue = l.queue, r.calls[:0] // Swap the slices, so that both are reused.
	// Treat a known state as possibly stale. The new calls may have arrived after the lane's last Batch. This process
	// may have stalled since then, while another node changed the transaction.
	r.maybeStale = r.state != nil
}

// takeCallsOrStop moves the queued calls into l.run. If there are none, it stops the lane and returns false. The caller must then
// no longer use the lane.
func (l *lane) takeCallsOrStop() bool {
	r := &l.run
	s := l.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	l.moveQueuedCalls()
	if len(r.calls) > 0 {
		return true
	}
	l.running = false
	if l.stopped != nil {
		close(l.stopped)
		l.stopped = nil
	}
	if r.state != nil && (!r.state.Exists() || r.state.Finished()) {
		r.state = nil
	}
	r.maybeStale = r.state != nil
	s.markIdle(l)
	return false
}

// whenStopped returns a channel that is closed when the transaction's lane stops running, or nil if it does not run.
func (s *laneShard) whenStopped(xid string) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.lanes[xid]
	if l == nil || !l.running {
		return nil
	}
	if l.stopped == nil {
		l.stopped = make(chan struct{})
	}
	return l.stopped
}

// markIdle cleans up a lane that has stopped running. The lane is kept if clients wait in it, or if its begin is not
// yet durable. It becomes idle if it caches the state of an unfinished transaction, and is dropped otherwise. The
// caller must hold s.mu.
func (s *laneShard) markIdle(l *lane) {
	switch {
	case l.running || l.idle || len(l.waiters) > 0 || l.begun.Load() != nil:
		// The lane is still needed, or is already idle.
	case l.run.state == nil:
		s.drop(l)
	default:
		l.idle = true
		s.idle++
		if s.idle > maxIdleLanes {
			s.drop(s.anyIdle())
		}
	}
}

// markActive clears a lane's idle state. The caller must hold s.mu.
func (s *laneShard) markActive(l *lane) {
	if l.idle {
		l.idle = false
		s.idle--
	}
}

// drop removes a lane from the shard and recycles it. The caller must hold s.mu.
func (s *laneShard) drop(l *lane) {
	s.markActive(l)
	delete(s.lanes, l.xid)
	l.recycle()
}

// anyIdle returns an arbitrary idle lane. The caller must hold s.mu.
func (s *laneShard) anyIdle() *lane {
	for _, l := range s.lanes {
		if l.idle {
			return l
		}
	}
	panic("coordinator: the count of idle transaction queues is higher than their number")
}

// maxRecycledCalls limits the capacity of the call slices in a recycled lane. A lane with larger slices is not reused.
const maxRecycledCalls = 64

// recycle returns an unreferenced lane to the pool.
func (l *lane) recycle() {
	if cap(l.run.calls)+cap(l.queue) > maxRecycledCalls {
		return
	}
	r := &l.run
	r.stepper.Reset()
	r.state = nil
	r.expectedResponses = nil
	r.folded = folded{effects: r.folded.effects[:0]}
	l.shard = nil
	l.xid = ""
	l.waiters = nil
	l.c.lanePool.Put(l)
}

// abandon removes the transaction's lane after Close, and fails its queued calls and its waiters. No goroutine may be
// serving that lane. Other lanes may still be running, and Close waits for them.
func (s *laneShard) abandon(xid string) {
	s.mu.Lock()
	l := s.lanes[xid]
	delete(s.lanes, xid)
	s.mu.Unlock()
	if l == nil {
		return
	}
	failCalls(l.queue, errStopped)
	for _, w := range l.waiters {
		w.handler.onReply(txn.Reply{}, errDecided)
	}
}

// abandonAll abandons every lane of the shard.
func (s *laneShard) abandonAll() {
	s.mu.Lock()
	xids := slices.Collect(maps.Keys(s.lanes))
	s.mu.Unlock()
	for _, xid := range xids {
		s.abandon(xid)
	}
}

// addWaiter postpones the reply to a call until the first round of phase two has ended, or Config.CallerTimeout has passed.
func (l *lane) addWaiter(pending call) {
	deadline := l.c.nowMillis() + l.c.cfg.CallerTimeout.Milliseconds()
	decided := txn.Status(l.run.folded.next)
	l.shard.mu.Lock()
	defer l.shard.mu.Unlock()
	l.waiters = append(l.waiters, waiter{pending.handler, deadline, decided})
}

// replyToWaiters sends status to all clients that wait for phase two.
func (l *lane) replyToWaiters(status protocol.GlobalStatus) {
	l.shard.mu.Lock()
	waiters := l.waiters
	l.waiters = nil
	l.shard.mu.Unlock()
	for _, w := range waiters {
		w.handler.onReply(txn.Reply{Status: status}, nil)
	}
}

// businessKey returns the business key (the application's name for the transaction) from the lane's latest state.
func (l *lane) businessKey() string { return l.run.folded.next.Global.BusinessKey() }

// onEnded handles a transaction that has finished, or that has failed and waits for an operator.
func (l *lane) onEnded(e txn.Ended) {
	c := l.c
	xid := l.xid
	c.stats.ended(e.Status)
	if e.Evidence == "" && !hasFailed(e.Status) {
		// The transaction has finished. c.parked lists the transactions that wait for an
		// operator.
		c.parked.remove(xid)
	} else {
		c.parked.add(xid, l.businessKey(), e.Evidence)
		c.parked.markLogged(c.cfg.Clock())
		c.cfg.Logger.Error("global transaction waits for an operator",
			"xid", xid, "status", e.Status.String(), "reason", redact.Text(txn.Reason(e.Evidence)), "see", advice.Show(xid),
			"business_key", l.businessKey())
	}
	// Reply last. A client that learns of the failure may immediately list the transactions that wait for an operator.
	l.replyToWaiters(e.Status)
}

// busy reports whether any request is in progress.
func (c *Coordinator) busy() bool {
	if c.locks.waiting() {
		return true
	}
	for i := range c.lanes {
		s := &c.lanes[i]
		s.mu.Lock()
		n := len(s.lanes) - s.idle
		s.mu.Unlock()
		if n > 0 {
			return true
		}
	}
	return false
}
