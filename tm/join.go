package tm

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// errIrreversible is added to the error of a Run whose rollback has missed a write.
var errIrreversible = fmt.Errorf("%w: the rollback has not undone a local transaction that began outside of Run; "+
	"begin it inside, or undo it in the compensation or cancel and do not return saga.NotDone", ErrHeuristic)

// join runs fn as a part of the transaction that ctx carries.
func (m *Manager) join(ctx context.Context, opts Options, fn func(ctx context.Context) error) error {
	if xid.ActiveType(ctx) != xid.TypeAT && !m.Degraded() {
		return m.runEnclosed(ctx, opts, fn)
	}
	// A handler cannot know whether its Run will join. So if its outermost Run fails, the writes must not commit.
	ctx, done := inflight.ScopeOf(ctx).EnterRun(ctx, opts.Name)
	failed := true // stays if fn panics
	defer func() { done(failed) }()
	err := fn(ctx)
	failed = err != nil && opts.rollsBack(err)
	return err
}

// runEnclosed runs fn in a saga's step or a try. Writes there do not become branches, so fn gets a transaction of its own.
func (m *Manager) runEnclosed(ctx context.Context, opts Options, fn func(ctx context.Context) error) error {
	if deadline, ok := ctx.Deadline(); ok && opts.Timeout == 0 { // A step may take longer than the default timeout.
		const maxTimeout = (math.MaxInt32 - 1) * time.Millisecond
		opts.Timeout = min(max(time.Until(deadline), time.Millisecond), maxTimeout)
	}
	enclosure := xid.Enclosure{XID: xid.Active(ctx), BranchType: xid.ActiveType(ctx)}
	if enclosure.IsTry() {
		opts.Hooks = nil // Hooks expect the outer decision, so they are ignored, as in a Run that joins.
		if t := txFromContext(ctx); t != nil {
			ctx = context.WithValue(ctx, enclosingTxKey{}, t)
		}
	}
	var scope *inflight.Scope // the scope of the latest attempt
	tries := inflight.NewNestedTries(ctx)
	cancelTries := func() {
		if scope.RolledBack() {
			tries.Cancel(ctx)
		}
	}
	defer cancelTries()
	err := m.launchWithRetries(ctx, opts, origin{inTry: enclosure.IsTry()}, func(ctx context.Context) error {
		cancelTries() // A retry first cancels the actions of the previous attempt.
		scope = inflight.ScopeOf(ctx)
		return fn(tries.Bind(xid.Within(ctx, enclosure)))
	})

	const withoutRollback = "use the propagation tm.Supports if its writes need no rollback"
	var conflict interface{ HeldBy(xid string) bool } // a *rm.LockConflict
	switch {
	case err != nil && scope.Irreversible():
		return joinErrors(nonRetryable(err), errIrreversible)
	case errors.As(err, &conflict) && conflict.HeldBy(enclosure.XID):
		return nonRetryable(fmt.Errorf("%w; a Run in a try waits for the try's own transaction: "+
			"call the try before you change the row, or %s", err, withoutRollback))
	case errors.Is(err, ErrDeadlock):
		// Do not retry unasked. Even in an idempotent step, fn may consume its input, such as a request's body.
		return fmt.Errorf("%w; a Run in a saga step or a try holds global locks: change rows in a fixed order, set Options.Retries, "+
			"or %s", err, withoutRollback)
	}
	return err
}

var errUncheckedActions = errors.New("a Run in a try has called a service that may have started an action, which this " +
	"coordinator would confirm before the try: call the service outside of that Run, give the Run the propagation " +
	"tm.Supports, or use a current Qiao server; call a third party with the context of tm.Suspend")

// refuseUncheckedActions prevents the commit of a Run in a try if that could confirm an action of a called service.
func (t *Tx) refuseUncheckedActions() {
	if t.actionsUnchecked && t.scope.MayHaveStartedActions() {
		t.setRollbackOnly(errUncheckedActions)
	}
}

type enclosingTxKey struct{}

// enclosingTx returns the Tx with the XID x, if ctx belongs to a Run inside one of its tries. Otherwise it returns nil.
func enclosingTx(ctx context.Context, x string) *Tx {
	t, _ := ctx.Value(enclosingTxKey{}).(*Tx)
	if t == nil || t.xid != x {
		return nil
	}
	return t
}

// ifCommitted returns a callback that calls fn only if t has committed. It returns nil if fn is nil.
func (t *Tx) ifCommitted(fn func(context.Context, Info)) func(context.Context, Info) {
	if fn == nil {
		return nil
	}
	return func(ctx context.Context, info Info) {
		if s, _ := t.current(); s == committed {
			fn(ctx, info)
		}
	}
}
