package inflight

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"github.com/qiao-tx/qiao/internal/connwait"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file implements tm.Go, which runs a function in a goroutine that the
// transaction waits for. Such a function is called a task. It belongs to a Scope:
// one execution of the transaction's function, or of a request handler. If a task
// fails, its scope fails, and so does the commit or the handler's reply.

// ErrTask wraps the error of a task.
var ErrTask = errors.New("a function of tm.Go failed")

var errEnded = errors.New("tm.Go was called after the function or handler had returned")

// Go runs fn as a task: in a new goroutine that Wait and End wait for. If fn fails or panics, the scope fails. If Go
// returns an error, fn does not run.
func (s *Scope) Go(ctx context.Context, fn func(context.Context) error) error {
	t := &task{detached: ctx.Done() == nil} // detached: the caller's context can never be cancelled
	ctx, t.cancel = taskContext(context.WithValue(ctx, taskKey{&s.tracker}, t))
	if err := s.addTask(t); err != nil {
		defer t.cancel()
		if err == errEnded {
			hazard.Report(ctx, ext.Hazard{Kind: ext.HazardLateWrite, XID: s.config.XID, Cause: err.Error(), BusinessKey: s.businessKey})
		}
		return err
	}
	// tm.calledByTransaction finds this goroutine's function on the stack by the name Go.func1, so it must remain the
	// first function literal in Go.
	go func() {
		// This error remains if fn neither returns nor panics.
		err := errors.New("it called runtime.Goexit")
		defer func() {
			// Recover, because a server would have recovered from the same panic in the handler.
			if p := recover(); p != nil {
				// The error has no stack trace, because it goes into the reply.
				err = fmt.Errorf("panic: %v", p)
				slog.ErrorContext(ctx, "a function of tm.Go panicked", "xid", s.config.XID, "panic", p, "stack", string(debug.Stack()))
			}
			s.endTask(t, err)
		}()
		// connwait detects waits for a database connection by watching who calls the
		// context's Done method. The derived context hides these calls from its
		// parent, so it must be observed again.
		err = fn(connwait.Observe(ctx, s.config.XID))
	}()
	return nil
}

// taskContext derives the context of a task. Code routinely cancels its context when it returns, for example with a
// deferred cancel. So the task inherits only the deadline and not the cancellation. A context that has already ended
// stays ended.
func taskContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() != nil {
		return context.WithCancel(ctx)
	}
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithCancel(context.WithoutCancel(ctx))
}

// addTask records t as running. It returns an error instead if the scope has failed or ended.
func (s *Scope) addTask(t *task) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.tracker.failure(); err != nil {
		return err
	}
	if s.ledger.Sealed() { // the function or handler has returned
		return errEnded
	}
	s.tracker.addTask(t)
	return nil
}

func (s *Scope) endTask(t *task, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tracker.endTask(t, err)
}

// Decide declares that the caller is committing or rolling back the transaction, until it calls done. It has an effect
// only if ctx belongs to a task, which is then called a deciding task.
//
// A deciding task waits neither for itself nor for other deciding tasks. No task is cancelled until done is called,
// because the caller's hooks use ctx, which may be derived from another task's context.
func (s *Scope) Decide(ctx context.Context) (done func()) {
	if s == nil {
		return func() {}
	}
	t := s.tracker.taskOf(ctx)
	if t == nil {
		return func() {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tracker.beginDecision(t)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.tracker.endDecision(t)
	}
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
	shouldWait := s.tracker.stopTasks(ctx)
	s.mu.Unlock()
	if !shouldWait {
		return
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopGrace)
	defer cancel()
	if !s.AwaitTasks(grace) {
		log.WarnContext(ctx, "a function of tm.Go is still running after its context was cancelled; make it return when the context ends", "xid", s.config.XID)
	}
}

// AwaitTasks waits until all tasks have returned or ctx ends, and reports whether all have returned. Unlike Wait, it
// keeps waiting after a failure.
func (s *Scope) AwaitTasks(ctx context.Context) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tracker.awaitAllTasks(ctx)
}

// Wait blocks until all tasks have returned or the scope has failed, and returns the scope's error. If ctx ends first,
// it fails the scope.
func (s *Scope) Wait(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tracker.awaitTasksOrFailure(ctx)
}

// Busy reports whether any task is running.
func (s *Scope) Busy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tracker.hasRunningTasks()
}

// HasTasks reports whether a task was ever started.
func (s *Scope) HasTasks() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tracker.hasTasks()
}
