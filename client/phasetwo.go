package client

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/internal/tracing"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
)

// dispatcher runs phase-two requests, a few at a time for each resource, so that a slow resource delays no other, nor
// the reader of a connection.
type dispatcher struct {
	resources *rm.Manager
	log       *slog.Logger
	limits    limits
	timeout   time.Duration
	traces    *tracing.Branches
	// withdraw tells the coordinator at the other end of a connection that a resource is not here any more.
	withdraw func(conn *rpc.Conn, resource string)

	mu      sync.Mutex
	queues  map[string]*taskQueue
	slow    slowBranches
	closing bool
	running sync.WaitGroup
}

func newDispatcher(resources *rm.Manager, traces *tracing.Branches, cfg Config) *dispatcher {
	return &dispatcher{
		resources: resources, log: cfg.Logger,
		limits: limitsOf(cfg.OrderConcurrency), timeout: cfg.OrderTimeout,
		queues: make(map[string]*taskQueue), slow: make(slowBranches), traces: traces,
	}
}

// submit queues a request, to run until ctx ends, which is the same for all requests. It never blocks.
func (d *dispatcher) submit(ctx context.Context, conn *rpc.Conn, r rpc.Request) {
	resource, key, ok := subjectOf(r.Message)
	if !ok {
		d.log.Warn("the coordinator sent a message that is not an order", "address", conn.RemoteAddr(), "type", int(r.Message.TypeCode()))
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if q, ok := ext.ParseInquiry(r.Message); ok {
		if d.closing || d.hasTask(q) {
			_ = conn.Reply(r, ext.Report{Busy: true}.Answer(r.Message), nil) // no answer is no confirmation either
			return
		}
		key = taskKey{} // it concerns no branch
	}
	l := d.queues[resource]
	if l == nil {
		l = &taskQueue{resource: resource, limits: d.limits, accepted: make(map[taskKey]*task)}
	}
	if earlier := l.accepted[key]; earlier != nil {
		earlier.conn, earlier.request = conn, r
		return
	}
	if d.closing {
		d.refuse(conn, r, resource)
		return
	}
	d.queues[resource] = l
	if !l.add(&task{key: key, conn: conn, request: r, slowRetry: d.slow[key]}) {
		if !l.full {
			d.log.Warn("too many phase-two orders for a resource; some are dropped and will be repeated", "resource", protocol.HideCredentials(resource))
		}
		l.full = true
	}
	d.schedule(ctx, l)
}

// hasTask reports whether a request that the inquiry is about is queued or running. The caller holds mu.
func (d *dispatcher) hasTask(q ext.Inquiry) bool {
	if l := d.queues[q.Resource]; l != nil {
		for key := range l.accepted {
			if key.xid == q.XID {
				return true
			}
		}
	}
	return false
}

// refuse makes the coordinator send a request to another process now, and not only when this one has drained.
func (d *dispatcher) refuse(conn *rpc.Conn, r rpc.Request, resource string) {
	o, _ := branchOf(r.Message)
	outcome := protocol.BranchOutcome{TxResult: protocol.Failure(protocol.ExceptionUnknown, "this process is shutting down"), XID: o.XID, BranchID: o.BranchID}
	var answer protocol.Message
	switch r.Message.(type) {
	case *protocol.BranchCommit:
		outcome.Status = protocol.BranchPhaseTwoCommitFailedRetryable
		answer = &protocol.BranchCommitResult{BranchOutcome: outcome}
	case *protocol.BranchRollback:
		outcome.Status = protocol.BranchPhaseTwoRollbackFailedRetryable
		answer = &protocol.BranchRollbackResult{BranchOutcome: outcome}
	default:
		return
	}
	d.withdraw(conn, resource)
	_ = conn.Reply(r, answer, nil) // without an answer the order is given again
}

// subjectOf returns the resource that a request is for; key is zero for one that is not about a branch.
func subjectOf(m protocol.Message) (resource string, key taskKey, ok bool) {
	if o, ok := branchOf(m); ok {
		return o.ResourceID, taskKey{m.TypeCode(), o.XID, o.BranchID}, true
	}
	if o, ok := m.(*protocol.UndoLogDelete); ok {
		return o.ResourceID, taskKey{}, true
	}
	return "", taskKey{}, false
}

// branchOf returns the branch that a request names.
func branchOf(m protocol.Message) (o protocol.BranchOrder, ok bool) {
	switch m := m.(type) {
	case *protocol.BranchCommit:
		return m.BranchOrder, true
	case *protocol.BranchRollback:
		return m.BranchOrder, true
	}
	return o, false
}

// schedule starts the tasks that may run, and drops a queue that is idle. The caller holds mu.
func (d *dispatcher) schedule(ctx context.Context, l *taskQueue) {
	for o := l.start(); o != nil; o = l.start() {
		if o.conn.Err() != nil {
			// The coordinator sends it again, unless an operator has stopped the retries and does the work by hand.
			l.finish(o)
			continue
		}
		d.running.Add(1)
		go d.run(ctx, l, o, o.request.Message)
	}
	if l.idle() {
		delete(d.queues, l.resource)
	}
}

// makeRoom lets another task start beside one that has become slow.
func (d *dispatcher) makeRoom(ctx context.Context, l *taskQueue, o *task) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if o.prompt { // else it has just ended
		l.demote(o)
		d.schedule(ctx, l)
	}
}

// park lets another task start in place of one that only waits.
func (d *dispatcher) park(ctx context.Context, l *taskQueue, o *task) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !o.parked { // else it may have ended
		l.park(o)
		d.schedule(ctx, l)
	}
}

// run executes a task and responds on the connection that delivered it last. If that is gone, the coordinator retries
// over another.
func (d *dispatcher) run(ctx context.Context, l *taskQueue, o *task, message protocol.Message) {
	defer d.running.Done()
	call, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	call = phasetwo.WithPark(call, func() { d.park(ctx, l, o) })
	timer := time.AfterFunc(slowAfter, func() { d.makeRoom(ctx, l, o) })
	answer := d.execute(call, message, o.key)
	slow := !timer.Stop()
	d.mu.Lock()
	d.slow.set(o.key, slow && o.key != (taskKey{}) && refusalIn(rpc.Response{Message: answer}) != nil)
	l.finish(o)
	d.schedule(ctx, l)
	conn, request := o.conn, o.request
	d.mu.Unlock()
	if answer == nil || request.OneWay {
		return
	}
	if branch, ok := branchOf(message); ok && o.key != (taskKey{}) { // before the answer, so that another process gets the order next time
		d.resources.Left(branch, func() { d.withdraw(conn, branch.ResourceID) })
	}
	if err := conn.Reply(request, answer, nil); err != nil {
		d.log.Warn("answer to a phase-two order not sent; the coordinator will ask again",
			"address", conn.RemoteAddr(), "error", err)
	}
}

// execute handles a request, in the trace that its branch belongs to.
func (d *dispatcher) execute(ctx context.Context, message protocol.Message, branch taskKey) protocol.Message {
	name := map[protocol.TypeCode]string{protocol.TypeBranchCommit: "qiao branch commit", protocol.TypeBranchRollback: "qiao branch rollback"}[branch.kind]
	if name == "" {
		return d.resources.Handle(ctx, message)
	}
	resource, _, _ := subjectOf(message)
	ctx, span := d.traces.Order(ctx, name, branch.xid, branch.branch, protocol.HideCredentials(resource))
	answer := d.resources.Handle(ctx, message)
	tracing.End(span, refusalIn(rpc.Response{Message: answer}))
	return answer
}

// drain stops accepting requests and waits for the running and queued ones, until ctx ends.
func (d *dispatcher) drain(ctx context.Context) error {
	d.mu.Lock()
	d.closing = true
	d.mu.Unlock()
	done := make(chan struct{})
	go func() { // ends with the last order
		d.running.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ended(ctx)
	}
}
