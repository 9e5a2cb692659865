package client

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/internal/tracing"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
)

// dispatcher runs phase-two requests, which are the coordinator's requests to commit
// or roll back a branch. (Identifiers and log messages call them "orders".) It also
// runs the coordinator's requests to clean undo_log, and its inquiries. An
// inquiry asks what a resource is doing for a stuck transaction, before an operator
// gets advice.
//
// Each resource has its own taskQueue with a concurrency limit. So a slow resource delays neither other resources nor
// the goroutine that reads the connection.
type dispatcher struct {
	resources *rm.Manager
	log       *slog.Logger
	limits    limits
	timeout   time.Duration
	traces    *tracing.Branches
	// withdraw notifies the node at the other end of conn that this process no longer serves the resource.
	withdraw func(conn *rpc.Conn, resource string)
	late     lateBranches

	mu sync.Mutex
	// queues maps resource ids to their queues. An idle queue is removed.
	queues       map[string]*taskQueue
	slowBranches slowBranches
	closing      bool
	running      sync.WaitGroup
}

func newDispatcher(resources *rm.Manager, traces *tracing.Branches, cfg Config) *dispatcher {
	return &dispatcher{
		resources: resources, log: cfg.Logger,
		limits: limitsOf(cfg.OrderConcurrency), timeout: cfg.OrderTimeout,
		queues: make(map[string]*taskQueue), slowBranches: make(slowBranches), traces: traces,
	}
}

// submit queues a request from the coordinator, and never blocks. A repeated request is merged with its queued or
// running original. ctx must be the same for all requests, and cancels them when it ends.
func (d *dispatcher) submit(ctx context.Context, conn *rpc.Conn, r rpc.Request) {
	resource, key, ok := resourceAndKeyOf(r.Message)
	if !ok {
		d.log.Warn("the coordinator sent a message that is not an order", "address", conn.RemoteAddr(), "type", int(r.Message.TypeCode()))
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if inquiry, ok := ext.ParseInquiry(r.Message); ok {
		if d.closing || d.hasTask(inquiry) {
			// Report that this process is busy. If the reply is lost, the
			// coordinator does not conclude that the process is idle either.
			_ = conn.Reply(r, ext.Report{Busy: true}.Answer(r.Message), nil)
			return
		}
		key = taskKey{} // An inquiry is not about a single branch.
	}

	queue := d.queues[resource]
	if queue == nil {
		queue = &taskQueue{resource: resource, limits: d.limits, accepted: make(map[taskKey]*task)}
	}
	if earlier := queue.accepted[key]; earlier != nil {
		earlier.addDelivery(conn, r)
		return
	}
	if d.closing {
		d.refuse(conn, r, resource)
		return
	}

	d.queues[resource] = queue
	queued := queue.add(&task{key: key, deliveries: []delivery{{conn, r}}, slowRetry: d.slowBranches[key]})
	if !queued {
		if !queue.full {
			d.log.Warn("too many phase-two orders for a resource; some are dropped and will be repeated", "resource", protocol.HideCredentials(resource))
		}
		queue.full = true
	}
	d.schedule(ctx, queue)
}

// hasTask reports whether a commit or rollback for the inquiry's transaction and resource is queued or running. The
// caller holds mu.
func (d *dispatcher) hasTask(inquiry ext.Inquiry) bool {
	if queue := d.queues[inquiry.Resource]; queue != nil {
		for key := range queue.accepted {
			if key.xid == inquiry.XID {
				return true
			}
		}
	}
	return false
}

// refuse rejects a phase-two request during shutdown with a retryable failure, and withdraws the resource. The
// coordinator can then send the request to another process immediately, instead of waiting until this process has
// disconnected.
func (d *dispatcher) refuse(conn *rpc.Conn, r rpc.Request, resource string) {
	branch, _ := branchOf(r.Message)
	outcome := protocol.BranchOutcome{TxResult: protocol.Failure(protocol.ExceptionUnknown, "this process is shutting down"), XID: branch.XID, BranchID: branch.BranchID}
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
	_ = conn.Reply(r, answer, nil) // Without a response, the coordinator repeats the request.
}

// resourceAndKeyOf returns the resource and the task key of a request from the coordinator. key is zero if the request is not
// about a branch. ok is false if the dispatcher does not handle m's type.
func resourceAndKeyOf(m protocol.Message) (resource string, key taskKey, ok bool) {
	if o, ok := branchOf(m); ok {
		return o.ResourceID, taskKey{m.TypeCode(), o.XID, o.BranchID}, true
	}
	if o, ok := m.(*protocol.UndoLogDelete); ok {
		return o.ResourceID, taskKey{}, true
	}
	return "", taskKey{}, false
}

// branchOf returns the branch of a commit or rollback request. ok is false for other messages.
func branchOf(m protocol.Message) (o protocol.BranchOrder, ok bool) {
	switch m := m.(type) {
	case *protocol.BranchCommit:
		return m.BranchOrder, true
	case *protocol.BranchRollback:
		return m.BranchOrder, true
	}
	return o, false
}

// schedule starts as many queued tasks as the limits allow, and removes the queue if it is idle. The caller holds mu.
func (d *dispatcher) schedule(ctx context.Context, queue *taskQueue) {
	for t := queue.start(); t != nil; t = queue.start() {
		if !slices.ContainsFunc(t.deliveries, func(d delivery) bool { return d.conn.Err() == nil }) {
			// Drop a request whose connections are closed. The coordinator sends it again, unless an operator has stopped
			// the retries to do the work by hand.
			queue.finish(t)
			continue
		}
		d.running.Add(1)
		go d.run(ctx, queue, t, t.deliveries[len(t.deliveries)-1].request.Message)
	}
	if queue.idle() {
		delete(d.queues, queue.resource)
	}
}

// markSlow is called when a task has run for slowAfter. It stops counting the task
// towards limits.fast, the limit on tasks that have started recently, so that
// another task can start.
func (d *dispatcher) markSlow(ctx context.Context, queue *taskQueue, t *task) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if t.countsAsFast { // This is false if the task has just ended or was parked.
		queue.demote(t)
		d.schedule(ctx, queue)
	}
}

// park stops counting a task towards any limit, so that another task can start. A resource triggers it when the task
// has nothing left to do but wait.
func (d *dispatcher) park(ctx context.Context, queue *taskQueue, t *task) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !t.parked { // A task that has ended also counts as parked.
		queue.park(t)
		d.schedule(ctx, queue)
	}
}

// run executes a task, and sends the response on each connection that has delivered the request. The latest delivery may
// be the oldest request, if a node was frozen. If the connections are closed, the coordinator retries over another one.
func (d *dispatcher) run(ctx context.Context, queue *taskQueue, t *task, message protocol.Message) {
	defer d.running.Done()
	taskCtx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	taskCtx = phasetwo.WithPark(taskCtx, func() { d.park(ctx, queue, t) })
	timer := time.AfterFunc(slowAfter, func() { d.markSlow(ctx, queue, t) })
	answer := d.execute(taskCtx, message, t.key)
	slow := !timer.Stop()
	isBranchTask := t.key != (taskKey{})
	// Remember a branch whose request was slow and failed. Its retries get a
	// separate limit, so that they cannot occupy all slots.
	slowAndFailed := slow && isBranchTask && refusalError(rpc.Response{Message: answer}) != nil

	d.mu.Lock()
	d.slowBranches.set(t.key, slowAndFailed)
	queue.finish(t)
	d.schedule(ctx, queue)
	d.mu.Unlock()

	for _, to := range t.deliveries { // A finished task gets no further deliveries.
		if answer != nil && !to.request.OneWay {
			d.reply(to, answer, isBranchTask)
		}
	}
}

func (d *dispatcher) reply(to delivery, answer protocol.Message, isBranchTask bool) {
	if branch, ok := branchOf(to.request.Message); ok && isBranchTask {
		// If the resource has been closed, withdraw it before responding, so that the retry goes to another process.
		d.resources.Left(branch, func() { d.withdraw(to.conn, branch.ResourceID) })
	}
	if err := to.conn.Reply(to.request, answer, nil); err != nil {
		d.log.Warn("answer to a phase-two order not sent; the coordinator will ask again",
			"address", to.conn.RemoteAddr(), "error", err)
	}
}

// execute passes a request to its resource. A commit or rollback runs in a span of the branch's trace.
func (d *dispatcher) execute(ctx context.Context, message protocol.Message, key taskKey) protocol.Message {
	var spanName string
	switch key.kind {
	case protocol.TypeBranchCommit:
		spanName = "qiao branch commit"
	case protocol.TypeBranchRollback:
		spanName = "qiao branch rollback"
	default:
		return d.resources.Handle(ctx, message)
	}
	if skipped := d.late.observe(message); skipped {
		return &protocol.BranchRollbackResult{BranchOutcome: protocol.BranchOutcome{
			TxResult: protocol.Failure(protocol.ExceptionBranchRollbackFailedRetriable, "a later branch must be rolled back first; retry the rollback"),
			XID:      key.xid, BranchID: key.branchID, Status: protocol.BranchPhaseTwoRollbackFailedRetryable,
		}}
	}
	resource, _, _ := resourceAndKeyOf(message)
	ctx, span := d.traces.Order(ctx, spanName, key.xid, key.branchID, protocol.HideCredentials(resource))
	answer := d.resources.Handle(ctx, message)
	journalPhaseTwo(key, answer)
	tracing.End(span, refusalError(rpc.Response{Message: answer}))
	return answer
}

// drain stops accepting requests, and waits until the running and queued requests have finished or ctx ends.
func (d *dispatcher) drain(ctx context.Context) error {
	d.mu.Lock()
	d.closing = true
	d.mu.Unlock()
	done := make(chan struct{})
	go func() { // This goroutine ends when the last task does.
		d.running.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return contextError(ctx)
	}
}
