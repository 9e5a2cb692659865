package sqlctx

import (
	"context"
	"errors"
	"sync/atomic"
)

type actionKey struct{}

// Action marks the context of a try, a confirm, a cancel or a compensable call. Such a function may be repeated, or run
// without its try, so a strict data source refuses its writes outside of a fence's local transaction.
type Action struct {
	// XID is the action's global transaction.
	XID string
	// TryFailed is true in the cancel of a try that is known not to have succeeded.
	TryFailed bool
	// TryRefused is true in the cancel of a try whose write was refused. There is no write to undo.
	TryRefused bool
	// refusal is the error of the first refused write.
	refusal atomic.Pointer[error]
}

// ErrNothingToUndo is a part of the refusal of a write under Action.TryRefused. A statement that returns no rows is skipped
// instead, so that the cancel can finish its other work.
var ErrNothingToUndo = errors.New("its try has written nothing")

// WithAction returns a context that carries a.
func WithAction(ctx context.Context, a *Action) context.Context {
	return context.WithValue(ctx, actionKey{}, a)
}

// WithoutAction returns a context without the mark of WithAction.
func WithoutAction(ctx context.Context) context.Context {
	if ActionOf(ctx) == nil {
		return ctx
	}
	return WithAction(ctx, nil)
}

// ActionOf returns the Action that ctx carries, or nil.
func ActionOf(ctx context.Context) *Action {
	a, _ := ctx.Value(actionKey{}).(*Action)
	return a
}

// Refuse records that a data source has refused a write with err.
func (a *Action) Refuse(err error) { a.refusal.CompareAndSwap(nil, &err) }

// Refusal returns the first error that was passed to Refuse, or nil. a may be nil.
func (a *Action) Refusal() error {
	if a == nil || a.refusal.Load() == nil {
		return nil
	}
	return *a.refusal.Load()
}
