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
)

const (
	defaultRetryDelay = 20 * time.Millisecond
	// maxRetryGrowth caps the back-off, as a multiple of the first delay.
	maxRetryGrowth = 64
	// conflictWait is how long a Run that does not retry waits for its rollback before it invites a retry.
	conflictWait = 3 * time.Second
)

var (
	errStillRollingBack = errors.New("its rollback has not finished; run it again only after Manager.Wait has returned")
	errTaskRunning      = errors.New("it is not run again, because a function of tm.Go is still running; make that return when its context ends")
)

// launchWithRetries runs fn in one transaction after another, as opts allow, and returns the error of the last.
func (m *Manager) launchWithRetries(ctx context.Context, opts Options, fn func(ctx context.Context) error) error {
	first := cmp.Or(max(opts.RetryDelay, 0), defaultRetryDelay)
	from := origin{inside: blockedTransaction(ctx)}
	for n := 0; ; n++ {
		tx, err := m.launch(ctx, opts, from, fn)
		if tx == nil || err == nil || ctx.Err() != nil {
			return err
		}
		if s, _ := tx.current(); !s.rollsBack() {
			return err
		}
		// If this is a handler whose caller is about to time out, the caller would repeat the call beside the next attempt.
		again := n < opts.Retries && opts.retries(err) && !inflight.CallerTimeoutOf(ctx).Imminent()
		var unfinished error
		if again {
			unfinished = tx.awaitAttempt(ctx)
		} else if invitesRetry(err) {
			unfinished = tx.awaitRollback(ctx, conflictWait)
		}
		switch {
		case errors.As(unfinished, new(*Outcome)):
			return join(nonRetryable(err), unfinished)
		case unfinished != nil:
			return join(err, unfinished)
		case !again:
			return err
		}
		from.earlier = tx.attempts()
		delay := backoff.Delay(n, first, max(first, maxRetryGrowth*first))
		select {
		case <-time.After(delay/2 + rand.N(delay)): // with jitter, or those that conflicted would meet again
		case <-ctx.Done():
			return join(err, whyEnded(ctx))
		}
	}
}

// attempts returns what the next attempt has to know of this one, and of those before it.
func (t *Tx) attempts() inflight.Attempts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.work.Attempts(t.orphaned)
}

// awaitAttempt returns nil once nothing is left of the transaction that the next attempt could overlap.
func (t *Tx) awaitAttempt(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	if err := t.awaitRollback(ctx, t.timeout); err != nil {
		return err
	}
	if !t.work.AwaitTasks(limited) {
		return errors.Join(fmt.Errorf("%s: %w", t.xid, errTaskRunning), whyEnded(ctx))
	}
	return nil
}

// awaitRollback returns nil once every branch is rolled back. Until then another attempt could read what this one has
// left, and conclude that the work is done.
func (t *Tx) awaitRollback(ctx context.Context, limit time.Duration) error {
	if _, status := t.current(); !rollbackInProgress(status) || t.manager.cfg.IgnoreUnfinishedRollback {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	status, err := t.manager.Wait(limited, t.xid)
	if err != nil { // not wrapped, since ErrUnavailable invites a retry
		return errors.Join(fmt.Errorf("%s: %w (%v)", t.xid, errStillRollingBack, err), whyEnded(ctx))
	}
	return rollbackOutcome(t.xid, status, false)
}

// retries reports whether a transaction that was rolled back with err is run again.
func (o Options) retries(err error) bool {
	switch {
	case mayHaveCommitted(err), errors.Is(err, errStillRollingBack), errors.Is(err, errTaskRunning),
		errors.As(err, new(nonRetryableError)): // as of a RequiresNew inside it
		return false
	case len(o.RetryFor) == 0:
		// A stored reply does not invite the caller's own retry, which would know nothing of the earlier attempts.
		return invitesRetry(err) || errors.Is(err, inflight.ErrStoredReply)
	}
	return matchesAny(o.RetryFor, err)
}

func invitesRetry(err error) bool {
	return errors.Is(err, ErrLockConflict) || errors.Is(err, ErrMismatch)
}
