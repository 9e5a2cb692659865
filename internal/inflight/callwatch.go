package inflight

import (
	"context"
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// CallWatch notices whether the calls of a part of a scope, such as a TCC try, have left branches in other services.
type CallWatch struct{ hasBranches atomic.Bool }

type callWatchKey struct{}

// Bind returns a context whose calls w watches.
func (w *CallWatch) Bind(ctx context.Context) context.Context {
	return context.WithValue(ctx, callWatchKey{}, w)
}

// HasBranches reports whether the receipt of a watched call has counted a branch.
func (w *CallWatch) HasBranches() bool { return w.hasBranches.Load() }

// callWatchOf returns the CallWatch of ctx, or nil.
func callWatchOf(ctx context.Context) *CallWatch {
	w, _ := ctx.Value(callWatchKey{}).(*CallWatch)
	return w
}

// note records the receipt of a watched call. w may be nil.
func (w *CallWatch) note(r ext.Receipt) {
	if w != nil && r.HasWork() {
		w.hasBranches.Store(true)
	}
}
