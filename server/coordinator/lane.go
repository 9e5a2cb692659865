package coordinator

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// laneShards spreads the lanes over this many locks.
const laneShards = 64

// maxResting caps the lanes of a shard that only remember a state.
const maxResting = 64

type laneShard struct {
	mu    sync.Mutex
	lanes map[string]*lane
	// resting counts the lanes that rest.
	resting int
}

// lane is the queue of one transaction. It exists while the transaction has
// events waiting or callers who wait for phase two; one run serves it at a time,
// so within a node a transaction's decisions never race. After that it may rest,
// and remember the state for the next event.
type lane struct {
	c       *Coordinator
	shard   *laneShard
	xid     string
	queue   []call
	running bool
	resting bool
	waiters []waiter
	// begun is what the transaction began as, while nobody waits for its begin and that is not durable. Until then
	// the lane stays.
	begun atomic.Pointer[storage.State]

	run run
}

// call is one event with its sender.
type call struct {
	event txn.Event
	from  sender
}

// sender is told the reply to its event, or the error that kept that from being decided.
type sender interface {
	told(txn.Reply, error)
}

// teller is a function as a sender.
type teller func(txn.Reply, error)

func (f teller) told(r txn.Reply, err error) { f(r, err) }

// waiter is a caller who waits for the first round of phase two.
type waiter struct {
	from  sender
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

// submit is ask for a sender that is a function.
func (c *Coordinator) submit(x string, e txn.Event, done func(txn.Reply, error)) {
	c.ask(x, e, teller(done))
}

// ask queues an event for the transaction, and has the lane served here and now as
// far as nothing has to be waited for.
func (c *Coordinator) ask(x string, e txn.Event, from sender) {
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
	s.wake(l)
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
	// They may have come after this service's last Batch: this process may have
	// stood still in between, and another node acted.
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
	if r.state != nil && (!r.state.Exists() || r.state.Finished()) {
		r.state = nil
	}
	r.remembered = r.state != nil
	s.rest(l)
	return false
}

// rest is for a lane that nothing runs: it goes, unless callers wait in it, its begin is under way or it
// knows the state of a transaction that goes on. The lock is held.
func (s *laneShard) rest(l *lane) {
	switch {
	case l.running || l.resting || len(l.waiters) > 0 || l.begun.Load() != nil:
	case l.run.state == nil:
		s.drop(l)
	default:
		l.resting = true
		if s.resting++; s.resting > maxResting {
			s.drop(s.anyResting())
		}
	}
}

// wake is for a lane that has something to do again. The lock is held.
func (s *laneShard) wake(l *lane) {
	if l.resting {
		l.resting = false
		s.resting--
	}
}

// drop forgets a lane. The lock is held.
func (s *laneShard) drop(l *lane) {
	s.wake(l)
	delete(s.lanes, l.xid)
	l.retire()
}

// anyResting returns some lane that rests: the map chooses. The lock is held.
func (s *laneShard) anyResting() *lane {
	for _, l := range s.lanes {
		if l.resting {
			return l
		}
	}
	panic("coordinator: the count of idle transaction queues is higher than their number")
}

// keptCalls bounds what a lane keeps for its next transaction.
const keptCalls = 64

// retire keeps a lane that nobody knows any more for another transaction.
func (l *lane) retire() {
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
		w.from.told(txn.Reply{}, errDecided)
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
		w.from.told(txn.Reply{Status: status}, nil)
	}
}

func (l *lane) ended(e txn.Ended) {
	c, x := l.c, l.xid
	c.stats.ended(e.Status)
	if e.Evidence == "" && !hasFailed(e.Status) {
		c.parked.remove(x)
	} else {
		c.parked.add(x, e.Evidence)
		c.parked.told(c.cfg.Clock())
		c.cfg.Logger.Error("global transaction waits for an operator",
			"xid", x, "status", e.Status.String(), "reason", txn.Reason(e.Evidence), "see", "qiao tx show "+x)
	}
	l.settle(e.Status) // last: whoever is told that it has failed asks for what waits for an operator
}

// busy tells whether a request is under way.
func (c *Coordinator) busy() bool {
	if c.locks.some.Load() > 0 {
		return true
	}
	for i := range c.lanes {
		s := &c.lanes[i]
		s.mu.Lock()
		n := len(s.lanes) - s.resting
		s.mu.Unlock()
		if n > 0 {
			return true
		}
	}
	return false
}
