package tm

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/safeguard"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Go runs fn in a new goroutine as part of the transaction of ctx. The commit waits for fn. In a called service, the
// handler's reply waits for it.
//
// If fn fails or panics, the transaction rolls back, or in a called service the reply becomes an error. The contexts of
// the other functions started with Go are then cancelled, and Run or the reply waits up to 3 s for them to return. A
// retry begins only after all of them have returned.
//
// fn may itself call Tx.Commit or Tx.Rollback with the context that it was given. That call does not wait for fn.
//
// The context of fn keeps the deadline of ctx, but is not cancelled when ctx is. So fn survives a deferred cancel or a
// timeout middleware.
//
// If there is no commit or reply that would wait for fn, for example outside of a transaction, Go calls fn
// synchronously and returns its error. Otherwise an error means that fn was not started, because another function
// started with Go has failed, or because the transaction's function or the handler has already returned.
func Go(ctx context.Context, fn func(ctx context.Context) error) error {
	if scope := inflight.ScopeOf(ctx); scope != nil {
		return scope.Go(ctx, fn)
	}
	return fn(ctx)
}

// stopTasks cancels the functions started with Go (the "tasks"), and waits up to 3 s for them to return.
func (t *Tx) stopTasks(ctx context.Context) { t.scope.StopTasks(ctx, t.manager.log) }

// AcceptErrors returns a context for calls whose work should commit even if they return an error, such as a payment
// service that records a declined payment. Without AcceptErrors, such work counts as a mismatch (see ErrMismatch). A
// call whose reply is lost is never accepted.
//
// AcceptErrors also accepts an exception that a Java service hides behind a success status: see ErrHiddenError.
func AcceptErrors(ctx context.Context) context.Context { return inflight.AcceptErrors(ctx) }

var errCannotCheck = fmt.Errorf("%w: it is Seata's, and cannot check transactions; "+
	"use Qiao's coordinator, or set Without: client.CheckedCommits in the client's Config", ErrRefused)

// newCheck builds Qiao's additions to the commit request. The main one is the
// receipt: the list of the work that this process knows of, which the coordinator
// compares with the registered branches. For example, if a proxy has repeated a
// call, the coordinator has two branches while the receipt lists one. Such a
// mismatch prevents the commit of a checked transaction (client.CheckedCommits). Otherwise
// it is only reported as a hazard, a sign that the transaction may not be atomic.
//
// The client writes the result of the comparison into the returned Check. An
// unchecked transaction that has done no work sends no receipt.
func (t *Tx) newCheck() *txlabel.Check {
	scope := t.scope // the record of this process's writes and calls in the transaction
	extension := ext.Commit{RollbackOnXAFailure: !t.manager.without.Has(safeguard.PreparedBranches), Repeatable: t.repeatable}
	if !scope.Idle() || scope.Checked() {
		extension.Receipt = new(scope.Receipt())
		extension.Checked = scope.Checked()
		extension.Calls = scope.CallNames()
		// Java services send no receipts. Periods says when calls to such services
		// failed, so that the coordinator can tell from the order of registration
		// whether a failed call has left a branch.
		extension.Periods = scope.Periods()
		extension.RollbackOnFailedCalls = extension.Periods != ""
	}
	return &txlabel.Check{Commit: extension}
}

// applyVerdict handles the result of the coordinator's comparison of the receipt with the branches. outcome is the
// error derived from the commit response, or nil if the transaction committed.
//
// If a mismatch made the coordinator refuse a checked commit, applyVerdict adds ErrMismatch to outcome. Otherwise it
// returns outcome unchanged. It also logs every mismatch, and reports a checked commit that was not compared.
func (t *Tx) applyVerdict(ctx context.Context, check *txlabel.Check, outcome error) error {
	report := ext.Hazard{Kind: check.Kind, XID: t.xid, Cause: check.Mismatch, BusinessKey: t.businessKey, Call: check.Call}
	refusedForMismatch := check.Mismatch != "" && check.Checked && outcome != nil
	committedUncompared := outcome == nil && check.Checked && check.Answered && !check.Compared
	switch {
	case check.Invalid.Reason != "" && outcome != nil:
		return fmt.Errorf("%w: %w%s", outcome, check.Invalid.Err(), t.keySuffix())
	case refusedForMismatch:
		report.Kind = check.Kind.WhenRefused()
		hazard.Log(ctx, report)
		t.mu.Lock()
		defer t.mu.Unlock()
		// Remember the call for the next attempt, in case Run retries.
		t.orphanedCall = check.Call
		return fmt.Errorf("%w: %w: %s%s%s", outcome, ErrMismatch, check.Mismatch, t.keySuffix(), mismatchRemedy(check.Kind))
	case check.Mismatch != "":
		hazard.Log(ctx, report)
	case committedUncompared:
		report.Kind = ext.HazardUnchecked
		report.Cause = "the coordinator has committed the transaction without comparing its receipt"
		hazard.Report(ctx, report)
	}
	return outcome
}

// mismatchRemedy returns the advice to append to a mismatch error. Only an orphan (a branch that the receipt does not
// list) gets advice. A lost branch gets none, because the fault is in the coordinator's store.
func mismatchRemedy(kind ext.HazardKind) string {
	if kind != ext.HazardOrphan {
		return ""
	}
	return "; the call was repeated, for example by a proxy, or failed after it had written; " +
		"if the service writes and answers with an error on purpose, a retry fails again: " +
		"call it with tm.AcceptErrors(ctx) to commit that write, or return its error to roll back"
}

// keySuffix returns the business key formatted for the end of an error message, or "" if the transaction has none.
func (t *Tx) keySuffix() string {
	if t.businessKey == "" {
		return ""
	}
	return fmt.Sprintf(" (business key %q)", t.businessKey)
}
