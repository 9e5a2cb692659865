package tm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol"
)

// Commit commits the transaction; nil means that the coordinator has decided so, though branches may still be
// carrying it out. It rolls back instead, and returns why, when the time-out has passed (ErrTimedOut), when a
// participant prevented the commit (ErrRollbackOnly) or when ctx has ended. Other errors are an *Outcome or those of
// Coordinator; they wrap ErrOutcomeUnknown unless the request certainly was not carried out, in which case the
// time-out rolls back. Commit is safe to retry: once a request may have been carried out, it only asks how the
// transaction ends.
//
// Commit first waits for work that other goroutines have under way, as Run does.
func (t *Tx) Commit(ctx context.Context) error {
	t.running.Store(true)
	defer t.running.Store(false)
	done := t.work.Decide(ctx)
	defer done()
	err := withPointer(t.commit(ctx, t.requestCommit))
	t.complete(ctx, err) // first, or a cancelled task that rolls back would run the hooks with its context
	if t.hasEnded() {
		t.stopTasks(ctx)
	}
	return err
}

// commit is Commit without the completion hooks. request asks the coordinator.
func (t *Tx) commit(ctx context.Context, request func(context.Context) error) error {
	if s := t.apply(commitCalled); !s.commitSent() {
		if err := t.prepare(ctx); err != nil {
			return t.rollbackInstead(ctx, err)
		}
	}
	err := request(ctx)
	if outcome, ok := errors.AsType[*Outcome](err); ok && errors.Is(outcome, ErrRolledBack) {
		t.confirm(rollbackConfirmed, outcome.Status)
	}
	if errors.Is(err, ErrUnavailable) && !t.commitSent() {
		t.unprepare()
	} else {
		t.end()
	}
	if err == nil {
		t.reportHiddenError(ctx)
	}
	t.reportCommit(ctx, err)
	return err
}

// rollbackInstead ends a commit that cause prevents, and returns its error.
func (t *Tx) rollbackInstead(ctx context.Context, cause error) error {
	conflict, err := t.rollback(ctx, cause, false)
	err = errors.Join(cause, err)
	if errors.Is(err, inflight.ErrTask) && !errors.Is(err, ErrLockConflict) { // as for the error of Run's function
		err = errors.Join(err, conflict)
	}
	t.reportCommit(ctx, err)
	return err
}

func (t *Tx) requestCommit(ctx context.Context) error {
	check := t.newCheck()
	status, err := t.manager.coordinator.Commit(check.With(ctx), t.xid)
	t.manager.degrade.record(ctx, err)
	unknown := err == nil && status == protocol.StatusFinished
	switch {
	case unknown && !t.commitSent():
		return commitOutcome(t.xid, status)
	case unknown || errors.Is(err, ErrNotFound):
		t.apply(requestSent)
		return forgotten(t.xid)
	case err == nil:
		outcome := commitOutcome(t.xid, status)
		if outcome == nil {
			t.confirm(commitConfirmed, status)
		} else {
			t.apply(requestSent)
		}
		return t.applyVerdict(ctx, check, outcome)
	case !certainlyNotCommitted(err) || t.commitSent():
		t.apply(requestSent)
		err = fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	return fmt.Errorf("commit of %s: %w", t.xid, err)
}

// requestLastCommit is requestCommit for Run, whose caller cannot ask again. If ctx ends the request, it still ends the
// transaction, whose rows would otherwise stay locked until the time-out.
func (t *Tx) requestLastCommit(ctx context.Context) error {
	err := t.requestCommit(ctx)
	switch {
	case err == nil, ctx.Err() == nil, errors.As(err, new(*Outcome)):
		return err
	case !t.commitSent():
		_, failed := t.rollback(ctx, err, false)
		return errors.Join(err, failed)
	case time.Until(t.deadline()) <= rollbackWait: // as after a deadline of ctx: the time-out is just as quick
		return err
	}
	// The request may still arrive, so it is repeated: not every coordinator orders a commit and a rollback that race.
	ctx, cancel := withGracePeriod(ctx)
	defer cancel()
	status, failed := t.manager.coordinator.Status(ctx, t.xid) // unlike a commit, it does not wait for phase two
	var again error
	switch {
	case failed != nil, status == protocol.StatusFinished:
		return err
	case status == protocol.StatusBegin:
		again = t.requestCommit(ctx)
	default:
		again = commitOutcome(t.xid, status)
	}
	if errors.Is(again, ErrOutcomeUnknown) {
		return err
	}
	return again
}

// certainlyNotCommitted reads the error of a commit request.
func certainlyNotCommitted(err error) bool {
	var lost *Unavailable
	if errors.As(err, &lost) {
		return lost.SafeToRetry
	}
	return errors.Is(err, ErrTimedOut)
}
