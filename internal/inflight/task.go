package inflight

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/connwait"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// ErrTask wraps the error of a task.
var ErrTask = errors.New("a function of tm.Go failed")

var errEnded = errors.New("tm.Go was called after the function or handler had returned")

// task is a function that was started with tm.Go and runs in its own goroutine.
type task struct {
	cancel context.CancelFunc
	// detached is true if the context that was passed to Go can never be cancelled. Work that outlives the task may
	// rely on that.
	detached bool
	// done is set when the function has returned. It is guarded by Scope.mu.
	done bool
	// deciding counts the task's unfinished calls of Decide. It is guarded by Scope.mu.
	deciding int
}

// taskKey is the context key under which a task of the given scope is stored.
type taskKey struct{ scope *Scope }

// Go runs fn as a task: in a new goroutine that Wait and End wait for. If fn fails or panics, the scope fails. If Go
// returns an error, fn does not run.
func (s *Scope) Go(ctx context.Context, fn func(context.Context) error) error {
	t := &task{detached: ctx.Done() == nil}
	parent := ctx
	ctx, t.cancel = s.taskContext(context.WithValue(ctx, taskKey{s}, t))
	if err := s.addTask(t); err != nil {
		defer t.cancel()
		if err == errEnded {
			hazard.Report(ctx, ext.Hazard{Kind: ext.HazardLateWrite, XID: s.call.XID, Cause: err.Error(), BusinessKey: s.businessKey})
		}
		return err
	}
	go func() {
		err := errors.New("it called runtime.Goexit")
		defer func() {
			if p := recover(); p != nil { // a server would have recovered from the same panic in the handler
				err = fmt.Errorf("panic: %v", p) // no stack trace, because the error goes into the reply
				slog.ErrorContext(ctx, "a function of tm.Go panicked", "xid", s.call.XID, "panic", p, "stack", string(debug.Stack()))
			}
			s.endTask(t, err)
		}()
		err = fn(connwait.Observe(ctx, s.call.XID)) // observe again, because WithCancel hides the calls of Done
		if errors.Is(err, context.Canceled) && parent.Err() != nil && !s.Has(preset.LastingTasks) {
			err = fmt.Errorf("%w (%s)", err, cancelRemedy)
		}
	}()
	return nil
}

const cancelRemedy = "if a deferred cancel or a time-out middleware has ended its context, set client.Config.Preset"

// taskContext derives the context of a task. Code routinely cancels its context when it returns, for example with a
// deferred cancel. So under the safeguard LastingTasks, the task inherits only the deadline and not the cancellation.
func (s *Scope) taskContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if !s.Has(preset.LastingTasks) || ctx.Err() != nil {
		return context.WithCancel(ctx)
	}
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithCancel(context.WithoutCancel(ctx))
}

func (s *Scope) addTask(t *task) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil:
		return s.err
	case s.ended:
		return errEnded
	}
	s.tasks++
	s.started = append(s.started, t) // not cancelled when it returns: tasks that it started may still use its context
	return nil
}

func (s *Scope) endTask(t *task, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.fail(fmt.Errorf("%w: %w", ErrTask, err))
	}
	t.done = true
	s.tasks--
	s.wake()
}

// Decide declares that the caller is committing or rolling back the transaction, until it calls done. It has an effect
// only if ctx belongs to a task, which is then called a deciding task.
//
// A deciding task waits neither for itself nor for other deciding tasks. No task is cancelled until done is called,
// because the caller's hooks use ctx, which may be derived from another task's context.
func (s *Scope) Decide(ctx context.Context) (done func()) {
	t, _ := ctx.Value(taskKey{s}).(*task)
	if t == nil {
		return func() {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	t.deciding++
	s.deciding++
	s.wake()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		t.deciding--
		s.deciding--
		s.cancelStopped()
	}
}

// isDecider reports whether ctx belongs to a running task that is within Decide. The caller holds s.mu.
func (s *Scope) isDecider(ctx context.Context) bool {
	if s.deciding == 0 {
		return false
	}
	t, _ := ctx.Value(taskKey{s}).(*task)
	return t != nil && !t.done && t.deciding > 0
}

// mustWait reports whether any running task must be awaited by the code that ctx belongs to. The caller holds s.mu.
func (s *Scope) mustWait(ctx context.Context) bool {
	if !s.isDecider(ctx) {
		return s.tasks > 0
	}
	return slices.ContainsFunc(s.started, func(t *task) bool { return !t.done && t.deciding == 0 })
}

// cancelStopped cancels the tasks that StopTasks has selected, unless a task is within Decide. The caller holds s.mu.
func (s *Scope) cancelStopped() {
	if s.deciding > 0 {
		return
	}
	for _, t := range s.stopped {
		t.cancel()
	}
	s.stopped = nil
}

// stopGrace is how long StopTasks waits for tasks that ignore the cancellation of their context.
const stopGrace = 3 * time.Second

// StopTasks cancels the tasks of a scope that has ended or failed. It waits up to stopGrace for them, even if ctx has
// ended, and logs a warning if they are still running then.
//
// If it is called by a deciding task (see [Scope.Decide]), it cancels only the tasks that are not deciding. It does not
// wait then, because those tasks may be waiting for the caller.
func (s *Scope) StopTasks(ctx context.Context, log *slog.Logger) {
	s.mu.Lock()
	busy := s.mustWait(ctx)
	fromTask := s.isDecider(ctx)
	for _, t := range s.started {
		spared := fromTask && t.deciding > 0 || t.detached && !busy
		if !spared {
			s.stopped = append(s.stopped, t)
		}
	}
	s.cancelStopped()
	s.mu.Unlock()
	if !busy || fromTask {
		return
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopGrace)
	defer cancel()
	if !s.AwaitTasks(grace) {
		log.WarnContext(ctx, "a function of tm.Go is still running after its context was cancelled; make it return when the context ends", "xid", s.call.XID)
	}
}

// AwaitTasks waits until all tasks have returned or ctx ends, and reports whether all have returned. Unlike Wait, it
// keeps waiting after a failure.
func (s *Scope) AwaitTasks(ctx context.Context) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.tasks > 0 && ctx.Err() == nil {
		s.awaitChange(ctx, nil)
	}
	return s.tasks == 0
}

// Wait blocks until all tasks have returned or the scope has failed, and returns the scope's error. If ctx ends first,
// it fails the scope.
func (s *Scope) Wait(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wait(ctx)
}

// Busy reports whether any task is running.
func (s *Scope) Busy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tasks > 0
}

// HasTasks reports whether a task was ever started.
func (s *Scope) HasTasks() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started != nil
}

// wait implements Wait. The caller holds s.mu, which is released during the wait.
func (s *Scope) wait(ctx context.Context) error {
	for s.mustWait(ctx) && s.err == nil {
		if ctx.Err() != nil {
			s.fail(fmt.Errorf("a function of tm.Go did not end in time: %w", context.Cause(ctx)))
		} else {
			s.awaitChange(ctx, nil)
		}
	}
	return s.err
}
