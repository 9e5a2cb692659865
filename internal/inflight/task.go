package inflight

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// ErrTask wraps the error of a task.
var ErrTask = errors.New("a function of tm.Go failed")

var errEnded = errors.New("tm.Go was called after the function or handler had returned")

// Go runs fn in a goroutine for which Wait and End wait. An error means that fn does not run.
func (s *Scope) Go(ctx context.Context, fn func(context.Context) error) error {
	if err := s.addTask(); err != nil {
		if err == errEnded {
			hazard.Report(ctx, ext.Hazard{Kind: ext.HazardLateWrite, XID: s.call.XID, Cause: err.Error()})
		}
		return err
	}
	go func() {
		err := errors.New("it called runtime.Goexit")
		defer func() {
			if p := recover(); p != nil { // a server would have survived the same panic in the handler
				err = fmt.Errorf("panic: %v", p) // without the stack, since it goes into the reply
				slog.ErrorContext(ctx, "a function of tm.Go panicked", "xid", s.call.XID, "panic", p, "stack", string(debug.Stack()))
			}
			s.endTask(err)
		}()
		err = fn(ctx)
	}()
	return nil
}

func (s *Scope) addTask() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil:
		return s.err
	case s.ended:
		return errEnded
	case s.tasks == 0:
		s.tasksDone = make(chan struct{})
	}
	s.tasks++
	return nil
}

func (s *Scope) endTask(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.fail(fmt.Errorf("%w: %w", ErrTask, err))
	}
	if s.tasks--; s.tasks == 0 && s.err == nil {
		close(s.tasksDone)
	}
}

// Wait returns when the scope has no task left, or has failed. It fails the scope if ctx ends first.
func (s *Scope) Wait(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wait(ctx)
}

// Busy reports whether a task runs.
func (s *Scope) Busy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tasks > 0
}

// HasTasks reports whether a task was ever started.
func (s *Scope) HasTasks() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tasksDone != nil
}

// wait releases s.mu meanwhile.
func (s *Scope) wait(ctx context.Context) error {
	for s.tasks > 0 && s.err == nil {
		done := s.tasksDone
		s.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
			s.Fail(fmt.Errorf("a function of tm.Go did not end in time: %w", context.Cause(ctx)))
		}
		s.mu.Lock()
	}
	return s.err
}
