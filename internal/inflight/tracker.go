package inflight

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// tracker counts the running tasks and operations of one scope, and wakes the
// goroutines that wait for them.
//
// A scope is one execution of code in a global transaction: the function that began
// it (the initiator), or one run of a request handler. A task is a function started
// with tm.Go, and an operation is a running write or unary call. Before the commit,
// the initiator waits for its tasks. It then seals its tracker, which waits for the
// operations and refuses new ones. A task that is itself committing or rolling back
// is called a deciding task. It must not wait for itself, and must not be cancelled
// meanwhile.
//
// Like a sync.Cond, a tracker uses its owner's mutex. The caller of every method except taskOf must hold mu. The
// methods that wait (seal, drain, and those whose names begin with "await") release mu while they are blocked.
//
// Invariants:
//   - runningTasks is the number of tasks that are not done, and decisions is the sum of task.decisions.
//   - err and opFailure never change once they are set.
//   - Every change that can end a wait is followed by wake.
type tracker struct {
	mu *sync.Mutex
	// changed is closed by wake. It is nil until a goroutine waits, so that most scopes allocate no channel.
	changed chan struct{}
	// err is the scope's first failure.
	err error

	// tasks holds all tasks, including the finished ones.
	tasks        []*task
	runningTasks int
	// decisions counts the unfinished calls of Scope.Decide by tasks. While it is not 0, no task is cancelled.
	decisions int
	// tasksToCancel holds the tasks whose cancellation is postponed until decisions is 0.
	tasksToCancel []*task

	// ops holds the running operations.
	ops map[*Op]opState
	// opFailure is the first failure of an awaited operation.
	opFailure error
	// quietUntil is the end of the QuietPeriod, a short extra wait after an awaited
	// operation has succeeded, in case its goroutine starts another. It is zero
	// until an awaited operation has succeeded.
	quietUntil time.Time
	gate       gate
	// startedWrite is true once the scope itself has started a write.
	startedWrite bool
}

// fail records err unless there is an earlier failure.
func (tr *tracker) fail(err error) {
	tr.err = cmp.Or(tr.err, err)
	tr.wake()
}

// failure returns the scope's first failure, or nil.
func (tr *tracker) failure() error { return tr.err }

// awaitChange blocks until wake is called, ctx ends or timeout fires. timeout may be nil.
func (tr *tracker) awaitChange(ctx context.Context, timeout <-chan time.Time) {
	if tr.changed == nil {
		tr.changed = make(chan struct{})
	}
	changed := tr.changed
	tr.mu.Unlock()
	defer tr.mu.Lock()
	select {
	case <-changed:
	case <-ctx.Done():
	case <-timeout:
	}
}

// wake wakes all goroutines that are blocked in awaitChange.
func (tr *tracker) wake() {
	if tr.changed != nil {
		close(tr.changed)
		tr.changed = nil
	}
}

// Tasks.

// task is a function that was started with tm.Go and runs in its own goroutine.
type task struct {
	cancel context.CancelFunc
	// detached is true if the context that was passed to Go can never be cancelled. Work that outlives the task may
	// rely on that.
	detached bool
	// done is set when the function has returned. It is guarded by tracker.mu.
	done bool
	// decisions counts the task's unfinished calls of Scope.Decide. It is guarded by tracker.mu.
	decisions int
}

// taskKey is the context key under which a task of the given tracker is stored.
type taskKey struct{ tracker *tracker }

// taskOf returns the task of this tracker that ctx belongs to, or nil.
func (tr *tracker) taskOf(ctx context.Context) *task {
	t, _ := ctx.Value(taskKey{tr}).(*task)
	return t
}

func (tr *tracker) hasTasks() bool { return len(tr.tasks) > 0 }

func (tr *tracker) hasRunningTasks() bool { return tr.runningTasks > 0 }

// addTask records t as running.
func (tr *tracker) addTask(t *task) {
	tr.runningTasks++
	tr.tasks = append(tr.tasks, t)
}

// endTask records that t has returned err. It does not cancel t, because tasks that t has started may still use its
// context.
func (tr *tracker) endTask(t *task, err error) {
	if err != nil {
		tr.fail(fmt.Errorf("%w: %w", ErrTask, err))
	}
	t.done = true
	tr.runningTasks--
	tr.wake()
}

// beginDecision records that t is committing or rolling back the transaction. See Scope.Decide.
func (tr *tracker) beginDecision(t *task) {
	t.decisions++
	tr.decisions++
	// Another deciding task may be waiting for t, and need not wait any longer.
	tr.wake()
}

// endDecision undoes beginDecision. The end of the last decision carries out the postponed cancellations.
func (tr *tracker) endDecision(t *task) {
	t.decisions--
	tr.decisions--
	tr.cancelUnlessDeciding()
}

// isDecidingTask reports whether ctx belongs to a running task that is within Scope.Decide.
func (tr *tracker) isDecidingTask(ctx context.Context) bool {
	if tr.decisions == 0 {
		return false
	}
	t := tr.taskOf(ctx)
	return t != nil && !t.done && t.decisions > 0
}

// hasTasksToAwait reports whether the code that ctx belongs to must wait for any running task. A deciding task waits
// only for the tasks that are not deciding.
func (tr *tracker) hasTasksToAwait(ctx context.Context) bool {
	if !tr.isDecidingTask(ctx) {
		return tr.hasRunningTasks()
	}
	return slices.ContainsFunc(tr.tasks, func(t *task) bool { return !t.done && t.decisions == 0 })
}

// awaitTasksOrFailure blocks until there is no task to await or the scope has failed, and returns the scope's failure.
// If ctx ends first, it fails the scope.
func (tr *tracker) awaitTasksOrFailure(ctx context.Context) error {
	for tr.hasTasksToAwait(ctx) && tr.err == nil {
		if ctx.Err() != nil {
			tr.fail(fmt.Errorf("a function of tm.Go did not end in time: %w", context.Cause(ctx)))
			break
		}
		tr.awaitChange(ctx, nil)
	}
	return tr.err
}

// awaitAllTasks blocks until all tasks have returned or ctx ends, and reports whether all tasks have returned.
func (tr *tracker) awaitAllTasks(ctx context.Context) bool {
	for tr.hasRunningTasks() && ctx.Err() == nil {
		tr.awaitChange(ctx, nil)
	}
	return !tr.hasRunningTasks()
}

// stopTasks cancels the tasks, or postpones that until no task is deciding. It
// spares the deciding tasks if the caller is one of them, and the detached tasks if
// there is no running task to await. It reports whether the code that ctx belongs to
// should then wait for the tasks to return. See Scope.StopTasks.
func (tr *tracker) stopTasks(ctx context.Context) (shouldWait bool) {
	unfinished := tr.hasTasksToAwait(ctx)
	callerIsDeciding := tr.isDecidingTask(ctx)
	for _, t := range tr.tasks {
		if callerIsDeciding && t.decisions > 0 {
			continue
		}
		if t.detached && !unfinished {
			// No task needs to be interrupted, and work that outlives t may still use its context.
			continue
		}
		tr.tasksToCancel = append(tr.tasksToCancel, t)
	}
	tr.cancelUnlessDeciding()
	return unfinished && !callerIsDeciding
}

// cancelUnlessDeciding cancels the tasks that stopTasks has selected, unless a task is within Scope.Decide.
func (tr *tracker) cancelUnlessDeciding() {
	if tr.decisions > 0 {
		return
	}
	for _, t := range tr.tasksToCancel {
		t.cancel()
	}
	tr.tasksToCancel = nil
}

// Operations.

// opState holds a tracker's information about one running operation.
type opState struct {
	// own is true if the tracker's scope started the operation. The initiator also tracks the operations of handlers in
	// the same process, and of code that has no scope.
	own bool
	// awaited is true if seal reports the operation's failure.
	awaited bool
}

// gate determines how the initiator's tracker treats a new operation.
type gate uint8

const (
	// gateOpen admits new operations.
	gateOpen gate = iota
	// gateDraining means that seal is waiting. New operations are admitted, and seal awaits them too.
	gateDraining
	// gateSealed refuses new operations.
	gateSealed
)

// admitsOps reports whether a new operation may be added.
func (tr *tracker) admitsOps() bool { return tr.gate != gateSealed }

// addOp records op as running. own says whether the tracker's scope started it.
func (tr *tracker) addOp(op *Op, own bool) {
	if tr.ops == nil {
		tr.ops = make(map[*Op]opState)
	}
	tr.ops[op] = opState{own: own, awaited: tr.gate == gateDraining}
	if own && op.kind == writeOp {
		tr.startedWrite = true
	}
}

// endOp records that op has ended with err. If op was awaited, its failure is stored for seal, and its success starts
// the quiet period.
func (tr *tracker) endOp(op *Op, err error) {
	awaited := tr.ops[op].awaited
	delete(tr.ops, op)
	tr.wake()
	if !awaited {
		return
	}
	if err != nil {
		tr.opFailure = cmp.Or(tr.opFailure, fmt.Errorf("%s was still running at the commit, and failed: %w", op.description, err))
		return
	}
	// A call can start the quiet period but does not extend it, because it may be a poll that is repeated for the whole
	// transaction.
	if op.kind == writeOp || tr.quietUntil.IsZero() {
		tr.quietUntil = time.Now().Add(QuietPeriod)
	}
}

// hasWritten reports whether the scope itself has ever started a write.
func (tr *tracker) hasWritten() bool { return tr.startedWrite }

// hasWaited reports whether an awaited operation has succeeded.
func (tr *tracker) hasWaited() bool { return !tr.quietUntil.IsZero() }

// ownRunningOp returns an operation of the given kind that the scope itself started, and that has neither ended nor
// been aborted. It returns nil if there is none.
func (tr *tracker) ownRunningOp(kind opKind) *Op {
	for op, state := range tr.ops {
		if state.own && op.kind == kind && !op.aborted() {
			return op
		}
	}
	return nil
}

// watchOps marks the running operations as awaited. It skips an aborted operation
// (one whose context has ended), because the application already knows of that
// failure.
func (tr *tracker) watchOps() {
	for op, state := range tr.ops {
		if !op.aborted() {
			state.awaited = true
			tr.ops[op] = state
		}
	}
}

// seal waits for the running operations, and then refuses new operations. See Scope.Seal.
func (tr *tracker) seal(ctx context.Context, deadline time.Time) (failure, err error) {
	tr.watchOps()
	if tr.gate == gateOpen {
		tr.gate = gateDraining
	}
	err = tr.drain(ctx, deadline)
	tr.gate = gateSealed
	return tr.opFailure, err
}

// drain blocks until no operation is running and the quiet period is over, or until an awaited operation has failed.
// It returns an error if ctx ends or the deadline passes while an operation is running.
func (tr *tracker) drain(ctx context.Context, deadline time.Time) error {
	for tr.opFailure == nil {
		wait := time.Until(deadline)
		if len(tr.ops) == 0 {
			wait = min(wait, time.Until(tr.quietUntil))
		}
		if ctx.Err() != nil || wait <= 0 {
			return tr.unfinishedOpError()
		}
		tr.awaitChange(ctx, time.After(wait))
	}
	return nil
}

// unfinishedOpError returns an error that names one of the running operations, or nil if none is running.
func (tr *tracker) unfinishedOpError() error {
	for op := range tr.ops {
		return fmt.Errorf("%s was still running at the commit, and did not end in time", op.description)
	}
	return nil
}

// unseal undoes seal, so that new operations are admitted again.
func (tr *tracker) unseal() { tr.gate = gateOpen }
