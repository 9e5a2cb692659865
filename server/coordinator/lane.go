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

// laneShards spreads the lanes over this many locks.
const laneShards = 64

// maxIdleLanes caps the lanes of a shard that only remember a state.
const maxIdleLanes = 64

type laneShard struct {
	mu    sync.Mutex
	lanes map[string]*lane
	// idle counts the idle lanes.
	idle int
	// rounds is kept by countRound.
	rounds map[string]int
}

// lane is the queue of one transaction. It exists while the transaction has
// events waiting or callers who wait for phase two; one run serves it at a time,
// so within a node a transaction's decisions never race. After that it may stay idle,
// and remember the state for the next event.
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
	// begun is what the transaction began as, while nobody waits for its begin and that is not durable. Until then
	// the lane stays.
	begun atomic.Pointer[storage.State]

	run run
}

// call is an event with the handler of its reply.
type call struct {
	event txn.Event
	from  replyHandler
}

// replyHandler receives the reply to an event, or the error that prevented a decision.
type replyHandler interface {
	onReply(txn.Reply, error)
}

// replyFunc adapts a function to replyHandler.
type replyFunc func(txn.Reply, error)

func (f replyFunc) onReply(r txn.Reply, err error) { f(r, err) }

// waiter is a caller who waits for the first round of phase two.
type waiter struct {
	from  replyHandler
	until int64
	// decided is the status that the decision led to.
	decided protocol.GlobalStatus
}

func (c *Coordinator) shard(x string) *laneShard {
	return &c.lanes[maphash.String(c.seed, x)%laneShards]
}

// newLane returns a lane that served another transaction before, or a new one.
func (c *Coordinator) newLane() any {
	l := &lane{c: c}
	l.run.applied, l.run.ended = l.applied, l.beginEnded
	return l
}

// submit is enqueue with a callback.
func (c *Coordinator) submit(x string, e txn.Event, done func(txn.Reply, error)) {
	c.enqueue(x, e, replyFunc(done))
}

// enqueue queues an event for the transaction, and runs the lane on this goroutine until it would block.
func (c *Coordinator) enqueue(x string, e txn.Event, from replyHandler) {
	s := c.shard(x)
	s.mu.Lock()
	l := s.lanes[x]
	if l == nil {
		l = c.unused.Get().(*lane)
		l.shard, l.xid = s, x
		s.lanes[x] = l
	}
	l.queue = append(l.queue, call{event: e, from: from})
	start := !l.running
	l.running = true
	s.markActive(l)
	entered := start && c.enter()
	if entered {
		l.pick()
	}
	s.mu.Unlock()
	switch {
	case !start:
	case !entered:
		s.abandon(x)
	case l.decide():
		l.serve()
	}
}

// pick moves what waits into the run. The lock is held.
func (l *lane) pick() {
	r := &l.run
	clear(r.calls)
	r.calls, l.queue = l.queue, r.calls[:0]
	// They may have come after this service's last Batch: this process may have stalled in between, and another node
	// acted.
	r.remembered = r.state != nil
}

// take moves what waits into the run; false means that nothing does, and that
// the lane is not served any more.
func (l *lane) take() bool {
	r, s := &l.run, l.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	l.pick()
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
	r.remembered = r.state != nil
	s.markIdle(l)
	return false
}

// whenStopped returns a channel that is closed when the transaction's lane stops running, or nil if it does not run.
func (s *laneShard) whenStopped(x string) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.lanes[x]
	if l == nil || !l.running {
		return nil
	}
	if l.stopped == nil {
		l.stopped = make(chan struct{})
	}
	return l.stopped
}

// markIdle handles a lane that has stopped running. It is dropped, unless callers wait in it, its begin is not yet
// durable, or it caches the state of a live transaction. The lock is held.
func (s *laneShard) markIdle(l *lane) {
	switch {
	case l.running || l.idle || len(l.waiters) > 0 || l.begun.Load() != nil:
	case l.run.state == nil:
		s.drop(l)
	default:
		l.idle = true
		if s.idle++; s.idle > maxIdleLanes {
			s.drop(s.anyIdle())
		}
	}
}

// markActive is for a lane that has something to do again. The lock is held.
func (s *laneShard) markActive(l *lane) {
	if l.idle {
		l.idle = false
		s.idle--
	}
}

// drop forgets a lane. The lock is held.
func (s *laneShard) drop(l *lane) {
	s.markActive(l)
	delete(s.lanes, l.xid)
	l.recycle()
}

// anyIdle returns some idle lane: the map chooses. The lock is held.
func (s *laneShard) anyIdle() *lane {
	for _, l := range s.lanes {
		if l.idle {
			return l
		}
	}
	panic("coordinator: the count of idle transaction queues is higher than their number")
}

// keptCalls bounds what a lane keeps for its next transaction.
const keptCalls = 64

// recycle returns an unreferenced lane to the pool.
func (l *lane) recycle() {
	if cap(l.run.calls)+cap(l.queue) > keptCalls {
		return
	}
	r := &l.run
	r.stepper.Reset()
	r.state, r.expected, r.folded = nil, nil, folded{effects: r.folded.effects[:0]}
	l.shard, l.xid, l.waiters = nil, "", nil
	l.c.unused.Put(l)
}

// abandon answers everybody in a lane that nothing serves after Close. Other
// lanes may still be served: Close waits for them.
func (s *laneShard) abandon(x string) {
	s.mu.Lock()
	l := s.lanes[x]
	delete(s.lanes, x)
	s.mu.Unlock()
	if l == nil {
		return
	}
	fail(l.queue, errStopped)
	for _, w := range l.waiters {
		w.from.onReply(txn.Reply{}, errDecided)
	}
}

// abandonAll is abandon for every lane.
func (s *laneShard) abandonAll() {
	s.mu.Lock()
	left := slices.Collect(maps.Keys(s.lanes))
	s.mu.Unlock()
	for _, x := range left {
		s.abandon(x)
	}
}

// await keeps a caller until phase two settles.
func (l *lane) await(one call) {
	until, decided := l.c.nowMillis()+l.c.cfg.CallerTimeout.Milliseconds(), txn.Status(l.run.folded.next)
	l.shard.mu.Lock()
	defer l.shard.mu.Unlock()
	l.waiters = append(l.waiters, waiter{one.from, until, decided})
}

// settle answers the callers who wait for phase two.
func (l *lane) settle(status protocol.GlobalStatus) {
	l.shard.mu.Lock()
	waiters := l.waiters
	l.waiters = nil
	l.shard.mu.Unlock()
	for _, w := range waiters {
		w.from.onReply(txn.Reply{Status: status}, nil)
	}
}

// businessKey returns the key of the transaction whose effects are being carried out.
func (l *lane) businessKey() string { return l.run.folded.next.Global.BusinessKey() }

func (l *lane) ended(e txn.Ended) {
	c, x := l.c, l.xid
	c.stats.ended(e.Status)
	if e.Evidence == "" && !hasFailed(e.Status) {
		c.parked.remove(x)
	} else {
		c.parked.add(x, l.businessKey(), e.Evidence)
		c.parked.markLogged(c.cfg.Clock())
		c.cfg.Logger.Error("global transaction waits for an operator",
			"xid", x, "status", e.Status.String(), "reason", redact.Text(txn.Reason(e.Evidence)), "see", advice.Show(x),
			"business_key", l.businessKey())
	}
	l.settle(e.Status) // last: whoever is told that it has failed asks for what waits for an operator
}

// busy reports whether a request is under way.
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
