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

// rollbackGracePeriod limits how long a rollback request may continue after the caller's context has ended. If it has not
// succeeded by then, the coordinator rolls back at the transaction's timeout.
const rollbackGracePeriod = 10 * time.Second

// Rollback rolls the transaction back. It works even if ctx has ended, and then takes at most 10 s more. Any error is
// an *Outcome or comes from the Coordinator. If the coordinator did not receive the request, it rolls back when the
// timeout passes. Rollback is safe to retry.
//
// If the coordinator's store has lost branches of this process, Rollback undoes them itself. If that fails, or if work of
// called services may remain, the error wraps ErrHeuristic or ErrOutcomeUnknown.
//
// It is also safe to defer. After a successful Commit, it does nothing and returns ErrCommitted. After a Commit with an
// unknown outcome, Rollback may come too late. The error then wraps ErrHeuristic, or ErrOutcomeUnknown if the
// coordinator has forgotten the transaction.
//
// To have the coordinator record the reason for the rollback, call SetRollbackOnly first.
func (t *Tx) Rollback(ctx context.Context) error {
	if s, status := t.current(); s == committed {
		return &Outcome{XID: t.xid, Asked: "rollback", Status: status, kinds: []error{ErrCommitted, ErrHeuristic}}
	}
	var cause error
	if marked := t.rollbackOnly.Load(); marked != nil {
		cause = *marked
	}
	// If the caller is itself a task (a function started with Go), the rollback must
	// not wait for it or cancel it.
	done := t.scope.Decide(ctx)
	defer done()
	_, err := t.rollback(ctx, cause, false /* slow */)
	// Run the completion hooks before stopTasks. Otherwise a cancelled task that
	// calls Rollback would run them with its cancelled context.
	t.complete(ctx, err)
	t.stopTasks(ctx)
	return err
}

// rollback does the work of Rollback, except for the completion hooks. slow is true if cause is a timeout (see
// TookTooLong). The result conflict is a participant's lock conflict, if the coordinator reports one.
func (t *Tx) rollback(ctx context.Context, cause error, slow bool) (conflict, err error) {
	t.scope.Fail(ErrRolledBack) // from now on, Go starts no more functions
	t.beforeRollback(ctx)
	if slow || t.expired() || callerGaveUp(ctx, t.started) {
		ctx = context.WithValue(ctx, slowKey{}, true)
	}
	labelled := t.manager.withCause(ctx, cause)
	if txlabel.Cause.From(labelled) != "" { // Config.RollbackCause may want nothing recorded.
		labelled = txlabel.FailedCall.With(labelled, string(t.scope.FailedCall()))
	}
	check := new(txlabel.Check)
	status, conflict, err := sendRollback(check.With(labelled), t.manager.coordinator, t.xid, t.commitSent())
	if err == nil {
		err = t.verifyRollback(ctx, "rollback", status, check, t.commitSent())
	}
	if err == nil {
		t.confirm(rollbackConfirmed, status)
	}
	t.end()
	t.reportRollback(ctx, status, err)
	return conflict, err
}

// withCause returns a context that makes a rollback request carry the text of cause, for the coordinator to record.
// cause may be nil.
func (m *Manager) withCause(ctx context.Context, cause error) context.Context {
	var text string
	switch {
	case cause == nil:
	case m.cfg.RollbackCause != nil:
		m.callHook("rollback cause", func() { text = m.cfg.RollbackCause(cause) })
	default:
		text = fmt.Sprint(cause) // Sprint recovers if the Error method panics, as it may on a nil pointer
	}
	return txlabel.Cause.With(ctx, errdoc.Strip(text))
}

// slowKey is the context key that TookTooLong reads.
type slowKey struct{}

// TookTooLong reports whether a rollback was caused by slowness: the transaction timed out, its caller stopped waiting,
// or one of its calls timed out. Implementations of Coordinator.Rollback call it with their context. The coordinator
// shows such rollbacks to its operator.
func TookTooLong(ctx context.Context) bool { return ctx.Value(slowKey{}) != nil }

// minSlowCancel is the minimum age at which a cancelled transaction counts as too slow for its caller. An earlier
// cancellation is assumed to have another reason.
const minSlowCancel = time.Second

// callerGaveUp reports whether the caller stopped waiting for a transaction that began at started: ctx has passed its
// deadline, or is cancelled and the transaction is at least minSlowCancel old.
func callerGaveUp(ctx context.Context, started time.Time) bool {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return true
	}
	return ctx.Err() != nil && time.Since(started) >= minSlowCancel
}

// isSlow reports whether err is a timeout. A timeout while waiting for a row lock is excluded, because lock conflicts
// are counted separately.
func isSlow(err error) bool {
	var timeoutErr interface{ Timeout() bool }
	timedOut := errors.Is(err, context.DeadlineExceeded) || errors.As(err, &timeoutErr) && timeoutErr.Timeout()
	return timedOut && !errors.Is(err, ErrLockConflict)
}

// sendRollback sends the rollback request for transaction x. The request may continue for rollbackGracePeriod after ctx
// has ended. commitSent is true if a commit request may have been carried out (see state.commitSent).
func sendRollback(ctx context.Context, c Coordinator, x string, commitSent bool) (status protocol.GlobalStatus, conflict, err error) {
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
	return status, conflict, rollbackOutcome(x, status, commitSent)
}

// withGracePeriod returns a context that ends rollbackGracePeriod after ctx, or rollbackGracePeriod from now if ctx has ended.
func withGracePeriod(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() != nil { // use an explicit deadline, which the client needs to divide up the remaining time
		return context.WithTimeout(context.WithoutCancel(ctx), rollbackGracePeriod)
	}
	extended, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		timer := time.NewTimer(rollbackGracePeriod)
		defer timer.Stop()
		select {
		case <-timer.C:
			cancel()
		case <-extended.Done():
		}
	})
	return extended, func() {
		stop()
		cancel()
	}
}
