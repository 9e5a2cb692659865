package lead

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// Term is the store of a cluster while this node leads it.
type Term interface {
	storage.Store
	// Check answers nil if no other node can lead yet.
	Check() error
	// Ended is closed when the leadership is over.
	Ended() <-chan struct{}
}

// Election reports who leads.
type Election interface {
	// Lead waits until this node leads, and returns the same as long as it does.
	Lead(ctx context.Context) (Term, error)
	// Leader returns the address of the node that leads, "" when none is known to, and
	// a channel that is closed when that changes.
	Leader() (address string, changed <-chan struct{})
}

// Config is what a Router works with. Fields without a default are required.
type Config struct {
	// Address is this node's, as Election names it.
	Address  string
	Election Election
	// Coordinator makes the coordinator of one leadership. What it sends out, it must
	// send through Fenced.
	Coordinator func(ctx context.Context, t Term) (*coordinator.Coordinator, error)
	// Forward has another node carry out a request; done is called once. Unsent tells
	// of an error that the request did not leave.
	Forward func(node string, from coordinator.Caller, m protocol.Message, head map[string]string,
		done func(protocol.Message, map[string]string, error))
	Unsent func(error) bool
	Logger *slog.Logger
	// Patience is how long a request waits for a leader (8 s), or an eighth of that when
	// there has been none for so long. Clients wait longer.
	Patience time.Duration
	// RetryEvery is how often what waits is tried again (20 ms).
	RetryEvery time.Duration
	// Farewell is how long a node that another one has followed as the leader has to
	// answer what it was sent before (500 ms).
	Farewell time.Duration
	// Parting is how long a node that drains waits for a moment without a request (1 s).
	Parting time.Duration
}

// Router is the coordinator of a node of a cluster, as its clients see it. It
// implements gateway.Coordinator.
type Router struct {
	cfg     Config
	local   atomic.Pointer[coordinator.Coordinator] // while this node leads
	stage   atomic.Int32                            // of stopping
	pending [parted + 1]atomic.Int64                // requests under way, by the stage at which they came

	leader leader // of Run
	// leaderless is since when no leader is known, unlinked since when the one that is
	// known cannot be sent anything; nil when it is otherwise.
	leaderless, unlinked atomic.Pointer[time.Time]

	mu      sync.Mutex
	waiting []*request
	// away are the requests that other nodes have, by the nodes' addresses.
	away   map[string]map[*request]struct{}
	closed bool
	// counted is the coordinator whose counts past, those of earlier leaderships, lacks.
	counted *coordinator.Coordinator
	past    coordinator.Stats
}

// Stages of stopping.
const (
	serving = iota
	parting // nothing waits for a leader any more
	parted  // nothing that comes is carried out
)

// leader is who leads, and since when.
type leader struct {
	address string
	since   time.Time
}

// New prepares a Router; Run sets it going.
func New(cfg Config) *Router {
	if cfg.Patience == 0 {
		cfg.Patience = 8 * time.Second
	}
	if cfg.RetryEvery == 0 {
		cfg.RetryEvery = 20 * time.Millisecond
	}
	if cfg.Farewell == 0 {
		cfg.Farewell = 500 * time.Millisecond
	}
	if cfg.Parting == 0 {
		cfg.Parting = time.Second
	}
	return &Router{cfg: cfg, away: make(map[string]map[*request]struct{})}
}

// request is one of a client that is connected here.
type request struct {
	from  coordinator.Caller
	m     protocol.Message
	head  map[string]string
	reply coordinator.Replier
	until time.Time // it waits at most, since it first had to
	why   error     // it waits
	// doubtful: it may have been carried out.
	doubtful bool
	// attempts counts how often it was sent to another node. The Router's mu guards it.
	attempts int
	stage    int32 // of stopping, at which it came
}

// Handle carries out a request of a client that is connected here, wherever the
// leader is. It does not block; see coordinator.Coordinator.
func (r *Router) Handle(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool {
	if !coordinator.IsRequest(m) {
		return false
	}
	stage := r.stage.Load()
	if stage == parted && !isKeepAlive(m, head) {
		var head map[string]string
		if _, begins := m.(*protocol.GlobalBegin); begins && from.Qiao {
			head = ext.Failure{Leaving: true}.Head()
		}
		reply(coordinator.Elsewhere(m, "this node of the cluster is shutting down; ask another one"), head)
		return true
	}
	r.pending[stage].Add(1)
	ext.StripRequest(head)
	r.route(&request{from: from, m: m, head: head, reply: reply, stage: stage})
	return true
}

// isKeepAlive reports a request that a stopping node passes on to the end, without waiting for it: its client may have
// no other connection.
func isKeepAlive(m protocol.Message, head ext.Head) bool {
	_, query := m.(*protocol.GlobalLockQuery)
	return query && ext.OpOf(head) == ext.OpKeepAlive
}

// waitDeadline is until when a request waits that begins to wait now for a leader. Where there has
// been none for long, or none that can be reached, as at a node that is cut off, its
// client had better ask another.
func (r *Router) waitDeadline() time.Time {
	now := time.Now()
	until := now.Add(r.cfg.Patience)
	for _, since := range []*time.Time{r.leaderless.Load(), r.unlinked.Load()} {
		if since != nil && since.Add(r.cfg.Patience).Before(until) {
			until = since.Add(r.cfg.Patience)
		}
	}
	if soonest := now.Add(r.cfg.Patience / 8); until.Before(soonest) {
		until = soonest
	}
	return until
}

// route gives a request to who leads.
func (r *Router) route(q *request) {
	if c := r.local.Load(); c != nil {
		c.Handle(q.from, q.m, q.head, func(m protocol.Message, head map[string]string) { r.answered(q, m, head) })
		return
	}
	leader, _ := r.cfg.Election.Leader()
	if leader == "" || leader == r.cfg.Address {
		r.wait(q, errNoLeader)
		return
	}
	attempt := r.sendAway(q, leader)
	r.cfg.Forward(leader, q.from, q.m, q.head, func(m protocol.Message, head map[string]string, err error) {
		if !r.isBack(q, leader, attempt) {
			return // it was recalled
		}
		switch {
		case err == nil:
			r.unlinked.Store(nil)
			r.answered(q, m, head)
		case r.cfg.Unsent(err):
			now := time.Now()
			r.unlinked.CompareAndSwap(nil, &now)
			r.wait(q, err)
		default:
			r.lost(q, err)
		}
	})
}

var errNoLeader = errors.New("this node knows of no leader of the cluster")

// sendAway notes that another node has a request, and numbers the attempt.
func (r *Router) sendAway(q *request, node string) (attempt int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.away[node] == nil {
		r.away[node] = make(map[*request]struct{})
	}
	r.away[node][q] = struct{}{}
	q.attempts++
	return q.attempts
}

// isBack notes that a node has answered. It is false for an attempt that was recalled.
func (r *Router) isBack(q *request, node string, attempt int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, away := r.away[node][q]; !away || q.attempts != attempt {
		return false
	}
	delete(r.away[node], q)
	return true
}

var errSilent = errors.New("it no longer leads, and does not answer")

// abandonStale gives up the answers of nodes that lead no longer. One that lives says so itself; one that stalls, or
// whose machine is gone, would be waited for until its connection is given up, long after another leads.
func (r *Router) abandonStale() {
	now := time.Now()
	if address, _ := r.cfg.Election.Leader(); address != r.leader.address || r.leader.since.IsZero() {
		r.leader = leader{address, now}
		r.leaderless.Store(nil)
		r.unlinked.Store(nil)
		if address == "" {
			r.leaderless.Store(&now)
		}
	}
	if r.leader.address == "" || now.Sub(r.leader.since) < r.cfg.Farewell {
		return
	}
	var recalled []*request
	r.mu.Lock()
	for node, requests := range r.away {
		if node == r.leader.address {
			continue
		}
		for q := range requests {
			recalled = append(recalled, q)
		}
		delete(r.away, node)
	}
	r.mu.Unlock()
	for _, q := range recalled {
		r.lost(q, errSilent)
	}
}

// answered passes an answer on, unless it says that the leader is one no more and
// the request may be asked again.
func (r *Router) answered(q *request, m protocol.Message, head map[string]string) {
	again := ext.ParseFailure(head).Again
	q.doubtful = q.doubtful || again != "" && again != protocol.Unwritten
	if again == protocol.Unwritten || again != "" && coordinator.Repeatable(q.m, q.head) {
		refusal, _ := protocol.ResultOf(m)
		r.wait(q, errors.New(refusal.Message))
		return
	}
	r.finish(q, m, ext.StripAnswer(head, q.doubtful))
}

// lost is for a request that the leader may have carried out, and did not answer.
func (r *Router) lost(q *request, err error) {
	q.doubtful = true
	if coordinator.Repeatable(q.m, q.head) {
		r.wait(q, err)
		return
	}
	r.finish(q, coordinator.Failed(q.m, fmt.Sprintf("the leader of the cluster has not answered, and may have carried out the request: %v", err)), q.unknownOutcomeHead())
}

// wait keeps a request for the next attempt, or gives it up when its time is over.
func (r *Router) wait(q *request, why error) {
	q.why = why
	if q.until.IsZero() { // a leader may have had it for long, as a commit whose resource managers take their time
		q.until = r.waitDeadline()
	}
	r.mu.Lock()
	wait := !r.closed && r.stage.Load() == serving && time.Now().Before(q.until)
	if wait {
		r.waiting = append(r.waiting, q)
	}
	r.mu.Unlock()
	if !wait {
		r.giveUp(q)
	}
}

func (r *Router) giveUp(q *request) {
	why, answer := "nothing was done; ask again, or another node", coordinator.Elsewhere
	if q.doubtful {
		why, answer = "this may have been carried out, and the answer was lost; ask again", coordinator.Failed
	}
	r.finish(q, answer(q.m, fmt.Sprintf("%s: %v", why, q.why)), q.unknownOutcomeHead())
}

// unknownOutcomeHead is the head map that tells one of our clients that its request may have been
// carried out, if so.
func (q *request) unknownOutcomeHead() map[string]string {
	if !q.doubtful || !q.from.Qiao {
		return nil
	}
	return ext.Failure{Store: protocol.MaybeWritten}.Head()
}

func (r *Router) finish(q *request, m protocol.Message, head map[string]string) {
	q.reply(m, head)
	r.pending[q.stage].Add(-1)
}

// retry tries again what waits.
func (r *Router) retry() {
	r.mu.Lock()
	waiting := r.waiting
	r.waiting = nil
	r.mu.Unlock()
	now := time.Now()
	for _, q := range waiting {
		if now.Before(q.until) {
			r.route(q)
		} else {
			r.giveUp(q)
		}
	}
}

// Run leads when this node is elected, and tries what waits again, until ctx ends.
func (r *Router) Run(ctx context.Context) {
	var leading sync.WaitGroup
	defer leading.Wait()
	leading.Go(func() { r.lead(ctx) })
	tick := time.NewTicker(r.cfg.RetryEvery)
	defer tick.Stop()
	for {
		_, changed := r.cfg.Election.Leader()
		r.abandonStale()
		r.retry()
		select {
		case <-changed:
		case <-tick.C:
		case <-ctx.Done():
			r.mu.Lock()
			r.closed = true
			r.mu.Unlock()
			r.retry()
			return
		}
	}
}

// lead runs a coordinator for each leadership of this node, until ctx ends.
func (r *Router) lead(ctx context.Context) {
	for ctx.Err() == nil {
		t, err := r.cfg.Election.Lead(ctx)
		if err != nil {
			return // ctx has ended, or the store
		}
		c := r.take(ctx, t)
		if c == nil {
			continue
		}
		r.mu.Lock()
		r.counted = c
		r.mu.Unlock()
		r.local.Store(c)
		r.retry()
		select {
		case <-t.Ended():
		case <-ctx.Done():
		}
		r.local.Store(nil)
		c.Close()
		r.mu.Lock()
		r.past, r.counted = c.Stats().Over().Plus(r.past), nil
		r.mu.Unlock()
	}
}

// take makes the coordinator of a leadership. It is nil if that has ended before. What
// keeps it from beginning mostly passes with the change of leader; the log is told of what
// lasts, once.
func (r *Router) take(ctx context.Context, t Term) *coordinator.Coordinator {
	began, told := time.Now(), false
	for {
		c, err := r.cfg.Coordinator(ctx, t)
		if err == nil {
			return c
		}
		if !told && time.Since(began) >= logAfter {
			told = true
			r.cfg.Logger.Error("this node leads the cluster, but cannot start its coordinator; trying again", "error", err)
		}
		select {
		case <-t.Ended():
			return nil
		case <-ctx.Done():
			return nil
		case <-time.After(r.cfg.RetryEvery):
		}
	}
}

// logAfter is how long a change of leader may take before the log is told.
const logAfter = 2 * time.Second

// Here is what other nodes' requests are given to: they are not forwarded again.
// It implements cluster.Requests.
func (r *Router) Here() Here { return Here{r} }

// Here carries out requests at this node, or not at all.
type Here struct{ router *Router }

// Handle carries out a request if this node leads; see coordinator.Coordinator.
func (h Here) Handle(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool {
	if c := h.router.local.Load(); c != nil {
		action, _ := ext.ParseOperate(head)
		if about, asks := m.(*protocol.GlobalStatusRequest); asks && action.JSON != "" {
			operate(c, about.XID, action.JSON, reply)
			return true
		}
		if carries, is := m.(*protocol.BranchRegister); is && ext.ParseNote(head).State != "" {
			go swap(c, carries.ApplicationData, reply) // which ends by swapTimeout
			return true
		}
		return c.Handle(from, m, head, reply)
	}
	answer := coordinator.Failed(m, "this node does not lead the cluster")
	if answer == nil {
		return false
	}
	reply(answer, ext.Failure{Again: protocol.Unwritten}.Head())
	return true
}

// ResourceUp implements cluster.Requests.
func (h Here) ResourceUp(resourceID string) { h.router.ResourceUp(resourceID) }

// ResourceUp tells that a channel for the resource was registered.
func (r *Router) ResourceUp(resourceID string) {
	if c := r.local.Load(); c != nil {
		c.ResourceUp(resourceID)
	}
}

// ApplicationUp implements cluster.Requests.
func (h Here) ApplicationUp(applicationID string) { h.router.ApplicationUp(applicationID) }

// ApplicationUp tells that a client was registered that does not name its resources.
func (r *Router) ApplicationUp(applicationID string) {
	if c := r.local.Load(); c != nil {
		c.ApplicationUp(applicationID)
	}
}

// Stats counts what this node has decided, in all its leaderships.
func (r *Router) Stats() coordinator.Stats {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.counted != nil {
		return r.counted.Stats().Plus(r.past)
	}
	return r.past
}

// Drain returns when no request of a client is under way, or with ctx's error. Until then
// clients are served as ever: Java's do not ask another node. As they take any node for the
// transactions of all of them, there may always be a request: after a while Drain waits for
// those that have come until then, and when they are answered all that comes is refused.
func (r *Router) Drain(ctx context.Context) error {
	slow := time.NewTicker(r.cfg.Parting)
	defer slow.Stop()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		early := r.pending[serving].Load()
		switch {
		case early+r.pending[parting].Load() > 0:
			if early == 0 {
				r.stage.CompareAndSwap(parting, parted)
			}
		case r.stage.Swap(parted) == parted: // else one may have come meanwhile
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("requests still under way: %w", ctx.Err())
		case <-slow.C:
			r.stage.CompareAndSwap(serving, parting)
			r.answerDecided()
		case <-tick.C:
		}
	}
}

// answerDecided answers clients whose commit or rollback is decided and waits for a resource
// manager: the leader goes on with it.
func (r *Router) answerDecided() {
	leader, _ := r.cfg.Election.Leader()
	attempts := make(map[*request]int)
	r.mu.Lock()
	for q := range r.away[leader] {
		attempts[q] = q.attempts
	}
	r.mu.Unlock()
	for q, attempt := range attempts {
		var about protocol.Global
		switch m := q.m.(type) {
		case *protocol.GlobalCommit:
			about = m.Global
		case *protocol.GlobalRollback:
			about = m.Global
		default:
			continue
		}
		r.cfg.Forward(leader, q.from, &protocol.GlobalStatusRequest{Global: about}, nil, func(m protocol.Message, _ map[string]string, _ error) {
			now, _ := m.(*protocol.GlobalStatusResult)
			if now == nil {
				return
			}
			answer, head := coordinator.UnderWay(q.from.Qiao, q.m, now.Status)
			finish := func(_ protocol.Message, repeated map[string]string, _ error) {
				if answer != nil && r.isBack(q, leader, attempt) {
					maps.Copy(head, ext.ParseVerdict(repeated).Head())
					r.finish(q, answer, head)
				}
			}
			if head != nil && ext.ParseCommit(q.head).Receipt != nil {
				// Only the leader has the verdict. It answers a repeated commit at once.
				r.cfg.Forward(leader, q.from, q.m, q.head, finish)
			} else {
				finish(nil, nil, nil)
			}
		})
	}
}

// Fenced is a Dispatcher that sends phase-two requests only as long as no other node can lead: a leader that stalled
// must not act on what it decided before.
func Fenced(orders coordinator.Dispatcher, t Term) coordinator.Dispatcher { return fenced{orders, t} }

type fenced struct {
	orders coordinator.Dispatcher
	term   Term
}

// Serves implements coordinator.Reacher.
func (f fenced) Serves(resourceID, clientID string, reach txn.Reach) bool {
	connected, knows := f.orders.(coordinator.Reacher)
	return !knows || connected.Serves(resourceID, clientID, reach)
}

func (f fenced) Send(resourceID, clientID string, reach txn.Reach, order protocol.Message, timeout time.Duration, done func(protocol.Message, error)) {
	if err := f.term.Check(); err != nil {
		done(nil, err)
		return
	}
	f.orders.Send(resourceID, clientID, reach, order, timeout, done)
}
