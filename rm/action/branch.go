package action

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/internal/sharecheck"
)

// This file registers the branch of an action, and prepares the context of its phase
// one. An action is either a TCC action or a compensable call, which takes effect at
// once and has a function that undoes it. The branch type of a compensable call is
// TypeSagaAnnotation.

// ErrNoTransaction means that phase one was called with a context that carries no global transaction, so nothing
// would ever end its branch.
var ErrNoTransaction = errors.New("no global transaction in the context; call it inside tm.Run, with the context that Run gives")

type branchKey struct{}

// WithBranch returns a copy of ctx that carries b, the branch for which an action's function is called. BranchFrom
// reads it back.
func WithBranch(ctx context.Context, b rm.Branch) context.Context {
	return context.WithValue(ctx, branchKey{}, b)
}

// BranchFrom returns the branch that an action's function was called for; ok is
// false outside of one.
func BranchFrom(ctx context.Context) (b rm.Branch, ok bool) {
	b, ok = ctx.Value(branchKey{}).(rm.Branch)
	return b, ok
}

var errInSaga = errors.New("a step of a saga cannot have a branch, as nothing would confirm or undo it: " +
	"make the call in a transaction of its own (tm.RequiresNew), and undo it in the step's compensation")

var (
	errBelowRunInTry = errors.New("this service was called by a Run in a try, so the action would be confirmed before the try: " +
		"call the service outside of that Run, or give the Run the propagation tm.Supports")
	errRunRolledBack = errors.New("the Run that called it has rolled back")
)

// compensatedKey is the context key that WithCompensation sets. Its value is the saga step's own context, so that a
// later call can check whether that step has ended.
type compensatedKey struct{}

// WithCompensation returns a context that declares that the current saga step has a compensation, which undoes all the
// step's work. Compensable calls are then allowed in the step, and their own Compensate function is never called.
//
// The saga engine makes this declaration for step functions that run in its process. A service that a step calls over
// the network must call WithCompensation itself.
func WithCompensation(ctx context.Context) context.Context {
	return context.WithValue(ctx, compensatedKey{}, ctx)
}

// registerInSagaStep implements Register for a call inside a saga step. It allows only compensable calls, and only under
// WithCompensation.
//
// The branch is not registered with the coordinator. The coordinator would send no phase-two request for it, and
// refuses new branches while it retries a saga.
func registerInSagaStep(ctx context.Context, b rm.Branch) (context.Context, error) {
	if b.Type != protocol.TypeSagaAnnotation {
		return ctx, errInSaga
	}
	step, ok := ctx.Value(compensatedKey{}).(context.Context)
	if !ok || xid.Active(step) != b.XID {
		return ctx, fmt.Errorf("%w; if that compensation exists, action.WithCompensation allows the call", errInSaga)
	}
	if err := cmp.Or(step.Err(), ctx.Err()); err != nil { // A step that has ended may already have been compensated.
		return ctx, fmt.Errorf("the saga's step is over: %w", err)
	}
	b.ID = 1 + rand.Int64N(math.MaxInt64) // Package fence detects repeated calls by branch ID, so each call needs a distinct ID.
	return context.WithValue(WithBranch(ctx, b), phaseOneKey{}, &phaseOne{branch: b}), nil
}

// Register registers a branch of the global transaction that ctx carries, and stores
// env and arg with the branch for phase two. It returns the context in which to run
// phase one, with [Running.Run]. Inside a saga step, it registers nothing, and allows
// only compensable calls under WithCompensation.
func (r *Running) Register(ctx context.Context, c rm.Coordinator, kind protocol.BranchType, env Environment, arg any) (context.Context, error) {
	var run *inflight.NestedTries
	if xid.Enclosing(ctx).IsTry() {
		ctx, run = inflight.LeaveRun(ctx)
		if run == nil {
			return ctx, errBelowRunInTry
		}
	}
	b := rm.Branch{XID: xid.Active(ctx), Type: kind, ResourceID: env.Action}
	if b.XID == "" {
		return ctx, ErrNoTransaction
	}
	data, err := encodeChecked(env, arg)
	if err != nil {
		return ctx, err
	}
	b.ApplicationData = data
	if xid.ActiveType(ctx) == xid.TypeSaga {
		return registerInSagaStep(ctx, b)
	}
	p := &phaseOne{coordinator: c, env: env, scope: inflight.ScopeOf(ctx), failures: &r.failures, branch: b, data: data}
	if failed := r.failures.take(p, arg); failed != nil {
		p = failed
		err = p.repeat(ctx)
	} else {
		err = p.register(ctx)
	}
	if err != nil {
		return ctx, err
	}
	if outer := phaseOneOf(ctx); outer != nil && outer.branch.XID == b.XID {
		outer.addNested(p)
	}
	if run != nil {
		run.Add(func(ctx context.Context) { _ = p.finish(ctx, errRunRolledBack) }) // It fails the scope if it cannot cancel.
	}
	inflight.NoteOpaqueBranch(b.XID)
	ctx = sqlctx.WithAction(p.calls.Bind(ctx), &sqlctx.Action{XID: b.XID})
	return context.WithValue(PhaseOne(ctx, p.branch), phaseOneKey{}, p), nil
}

// PhaseOne returns the context in which to run phase one of the registered branch b. AT and XA data sources do not
// register branches for work done with this context. The action's phase two undoes that work, and it must not be undone
// twice.
func PhaseOne(ctx context.Context, b rm.Branch) context.Context {
	return WithBranch(xid.WithBranchType(ctx, b.Type.String()), b)
}

// Share replaces the argument that phase two will get for the branch that ctx carries. Use it to pass on a result of
// phase one, such as a booking number. Call it in phase one, before you make final the change that phase two needs to
// know about.
//
// Share returns the errors of rm.Coordinator.ReportBranch. If it fails, phase one must fail too. The equivalent in Java
// is BusinessActionContextUtil.addContext.
func Share[T any](ctx context.Context, arg T) error {
	p := phaseOneOf(ctx)
	if p == nil {
		return errors.New("share an argument with phase two: call it in phase one, with the context given there")
	}
	if p.coordinator == nil { // in a step of a saga there is no phase two
		return nil
	}
	if err := p.shareArgument(ctx, arg); err != nil {
		return fmt.Errorf("share an argument with phase two of branch %d: %w", p.branch.ID, err)
	}
	return nil
}

// shareArgument checks and encodes arg, and sends it to the coordinator as the branch's new application data.
func (p *phaseOne) shareArgument(ctx context.Context, arg any) error {
	if err := sharecheck.Check(ctx, p.branch.ID, arg); err != nil {
		return err
	}
	data, err := encodeChecked(p.env, arg)
	if err != nil {
		return err
	}
	return p.share(ctx, data)
}
