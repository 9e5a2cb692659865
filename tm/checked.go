package tm

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Go runs fn in a new goroutine, as a part of the transaction of ctx. The commit waits for it, and in a called service
// so does the reply. If fn fails or panics, the transaction rolls back, or the reply becomes an error.
// The contexts of the other functions are then cancelled, and Run or the reply waits up to 3 s for them to return.
// A retry begins only when they have. fn may itself call Tx.Commit or Tx.Rollback, with the context that it was given:
// that call does not wait for fn.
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
func AcceptErrors(ctx context.Context) context.Context { return inflight.AcceptErrors(ctx) }

var errCannotCheck = fmt.Errorf("%w: it is Seata's or an older Qiao, and cannot check transactions; upgrade it, or unset tm.Config.Checked", ErrRefused)

// newCheck returns what the commit request says about the transaction's work.
func (t *Tx) newCheck() *txlabel.Check {
	scope := t.work
	if scope.Idle() && !scope.Checked() {
		return new(txlabel.Check)
	}
	return &txlabel.Check{Commit: ext.Commit{Receipt: new(scope.Receipt()), Checked: scope.Checked()}}
}

// applyVerdict reports the result of the comparison, and adds it to outcome, the error of an answered commit.
func (t *Tx) applyVerdict(ctx context.Context, check *txlabel.Check, outcome error) error {
	switch {
	case check.Mismatch != "" && check.Checked && outcome != nil:
		hazard.Log(ctx, ext.Hazard{Kind: check.Kind.WhenRefused(), XID: t.xid, Cause: check.Mismatch})
		return fmt.Errorf("%w: %w: %s", outcome, ErrMismatch, check.Mismatch)
	case check.Mismatch != "":
		hazard.Log(ctx, ext.Hazard{Kind: check.Kind, XID: t.xid, Cause: check.Mismatch})
	case check.Checked && check.Answered && !check.Compared && outcome == nil:
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardUnchecked, XID: t.xid, Cause: "an older node has committed the transaction without comparing its receipt"})
	}
	return outcome
}
