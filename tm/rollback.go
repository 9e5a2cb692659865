package tm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
)

// rollbackWait bounds how long a rollback request may outlive the caller's context. After that, the coordinator's
// time-out rolls back.
const rollbackWait = 10 * time.Second

// Rollback rolls the transaction back. It does so even when ctx has ended, and takes at most 10 s after that. An
// error is an *Outcome or one of Coordinator's; a coordinator that did not receive the request rolls back when the
// time-out passes. Rollback is safe to retry.
//
// It is also safe to defer: after a Commit that has succeeded, it does nothing and returns ErrCommitted. After one
// whose outcome is unknown it may come too late: the error then wraps ErrHeuristic, or ErrOutcomeUnknown if the
// coordinator has forgotten the transaction.
//
// To record why with the coordinator, call SetRollbackOnly first.
func (t *Tx) Rollback(ctx context.Context) error {
	if s, status := t.current(); s == committed {
		return &Outcome{XID: t.xid, Asked: "rollback", Status: status, kinds: []error{ErrCommitted, ErrHeuristic}}
	}
	var cause error
	if marked := t.rollbackOnly.Load(); marked != nil {
		cause = *marked
	}
	done := t.work.Decide(ctx)
	defer done()
	_, err := t.rollback(ctx, cause, false)
	t.complete(ctx, err) // first, as in Commit
	t.stopTasks(ctx)
	return err
}

// rollback is Rollback without the completion hooks. slow says that cause is something that did not answer in time.
// conflict is the lock that a participant did not get, if the coordinator tells of one.
func (t *Tx) rollback(ctx context.Context, cause error, slow bool) (conflict, err error) {
	t.work.Fail(ErrRolledBack)
	t.beforeRollback(ctx)
	if slow || t.expired() || gaveUp(ctx, t.started) {
		ctx = context.WithValue(ctx, slowKey{}, true)
	}
	status, conflict, err := rollback(t.manager.withCause(ctx, cause), t.manager.coordinator, t.xid, t.commitSent())
	if err == nil {
		t.confirm(rollbackConfirmed, status)
	}
	t.end()
	t.reportRollback(ctx, status, err)
	return conflict, err
}

// withCause returns the context for a rollback request. cause may be nil.
func (m *Manager) withCause(ctx context.Context, cause error) context.Context {
	var text string
	switch {
	case cause == nil:
	case m.cfg.RollbackCause != nil:
		m.callHook("rollback cause", func() { text = m.cfg.RollbackCause(cause) })
	default:
		text = fmt.Sprint(cause) // survives an Error method that panics, as that of a nil pointer may
	}
	return txlabel.Cause.With(ctx, errdoc.Strip(text))
}

type slowKey struct{}

// TookTooLong reports, in Coordinator.Rollback, whether the cause is slowness: the transaction timed out, its caller
// stopped waiting, or a call in it did. The coordinator shows such rollbacks to its operator.
func TookTooLong(ctx context.Context) bool { return ctx.Value(slowKey{}) != nil }

// minSlowCancel is the age from which a cancelled transaction counts as too slow for its caller. Earlier
// cancellations have other reasons.
const minSlowCancel = time.Second

// gaveUp reports whether the caller of a transaction did not wait for its end.
func gaveUp(ctx context.Context, started time.Time) bool {
	return errors.Is(ctx.Err(), context.DeadlineExceeded) || ctx.Err() != nil && time.Since(started) >= minSlowCancel
}

// isSlow reports whether an error says that something did not answer in time. Whoever waits for a row lock is counted
// elsewhere.
func isSlow(err error) bool {
	var late interface{ Timeout() bool }
	return (errors.Is(err, context.DeadlineExceeded) || errors.As(err, &late) && late.Timeout()) && !errors.Is(err, ErrLockConflict)
}

// rollback rolls x back; asked is state.commitSent.
func rollback(ctx context.Context, c Coordinator, x string, asked bool) (status protocol.GlobalStatus, conflict, err error) {
	ctx, cancel := withGracePeriod(ctx)
	defer cancel()
	if teller, ok := c.(ConflictTeller); ok {
		status, conflict, err = teller.RollbackTelling(ctx, x)
	} else {
		status, err = c.Rollback(ctx, x)
	}
	if err != nil {
		return status, nil, fmt.Errorf("rollback of %s: %w", x, err)
	}
	return status, conflict, rollbackOutcome(x, status, asked)
}

// withGracePeriod returns a context that ends rollbackWait after ctx, or rollbackWait from now if ctx has ended.
func withGracePeriod(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() != nil { // the coordinator's client divides a time that it knows
		return context.WithTimeout(context.WithoutCancel(ctx), rollbackWait)
	}
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		timer := time.NewTimer(rollbackWait)
		defer timer.Stop()
		select {
		case <-timer.C:
			cancel()
		case <-longer.Done():
		}
	})
	return longer, func() {
		stop()
		cancel()
	}
}
