package tm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/txlabel"
)

const (
	defaultRetryDelay = 20 * time.Millisecond
	// maxRetryGrowth caps the backoff, as a multiple of the first delay.
	maxRetryGrowth = 64
	// conflictWait is how long Run waits for the rollback to finish before it returns a lock conflict or a mismatch.
	// The caller is likely to retry after these errors, and must not see the work that is being undone.
	conflictWait = 3 * time.Second
)

var (
	errStillRollingBack = errors.New("its rollback has not finished; run it again only after Manager.Wait has returned")
	errTaskRunning      = errors.New("it is not run again, because a function of tm.Go is still running; make that return when its context ends")
)

// launchWithRetries runs fn in a new transaction, and retries it in further transactions as opts allow. It retries only
// after the coordinator has confirmed the rollback, and returns the error of the last attempt.
func (m *Manager) launchWithRetries(ctx context.Context, opts Options, from origin, fn func(ctx context.Context) error) error {
	firstDelay := cmp.Or(max(opts.RetryDelay, 0), defaultRetryDelay)
	// If this Run is inside a transaction that waits for it, the begin request names
	// that outer transaction.
	from.blockedXID = blockedTransaction(ctx)
	for attempt := 0; ; attempt++ {
		tx, err := m.launch(ctx, opts, from, fn)
		if tx != nil {
			defer tx.journal.Close() // only after awaitRollback, which reads it
		}
		if err == nil {
			return nil
		}
		if tx == nil || ctx.Err() != nil {
			return err // the begin has failed, or the caller has given up
		}
		if s, _ := tx.current(); !s.rollsBack() || tx.scope.Irreversible() {
			return err
		}

		// Do not retry in a handler whose caller is about to time out. The caller would repeat its call while the next
		// attempt is still running.
		willRetry := attempt < opts.Retries && opts.shouldRetry(err) && !inflight.CallerTimeoutOf(ctx).Imminent()
		var waitErr error
		if willRetry {
			waitErr = tx.awaitAttempt(ctx)
		} else if invitesRetry(err) {
			waitErr = tx.awaitRollback(ctx, conflictWait)
		}
		switch {
		case errors.As(waitErr, new(*Outcome)):
			// The rollback did not end as decided, so changes of this attempt may remain.
			return joinErrors(nonRetryable(err), waitErr)
		case waitErr != nil:
			return joinErrors(err, waitErr)
		case !willRetry:
			return err
		}

		from.earlierAttempts = tx.attempts()
		delay := backoff.Delay(attempt, firstDelay, max(firstDelay, maxRetryGrowth*firstDelay))
		select {
		case <-time.After(delay/2 + rand.N(delay)): // add jitter, or the conflicting transactions would collide again
		case <-ctx.Done():
			return joinErrors(err, whyEnded(ctx))
		}
	}
}

// attempts returns a summary of this attempt and the earlier ones. The next attempt uses it to detect a service that
// replays a cached reply for work that was rolled back.
func (t *Tx) attempts() inflight.Attempts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.scope.Attempts(t.orphanedCall)
}

// awaitAttempt waits until the rollback has finished and all functions started with Go have returned, so that the next
// attempt cannot overlap this one. It returns an error if that takes longer than the transaction's timeout.
func (t *Tx) awaitAttempt(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	if err := t.awaitRollback(ctx, t.timeout); err != nil {
		return err
	}
	if !t.scope.AwaitTasks(limited) {
		return errors.Join(fmt.Errorf("%s: %w", t.xid, errTaskRunning), whyEnded(ctx))
	}
	return nil
}

// awaitRollback waits up to limit for every branch to roll back, and returns nil if all have. Before then, another
// attempt could read this attempt's changes, and wrongly conclude that the work is done.
func (t *Tx) awaitRollback(ctx context.Context, limit time.Duration) error {
	_, decidedStatus := t.current()
	if !rollbackInProgress(decidedStatus) {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	check := new(txlabel.Check)
	status, err := t.manager.Wait(check.With(limited), t.xid)
	if err != nil { // Do not wrap err: if the result matched ErrUnavailable, the caller would retry.
		return errors.Join(fmt.Errorf("%s: %w (%v)", t.xid, errStillRollingBack, err), whyEnded(ctx))
	}
	if err := rollbackOutcome(t.xid, status, false /* commitSent */); err != nil {
		return err
	}
	return t.verifyRollback(ctx, "rollback", status, check, false /* commitInDoubt */)
}

// shouldRetry reports whether Run should retry a transaction that was rolled back with err.
func (o Options) shouldRetry(err error) bool {
	switch {
	case mayHaveCommitted(err), errors.Is(err, ErrRepeatedCall), errors.Is(err, errStillRollingBack), errors.Is(err, errTaskRunning),
		errors.As(err, new(nonRetryableError)): // for example from an inner Run with RequiresNew
		return false
	case len(o.RetryFor) == 0:
		// ErrStoredReply means that a service seems to have repeated a cached reply
		// of an earlier attempt. Only Run itself retries after it, so that error is
		// not part of invitesRetry. A retry by the caller would know nothing of the
		// earlier attempts.
		return invitesRetry(err) || errors.Is(err, inflight.ErrStoredReply)
	}
	return matchesAny(o.RetryFor, err)
}

// invitesRetry reports whether err is an error after which the caller is expected to run the transaction again.
func invitesRetry(err error) bool {
	return errors.Is(err, ErrLockConflict) || errors.Is(err, ErrMismatch)
}
