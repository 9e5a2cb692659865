package inflight

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/preset"
)

// QuietPeriod is how long Seal keeps waiting after an awaited operation has succeeded. The operation's goroutine
// probably has more to do, and sealing at once could let a debit through but refuse the matching credit. A commit that
// finds no running operation does not wait.
const QuietPeriod = 200 * time.Millisecond

// gate determines how the initiator's scope treats a new operation.
type gate uint8

const (
	// open admits new operations.
	open gate = iota
	// draining means that Seal is waiting. New operations are admitted, and Seal awaits them too.
	draining
	// sealed refuses new operations.
	sealed
)

// Failures holds the first error among the awaited writes, and the first among the awaited calls.
type Failures struct{ Write, Call error }

// Watch marks the currently running operations as awaited, so that Seal reports their failures. Earlier failures are
// not reported, because the application could see them before it requested the commit.
func (s *Scope) Watch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watch()
}

func (s *Scope) watch() {
	for op := range s.ops {
		// Without the safeguard FinishedCalls, tm's RollbackOnFailedCall also applies to a call that the function has
		// cancelled.
		if !op.aborted() || op.kind == call && !s.Has(preset.FinishedCalls) {
			s.ops[op] = true
		}
	}
}

// Seal prepares the initiator's scope for the commit: it waits until no operation is running, and refuses writes from
// then on. It returns the failures of the operations that it awaited.
//
// Seal returns early if an awaited write fails. It also returns when ctx ends or the deadline passes, with an error
// that names an operation that is still running.
func (s *Scope) Seal(ctx context.Context, deadline time.Time) (Failures, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watch()
	if s.gate == open {
		s.gate = draining
	}
	err := s.drain(ctx, deadline)
	s.gate = sealed
	return s.failures, err
}

// drain does the waiting for Seal. The caller holds s.mu, which is released during the wait.
func (s *Scope) drain(ctx context.Context, deadline time.Time) error {
	for s.failures.Write == nil {
		wait := time.Until(deadline)
		if len(s.ops) == 0 {
			wait = min(wait, time.Until(s.quietAt))
		}
		if ctx.Err() != nil || wait <= 0 {
			for op := range s.ops {
				return fmt.Errorf("%s was still running at the commit, and did not end in time", op.what)
			}
			return nil
		}
		s.awaitChange(ctx, time.After(wait))
	}
	return nil
}

// Waited reports whether any operation succeeded only after Watch or Seal was called.
func (s *Scope) Waited() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.quietAt.IsZero()
}

// Unseal undoes Seal and End, so that the scope accepts writes and tasks again.
func (s *Scope) Unseal() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = false
	s.gate = open
}
