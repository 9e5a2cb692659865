package action

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// Retry is the retry policy of a phase-two function. The zero value calls it once for each phase-two request, and
// leaves retries to the coordinator, which never gives up.
type Retry struct {
	// Attempts is how often the function is called before the phase-two request fails. The coordinator retries the
	// request later. Default 1.
	Attempts int
	// Wait is the delay after the first failed call. It doubles after each further failure. Default 100 ms.
	Wait time.Duration
	// GiveUpAfter, if it is not zero, makes a failure Unretryable once that much time has passed since the try, by the
	// hosts' clocks. The coordinator then stops retrying, and an operator must intervene.
	GiveUpAfter time.Duration
}

// Policy holds the timeout and the retry settings for calls of a phase-two function.
type Policy struct {
	// Timeout bounds one call. With zero, only the client's OrderTimeout for the whole phase-two request applies.
	Timeout time.Duration
	Retry   Retry
}

// Validate returns an error if the policy is invalid.
func (p Policy) Validate() error {
	switch {
	case p.Timeout < 0:
		return fmt.Errorf("time-out %v: must not be negative", p.Timeout)
	case p.Retry.Attempts < 0 || p.Retry.Wait < 0 || p.Retry.GiveUpAfter < 0:
		return fmt.Errorf("retry %+v: must not be negative", p.Retry)
	}
	return nil
}

// Obey handles a phase-two request for branch b. It decodes the branch's argument and calls fn under policy p. A
// decoding error is retryable, because the next version of the program may be able to read the data.
func Obey[T any](ctx context.Context, p Policy, b rm.Branch, fn func(context.Context, T) error) error {
	cancelOnly, tryFailed := ext.ParseCancelOnly(b.ApplicationData)
	b.ApplicationData = cancelOnly.Data
	c, optional, err := parse(b.ApplicationData)
	if err != nil {
		return err
	}
	arg, err := decode[T](c, optional)
	if err != nil {
		return err
	}
	var started time.Time
	if p.Retry.GiveUpAfter > 0 {
		started = c.Started()
	}
	// fn runs outside of the global transaction, but on its behalf, so that the
	// transaction's own row locks do not block it.
	ctx = WithBranch(xid.Settling(ctx, b.XID), b)
	ctx = checkPhaseTwoWrites(ctx, b, cancelOnly, tryFailed)
	return p.retry(ctx, started, func(ctx context.Context) error { return fn(ctx, arg) })
}

// retry calls fn with exponential backoff until it succeeds, returns an unretryable error, or has used up its attempts,
// or until ctx ends. started is the time of the try, or zero if that is unknown.
func (p Policy) retry(ctx context.Context, started time.Time, fn func(context.Context) error) error {
	firstDelay := cmp.Or(p.Retry.Wait, 100*time.Millisecond)
	for attempt := 1; ; attempt++ {
		err := p.callWithTimeout(ctx, fn)
		if err == nil {
			return nil
		}
		var final unretryable
		if errors.As(err, &final) {
			return err
		}
		if attempt >= p.Retry.Attempts {
			return p.applyGiveUp(err, started)
		}
		delay := backoff.Delay(attempt-1, firstDelay, math.MaxInt64)
		if sleepErr := sleep.For(ctx, delay); sleepErr != nil {
			return p.applyGiveUp(err, started) // ctx has ended; report the error of fn, not that of ctx
		}
	}
}

// callWithTimeout makes one call of fn under the policy's timeout.
func (p Policy) callWithTimeout(ctx context.Context, fn func(context.Context) error) error {
	if p.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, p.Timeout)
		defer cancel()
	}
	return fn(ctx)
}

// applyGiveUp marks an error as unretryable once Retry.GiveUpAfter has passed.
func (p Policy) applyGiveUp(err error, started time.Time) error {
	if p.Retry.GiveUpAfter <= 0 || started.IsZero() {
		return err
	}
	if age := time.Since(started); age > p.Retry.GiveUpAfter {
		return Unretryable(fmt.Errorf("given up %v after the try: %w", age.Round(time.Millisecond), err))
	}
	return err
}

// unretryable wraps an error that Unretryable has marked as permanent.
type unretryable struct{ error }

func (u unretryable) Unwrap() error { return u.error }

// Unretryable marks an error of a phase-two function as permanent. The coordinator then stops retrying and keeps the
// transaction, with the error's text, until an operator intervenes. Unretryable(nil) returns nil.
func Unretryable(err error) error {
	if err == nil {
		return nil
	}
	return unretryable{err}
}

// Status maps the error of a phase-two function to the status of the response: done for nil, stop for an Unretryable
// error, and retryable for any other error.
func Status(err error, done, retryable, stop protocol.BranchStatus) protocol.BranchStatus {
	var final unretryable
	switch {
	case err == nil:
		return done
	case errors.As(err, &final):
		return stop
	}
	return retryable
}

// CommitStatus returns the status of the response to a commit request whose function returned err.
func CommitStatus(err error) protocol.BranchStatus {
	return Status(err, protocol.BranchPhaseTwoCommitted,
		protocol.BranchPhaseTwoCommitFailedRetryable, protocol.BranchPhaseTwoCommitFailedUnretryable)
}

// RollbackStatus returns the status of the response to a rollback request whose function returned err.
func RollbackStatus(err error) protocol.BranchStatus {
	return Status(err, protocol.BranchPhaseTwoRollbacked,
		protocol.BranchPhaseTwoRollbackFailedRetryable, protocol.BranchPhaseTwoRollbackFailedUnretryable)
}
