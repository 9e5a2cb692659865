package inflight

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/preset"
)

// QuietPeriod is how long Seal goes on waiting after an awaited operation. Its goroutine probably has more to do, and
// sealing at once would cut exactly between a debit and its credit. A commit that awaits nothing does not wait.
const QuietPeriod = 200 * time.Millisecond

// gate says how the initiator's scope treats a new operation.
type gate uint8

const (
	// open admits it.
	open gate = iota
	// draining admits it as an awaited one: Seal is waiting.
	draining
	// sealed refuses it.
	sealed
)

// Failures has the first error of the awaited writes, and that of the awaited calls.
type Failures struct{ Write, Call error }

// Watch makes Seal report the failures of the operations that run now. Earlier failures are not reported: the
// application could see them before it asked for the commit.
func (s *Scope) Watch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watch()
}

func (s *Scope) watch() {
	for op := range s.ops {
		// Without the safeguard, RollbackOnFailedCall also applies to a call that the function has cancelled.
		if !op.aborted() || op.kind == call && !s.Has(preset.FinishedCalls) {
			s.ops[op] = true
		}
	}
}

// Seal waits until no operation runs, and refuses writes from then on. It returns early when an awaited write has failed,
// and when ctx ends or the deadline passes: the error then names an operation that still runs.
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

// drain is the wait of Seal. It releases s.mu meanwhile.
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

// Waited reports whether an operation succeeded only after Watch or Seal was called.
func (s *Scope) Waited() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.quietAt.IsZero()
}

// Unseal accepts writes and tasks again.
func (s *Scope) Unseal() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = false
	s.gate = open
}
