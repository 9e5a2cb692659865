package client

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/tracing"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
)

// maxQueuedTasks is how many phase-two requests may wait for each resource. More are dropped: the coordinator retries
// unanswered ones.
const maxQueuedTasks = 4096

// dispatcher runs phase-two requests, a few at a time for each resource, so that a slow resource delays no other, nor
// the reader of a connection.
type dispatcher struct {
	resources *rm.Manager
	log       *slog.Logger
	workers   int
	timeout   time.Duration
	traces    *tracing.Branches
	// withdraw tells the coordinator at the other end of a connection that a resource is not here any more.
	withdraw func(conn *rpc.Conn, resource string)

	mu      sync.Mutex
	queues  map[string]*taskQueue
	closing bool
	running sync.WaitGroup
}

// taskQueue holds the tasks of one resource.
type taskQueue struct {
	workers int
	waiting []*task
	// accepted has the queued and running tasks that concern a branch.
	accepted map[taskKey]*task
	// full: tasks have been dropped since half of the queue was last free.
	full bool
}

// task is a phase-two request and the connection to respond on. The coordinator retries a slow request; the retry
// replaces the original in its task, so that only one worker handles a branch.
type task struct {
	key     taskKey
	conn    *rpc.Conn
	request rpc.Request
}

type taskKey struct {
	kind   protocol.TypeCode
	xid    string
	branch int64
}

func newDispatcher(resources *rm.Manager, traces *tracing.Branches, cfg Config) *dispatcher {
	return &dispatcher{
		resources: resources, log: cfg.Logger,
		workers: cfg.OrderConcurrency, timeout: cfg.OrderTimeout,
		queues: make(map[string]*taskQueue), traces: traces,
	}
}

// submit queues a request, to run until ctx ends. It never blocks.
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
		l = &taskQueue{accepted: make(map[taskKey]*task)}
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
	o := &task{key, conn, r}
	switch {
	case l.workers < d.workers:
		l.workers++
		d.running.Go(func() { d.work(ctx, resource, l, o) })
	case len(l.waiting) < maxQueuedTasks:
		l.waiting = append(l.waiting, o)
	default:
		if !l.full {
			d.log.Warn("too many phase-two orders for a resource; some are dropped and will be repeated", "resource", protocol.HideCredentials(resource))
		}
		l.full = true
		return
	}
	if key != (taskKey{}) {
		l.accepted[key] = o
	}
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

// work runs a task, then those that are queued.
func (d *dispatcher) work(ctx context.Context, resource string, l *taskQueue, o *task) {
	for ok := true; ok; o, ok = d.next(resource, l) {
		d.run(ctx, l, o)
	}
}

// next dequeues a task, or retires the worker.
func (d *dispatcher) next(resource string, l *taskQueue) (*task, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(l.waiting) > 0 {
		o := l.waiting[0]
		l.waiting = l.waiting[1:]
		l.full = l.full && len(l.waiting) > maxQueuedTasks/2
		if o.conn.Err() == nil {
			return o, true
		}
		// The coordinator sends it again, unless an operator has stopped the retries and does the work by hand.
		delete(l.accepted, o.key)
	}
	l.workers--
	if l.workers == 0 {
		delete(d.queues, resource)
	}
	return nil, false
}

// run executes a task and responds on the connection that delivered it last. If that is gone, the coordinator retries
// over another.
func (d *dispatcher) run(ctx context.Context, l *taskQueue, o *task) {
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	d.mu.Lock()
	message := o.request.Message
	d.mu.Unlock()
	answer := d.execute(ctx, message, o.key)
	d.mu.Lock()
	delete(l.accepted, o.key)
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
