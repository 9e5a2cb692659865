package tm

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Go runs fn in a new goroutine, as a part of the transaction of ctx. The commit waits for it, and in a called service
// so does the reply. If fn fails or panics, the transaction rolls back, or the reply becomes an error.
// The contexts of the other functions are then cancelled, and Run or the reply waits up to 3 s for them to return.
// A retry begins only when they have. fn may itself call Tx.Commit or Tx.Rollback, with the context that it was given:
// that call does not wait for fn.
//
// Under client.Config.Preset, the context of fn keeps the deadline of ctx, but does not end when ctx is cancelled. So fn
// survives a deferred cancel, and a time-out middleware.
//
// Where nothing would wait, as outside of a transaction, Go calls fn itself and returns its error. Otherwise an error
// means that fn does not run, because another one has failed, or the function or handler has returned.
func Go(ctx context.Context, fn func(ctx context.Context) error) error {
	if scope := inflight.ScopeOf(ctx); scope != nil {
		return scope.Go(ctx, fn)
	}
	return fn(ctx)
}

// stopTasks cancels the functions of Go, and waits a moment for them.
func (t *Tx) stopTasks(ctx context.Context) { t.work.StopTasks(ctx, t.manager.log) }

// AcceptErrors returns a context for calls whose work is to commit even if they answer with an error, such as a
// payment that records its refusal. Without it such work is a mismatch. A call whose reply is lost is never accepted.
// It also accepts an exception that a Java service hides behind a success status: see ErrHiddenError.
func AcceptErrors(ctx context.Context) context.Context { return inflight.AcceptErrors(ctx) }

var errCannotCheck = fmt.Errorf("%w: it is Seata's or an older Qiao, and cannot check transactions; "+
	"upgrade it, or unset tm.Config.Checked and, under a preset, set Without: client.CheckedCommits", ErrRefused)

// newCheck returns what the commit request says about the transaction's work.
func (t *Tx) newCheck() *txlabel.Check {
	scope := t.work
	commit := ext.Commit{RollbackOnXAFailure: scope.Has(preset.PreparedBranches)}
	if !scope.Idle() || scope.Checked() {
		commit.Receipt = new(scope.Receipt())
		commit.Checked = scope.Checked()
		commit.Calls = scope.CallNames()
		commit.Periods = scope.Periods()
		commit.RollbackOnFailedCalls = commit.Periods != "" && scope.Has(preset.SuccessfulCalls)
	}
	return &txlabel.Check{Commit: commit}
}

// applyVerdict reports the result of the comparison, and adds it to outcome, the error of an answered commit.
func (t *Tx) applyVerdict(ctx context.Context, check *txlabel.Check, outcome error) error {
	found := ext.Hazard{Kind: check.Kind, XID: t.xid, Cause: check.Mismatch, BusinessKey: t.key, Call: check.Call}
	switch {
	case check.Mismatch != "" && check.Checked && outcome != nil:
		found.Kind = check.Kind.WhenRefused()
		hazard.Log(ctx, found)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.orphaned = check.Call
		return fmt.Errorf("%w: %w: %s%s%s", outcome, ErrMismatch, check.Mismatch, t.keySuffix(), mismatchRemedy(check.Kind))
	case check.Mismatch != "":
		t.commitReported.Store(true)
		hazard.Log(ctx, found)
	case check.Checked && check.Answered && !check.Compared && outcome == nil:
		found.Kind = ext.HazardUnchecked
		found.Cause = "an older node has committed the transaction without comparing its receipt"
		hazard.Report(ctx, found)
	}
	return outcome
}

// mismatchRemedy returns the advice that ends the error of a mismatch. A lost branch gets none, because the fault is in
// the coordinator's store.
func mismatchRemedy(kind ext.HazardKind) string {
	if kind != ext.HazardOrphan {
		return ""
	}
	return "; if the service writes and answers with an error on purpose, a retry fails again: " +
		"call it with tm.AcceptErrors(ctx) to commit that write, or return its error to roll back"
}

// keySuffix ends the error of a refusal with the business key, if there is one.
func (t *Tx) keySuffix() string {
	if t.key == "" {
		return ""
	}
	return fmt.Sprintf(" (business key %q)", t.key)
}
