package code

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/machine"
)

// RetryPolicy says how a step is repeated after an error. The zero value makes five attempts within about 15 seconds.
type RetryPolicy struct {
	// MaxAttempts is the number of attempts, including the first. Default 5. The saga's timeout also ends the retries,
	// and undoes the saga.
	MaxAttempts int
	// FirstDelay is the delay after the first failure. It doubles after each further failure. Default 1 s.
	FirstDelay time.Duration
	// MaxDelay limits the delay. Default 1 min, or FirstDelay if that is longer.
	MaxDelay time.Duration
}

// permanent marks an error of a step that must not be retried.
type permanent struct{ error }

func (e permanent) Unwrap() error { return e.error }

// Permanent implements saga.Permanent.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanent{err}
}

// StepWithRetry implements saga.StepWithRetry.
func StepWithRetry[T any](c *Context, name string, p RetryPolicy, do func(ctx context.Context) (T, error), undo func(ctx context.Context, result T) error) (T, error) {
	if p.MaxAttempts < 0 || p.FirstDelay < 0 || p.MaxDelay < 0 {
		panic(fmt.Sprintf("saga: the RetryPolicy %+v of the step %q: want no negative values", p, name))
	}
	p.MaxAttempts = cmp.Or(p.MaxAttempts, 5)
	p.FirstDelay = cmp.Or(p.FirstDelay, time.Second)
	p.MaxDelay = cmp.Or(p.MaxDelay, max(time.Minute, p.FirstDelay))
	return runStep(c, name, &retryState{policy: p}, do, undo)
}

// retryState tracks the attempts of a step. All attempts share the step's row, which stays unfinished until the last
// attempt ends. So they have the same idempotency key, and a replay sees only one result. A nil *retryState allows no
// retry.
type retryState struct {
	policy RetryPolicy
	// failedAttempts counts the attempts that have failed, and nextAttempt is when the next attempt is due.
	failedAttempts int
	nextAttempt    time.Time
}

// The keys under which a step's row stores its retryState in its input. The last error is stored only for diagnosis.
const (
	keyFailedAttempts = "failedAttempts"
	keyRetryAt        = "retryAt" // milliseconds since 1970
	keyLastError      = "lastError"
)

// restore reads the state that an earlier run has left in the step's row.
func (s *retryState) restore(row *machine.Row) {
	failed, logged := mapEntry[int64](row.Input, keyFailedAttempts)
	if s == nil || !logged {
		return
	}
	next, _ := mapEntry[int64](row.Input, keyRetryAt)
	s.failedAttempts = int(failed)
	s.nextAttempt = time.UnixMilli(next)
}

// inBackoff reports whether the next attempt is not yet due.
func (s *retryState) inBackoff() bool { return s != nil && time.Now().Before(s.nextAttempt) }

// shouldRetry reports whether a step should be retried after an attempt with the outcome end.
func (s *retryState) shouldRetry(end completion) bool {
	if s == nil || end.failure == nil || end.permanent {
		return false
	}
	return s.failedAttempts+1 < s.policy.MaxAttempts
}

// scheduleRetry logs a failed attempt, and makes the step wait for the next.
func (r *run) scheduleRetry(ctx context.Context, end completion) error {
	cmd := end.command
	s := end.command.retry
	s.nextAttempt = time.Now().Add(backoff.Delay(s.failedAttempts, s.policy.FirstDelay, s.policy.MaxDelay))
	s.failedAttempts++
	cmd.launched = false
	// If this attempt may have done its work, a later NotDone must not mark the step as not done.
	cmd.mayHaveRun = cmd.mayHaveRun || end.status == machine.Unknown
	cmd.row.Input = map[string]any{keyFailedAttempts: int64(s.failedAttempts), keyRetryAt: s.nextAttempt.UnixMilli(),
		keyLastError: clip.Ellipsis(end.failure.Message, 500)}
	r.Logger.Debug("saga: a step has failed, and will be retried", "saga", r.inst.ID, "step", cmd.place.Name, "attempt", s.failedAttempts, "at", s.nextAttempt)
	return r.write(ctx, &machine.Batch{Again: []*machine.Row{cmd.row}})
}

// nextRetry returns a channel that fires when the first back-off has passed, or nil if no step waits for a retry.
func (r *run) nextRetry() <-chan time.Time {
	var earliest *retryState
	for _, cmd := range r.openCommands {
		if cmd.retry == nil || cmd.launched {
			continue
		}
		if earliest == nil || cmd.retry.nextAttempt.Before(earliest.nextAttempt) {
			earliest = cmd.retry
		}
	}
	if earliest == nil {
		return nil
	}
	return time.After(time.Until(earliest.nextAttempt))
}
