package tm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
)

// Commit commits the transaction. A nil result means that the coordinator has decided to commit, although branches may
// still be committing. Like Run, Commit first waits for the functions of [Go], and rolls back if a write or call of
// its own is still running.
//
// Commit rolls back instead, and returns the reason, if the timeout has passed (ErrTimedOut), if a participant
// prevented the commit (ErrRollbackOnly), or if ctx has ended.
//
// Any other error is an *Outcome or comes from the Coordinator. If the request failed, the error wraps
// ErrOutcomeUnknown, unless the request was certainly not carried out. In that case the transaction rolls back when its
// timeout passes.
//
// Commit is safe to retry. Once a request may have been carried out, later calls only ask the coordinator for the
// outcome.
func (t *Tx) Commit(ctx context.Context) error {
	t.running.Store(true) // makes Shutdown wait for this call
	defer t.running.Store(false)
	// If the caller is itself a task (a function started with Go), the commit must
	// not wait for it or cancel it.
	done := t.scope.Decide(ctx)
	defer done()
	err := withDocLink(t.commit(ctx, t.requestCommit))
	// The hooks must complete before stopTasks. Otherwise a cancelled task that calls Rollback would run them with its
	// cancelled context.
	t.complete(ctx, err)
	if t.hasEnded() {
		t.stopTasks(ctx)
	}
	return err
}

// commit does the work of Commit, except for the completion hooks. It prepares the transaction, unless an earlier
// commit request may have been carried out, and then calls request to send the commit request.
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
	certainlyNotCarriedOut := errors.Is(err, ErrUnavailable) && !t.commitSent()
	if certainlyNotCarriedOut { // reopen the transaction, so that Commit can be retried
		t.unprepare()
	} else {
		t.end()
	}

	t.reportCommit(ctx, err)
	return err
}

// rollbackInstead rolls the transaction back because cause prevents its commit. It returns the error for the caller of
// the commit.
func (t *Tx) rollbackInstead(ctx context.Context, cause error) error {
	conflict, rollbackErr := t.rollback(ctx, cause, false /* slow */)
	err := errors.Join(cause, rollbackErr)
	if errors.Is(err, inflight.ErrTask) && !errors.Is(err, ErrLockConflict) {
		// A failed function of Go is treated like a failed function of Run: add the lock conflict that the coordinator
		// reported.
		err = errors.Join(err, conflict)
	}
	t.reportCommit(ctx, err)
	return err
}

// requestCommit sends the commit request, and updates the state from the response. After an error that leaves open
// whether the coordinator carried the request out, it returns ErrOutcomeUnknown.
func (t *Tx) requestCommit(ctx context.Context) error {
	check := t.newCheck() // the list of known work, which the coordinator compares with the branches
	status, err := t.manager.coordinator.Commit(check.With(ctx), t.xid)
	t.manager.degrade.record(ctx, err) // counts towards Config.DegradeCheck

	unknownXID := err == nil && status == protocol.StatusFinished
	switch {
	case unknownXID && !t.commitSent():
		// No request can have committed the transaction.
		return t.verifiedOutcome(ctx, status, check)
	case unknownXID || errors.Is(err, ErrNotFound):
		// An earlier request may have committed the transaction before the coordinator forgot it.
		t.apply(requestSent)
		return forgottenOutcome(t.xid)
	case err == nil:
		outcome := t.verifiedOutcome(ctx, status, check)
		if outcome == nil {
			t.confirm(commitConfirmed, status)
		} else {
			t.apply(requestSent)
		}
		return t.applyVerdict(ctx, check, outcome)
	case !certainlyNotCommitted(err) || t.commitSent():
		// This request or an earlier one may have committed the transaction.
		t.apply(requestSent)
		err = fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	return fmt.Errorf("commit of %s: %w", t.xid, err)
}

// verifiedOutcome converts the coordinator's answer to a commit into an error, like commitOutcome, and checks that the
// answer covers every branch that this process knows of.
func (t *Tx) verifiedOutcome(ctx context.Context, status protocol.GlobalStatus, check *txlabel.Check) error {
	outcome := commitOutcome(t.xid, status)
	switch {
	case outcome == nil:
		return t.verifyCommit(status, check)
	case errors.Is(outcome, ErrRolledBack):
		return cmp.Or(t.verifyRollback(ctx, "commit", status, check, check.InDoubt || t.commitSent()), outcome)
	}
	return outcome
}

// requestCommitForRun sends the commit request for Run, whose caller has no Tx and so cannot retry the commit. If ctx
// ends during the request, requestCommitForRun still tries to end the transaction. Otherwise its rows would stay locked
// until the timeout.
func (t *Tx) requestCommitForRun(ctx context.Context) error {
	err := t.requestCommit(ctx)
	switch {
	case err == nil, ctx.Err() == nil, errors.As(err, new(*Outcome)):
		// The end of ctx did not interrupt the request.
		return err
	case !t.commitSent():
		_, rollbackErr := t.rollback(ctx, err, false /* slow */)
		return errors.Join(err, rollbackErr)
	case time.Until(t.deadline()) <= rollbackGracePeriod:
		// The timeout will end the transaction just as quickly. This is the usual case after ctx has reached its
		// deadline.
		return err
	}

	// The first request may still arrive, so repeat the commit instead of rolling back. Not every coordinator
	// serializes a commit and a rollback that race.
	ctx, cancel := withGracePeriod(ctx)
	defer cancel()
	check := new(txlabel.Check)
	status, statusErr := t.manager.coordinator.Status(check.With(ctx), t.xid) // unlike a commit request, Status does not wait for phase two
	if statusErr != nil || status == protocol.StatusFinished {
		return err // the outcome is still unknown
	}
	var retryErr error
	if status == protocol.StatusBegin {
		retryErr = t.requestCommit(ctx)
	} else {
		retryErr = t.verifiedOutcome(ctx, status, check)
	}
	if errors.Is(retryErr, ErrOutcomeUnknown) {
		return err
	}
	return retryErr
}

// certainlyNotCommitted reports whether err, the error of a commit request, proves that the request did not commit the
// transaction.
func certainlyNotCommitted(err error) bool {
	var unavailable *Unavailable
	if errors.As(err, &unavailable) {
		return unavailable.SafeToRetry
	}
	return errors.Is(err, ErrTimedOut)
}
