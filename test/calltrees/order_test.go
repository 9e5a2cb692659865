package calltrees

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sony/gobreaker/v2"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

const (
	// shortTimeout is the timeout that an injected delay exceeds. The test's check is valid at whichever point the
	// timeout fires.
	shortTimeout = 50 * time.Millisecond
	longTimeout  = 2 * time.Minute
	// abandonedFor is how long a commit that waits for an abandoned call has to wait.
	abandonedFor = 2 * time.Second
)

var (
	errInjected = errors.New("an injected failure")
	errGivenUp  = errors.New("the breaker has given up")
)

// order holds the application's state for one tree: its transactions, and the runs of its nodes.
type order struct {
	app   *application
	nodes []*node
	xids  []string

	mu   sync.Mutex
	runs map[string]*run
	// stored holds the reply of each idempotent node that has already replied.
	stored map[*node]string
	// attemptOver is closed by endAttempt when the abandoned calls of the current attempt may continue.
	attemptOver <-chan struct{}
	endAttempt  func()
}

// run is one execution of a node. Its id is its reply, and the key of its row.
type run struct {
	id        string
	node      *node
	completed atomic.Bool
	// saw holds the replies that this run has treated as successful. It is guarded by order.mu.
	saw []string
}

// place runs the tree as a transaction, and returns the run of its last attempt.
func (o *order) place(ctx context.Context) (last *run, err error) {
	root := o.nodes[0]
	if root.inJava() {
		return o.placeInJava(ctx)
	}
	hook := tm.Hook{
		AfterBegin:      func(_ context.Context, tx tm.Info) { o.beginAttempt(tx.XID) },
		BeforeCommit:    func(context.Context, tm.Info) { time.AfterFunc(abandonedFor, o.endAttempt) },
		AfterCompletion: func(context.Context, tm.Info, error) { o.endAttempt() },
	}
	opts := tm.Options{Name: "order", BusinessKey: root.id, Timeout: longTimeout, Retries: 2, Hooks: []tm.Hook{hook}}
	err = o.app.client.TM().Run(ctx, opts, func(ctx context.Context) error {
		last = o.begin(root)
		return o.execute(ctx, last)
	})
	return last, err
}

func (o *order) beginAttempt(x string) {
	over := make(chan struct{})
	o.mu.Lock()
	defer o.mu.Unlock()
	o.attemptOver = over
	o.endAttempt = sync.OnceFunc(func() { close(over) })
	o.xids = append(o.xids, x)
}

func (o *order) begin(n *node) *run {
	o.mu.Lock()
	defer o.mu.Unlock()
	r := &run{id: fmt.Sprint(n.id, "#", len(o.runs)), node: n}
	o.runs[r.id] = r
	return r
}

// handle is the request handler of node n. A streamed reply is sent before the work, and any other reply after the
// work.
func (o *order) handle(ctx context.Context, n *node, reply func(string) error) error {
	o.mu.Lock()
	stored := o.stored[n]
	o.mu.Unlock()
	if stored != "" {
		return reply(stored)
	}
	r := o.begin(n)
	if n.fires(panics) {
		_ = reply(r.id)
		panic(errInjected)
	}
	if n.route.streams {
		return errors.Join(reply(r.id), o.execute(ctx, r))
	}
	if err := o.execute(ctx, r); err != nil {
		return err
	}
	if n.style == idempotent {
		o.mu.Lock()
		o.stored[n] = r.id
		o.mu.Unlock()
	}
	return reply(r.id)
}

func (o *order) execute(ctx context.Context, r *run) error {
	// If a call has lost the XID, tm.Go would run the work before it returns.
	if r.node.style == inline || r.node.style == idempotent || xid.FromContext(ctx) == "" {
		return o.work(ctx, r)
	}
	returned := make(chan struct{})
	defer close(returned)
	if r.node.style == inCancelledTask {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, longTimeout)
		defer cancel()
	}
	return tm.Go(ctx, func(ctx context.Context) error {
		<-returned
		return o.work(ctx, r)
	})
}

func (o *order) work(ctx context.Context, r *run) error {
	n := r.node
	if n.fires(failsEarly) {
		return errInjected
	}
	if n.stalled != nil {
		o.stall(n)
	}
	if n.reads {
		if err := o.app.system.readCached(ctx); err != nil {
			return err
		}
	}
	if n.writes {
		if err := o.write(ctx, r); err != nil {
			return err
		}
	}
	for _, child := range n.calls {
		if err := o.callOrFallBack(ctx, r, child); err != nil {
			return err
		}
	}
	if n.fires(failsLate) {
		return errInjected
	}
	if n.route.fromJava && (n.fires(callerTimesOut) || n.fires(retried)) {
		<-n.returned
	} else if n.fires(callerTimesOut) || n.fires(serverTimesOut) {
		time.Sleep(2 * shortTimeout) // not every framework notifies a handler of its timeout
	}
	r.completed.Store(true)
	return nil
}

func (o *order) write(ctx context.Context, r *run) (err error) {
	const insert = "INSERT INTO work (run, tree) VALUES "
	if r.node.inJava() {
		_, err = puppetOf(ctx).do(command{Op: "EXECUTE", Text: fmt.Sprintf(insert+"('%s', '%s')", r.id, o.nodes[0].id)})
	} else {
		_, err = o.app.db.ExecContext(ctx, insert+"(?, ?)", r.id, o.nodes[0].id)
	}
	return err
}

// stall blocks a handler until the current attempt is over, which is after its caller has returned.
func (o *order) stall(n *node) {
	o.mu.Lock()
	over := o.attemptOver
	o.mu.Unlock()
	select {
	case n.stalled <- struct{}{}:
	default: // the request was repeated
	}
	<-over
}

// stalling returns a copy of n for one call, so that no other call of n can be mistaken for the stalling call.
func (o *order) stalling(n *node) *node {
	twin := &node{id: n.id + "-stalled", route: n.route, style: n.style, writes: n.writes, calls: n.calls, stalled: make(chan struct{}, 1)}
	o.app.system.nodes.Store(twin.id, placed{twin, o})
	return twin
}

func (o *order) callOrFallBack(ctx context.Context, from *run, n *node) error {
	reply, err := o.app.breaker.Execute(func() (string, error) { return o.call(ctx, n) })
	if err != nil && n.fallback != nil {
		reply, err = o.call(ctx, n.fallback)
	}
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	from.saw = append(from.saw, reply)
	return nil
}

// newBreaker returns a circuit breaker that never opens, because all trees share it.
func newBreaker() *gobreaker.CircuitBreaker[string] {
	return gobreaker.NewCircuitBreaker[string](gobreaker.Settings{ReadyToTrip: func(gobreaker.Counts) bool { return false }})
}

// call calls node n on a separate goroutine, as circuit breakers with a timeout do.
func (o *order) call(ctx context.Context, n *node) (string, error) {
	if n.fires(abandoned) {
		n = o.stalling(n)
	}
	if n.expects(callerTimesOut) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, shortTimeout)
		defer cancel()
	}
	var reply string
	done := make(chan error, 1)
	go func() {
		var err error
		reply, err = n.route.call(ctx, n)
		done <- err
	}()
	select {
	case err := <-done:
		return reply, err
	case <-n.stalled:
		return "", errGivenUp
	}
}

// seen returns the rows whose insertion the application has seen succeed, starting from a run.
func (o *order) seen(r *run) (rows []string, err error) {
	if !r.completed.Load() {
		return nil, fmt.Errorf("the reply of %s was taken for a success, but it has not completed its work", r.id)
	}
	if r.node.writes {
		rows = append(rows, r.id)
	}
	for _, id := range r.saw {
		if o.runs[id] == nil {
			return nil, fmt.Errorf("%s has taken %q for a success, which is no handler's reply", r.id, id)
		}
		below, err := o.seen(o.runs[id])
		if err != nil {
			return nil, err
		}
		rows = append(rows, below...)
	}
	slices.Sort(rows)
	return rows, nil
}
