// Package carrytest tests the receipts of a framework's filters, without a coordinator.
package carrytest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Func is a handler, or a call of one.
type Func = func(context.Context) error

// Tx stands for a transaction and its branches.
type Tx struct {
	scope *inflight.Scope
	mu    sync.Mutex
	marks []string
}

var lastID atomic.Int64

// Begin returns the caller's context in a new transaction.
func Begin(t *testing.T, checked bool) (context.Context, *Tx) {
	x := xid.New("carrytest:8091", lastID.Add(1))
	ctx, scope := inflight.Enter(xid.NewContext(t.Context(), x), ext.Call{XID: x, Path: "1.", Checked: checked})
	return ctx, &Tx{scope: scope}
}

// Write adds a branch in the scope of ctx.
func (tx *Tx) Write(ctx context.Context) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	scope := inflight.ScopeOf(ctx)
	tx.marks = append(tx.marks, scope.Mark())
	scope.Registered()
	return nil
}

// Branches says of each branch, in order, whether the caller's receipt leaves it "known", "unverified" or an "orphan".
func (tx *Tx) Branches() string {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	receipt := tx.scope.Receipt()
	var words []string
	for _, text := range tx.marks {
		switch m, marked := ext.ParseMark(text); {
		case slices.ContainsFunc(receipt.Scopes, func(w ext.Work) bool { return w.Scope == m.Scope }):
			words = append(words, "known")
		case !marked || slices.ContainsFunc(receipt.Unverified, func(path string) bool { return strings.HasPrefix(m.Path, path) }):
			words = append(words, "unverified")
		default:
			words = append(words, "orphan")
		}
	}
	return strings.Join(words, " ")
}

// UnverifiedCalls makes a call in a new transaction, and returns the names that are reported for lack of a receipt.
func UnverifiedCalls(t *testing.T, call Func) (names []string) {
	ctx, _ := Begin(t, true)
	client := &hazard.Client{Logger: slog.New(slog.DiscardHandler)}
	require.NoError(t, call(hazard.NewContext(ctx, client)))
	for _, h := range client.Unsent.Take() {
		require.Equal(t, ext.HazardUnverifiedCall, h.Kind)
		names = append(names, h.Call)
	}
	return names
}

// HiddenError returns the hidden error that has reached the caller.
func (tx *Tx) HiddenError() ext.HiddenError { return tx.scope.HiddenError() }

// CallThatHidesAnError simulates a call to a Java service whose handler throws, and whose reply has a success status.
func CallThatHidesAnError(ctx context.Context) error {
	_, call := carry.Send(ctx, "POST stock/take", nil)
	value := fmt.Sprintf("%d, %[1]d threw SoldOutException", xid.ID(xid.FromContext(ctx)))
	return call.Done(nil, map[string][]string{carry.KeyReceipt: {value}})
}

// ErrRefused is a handler's error.
var ErrRefused = errors.New("refused by the handler")

// Run tests what all frameworks have in common. serve starts a service with the handler, and returns a call of it.
func Run(t *testing.T, serve func(handler Func) Func) {
	handlers := make(chan Func, 1)
	remote := serve(func(ctx context.Context) error { return (<-handlers)(ctx) })
	call := func(ctx context.Context, handler Func) error {
		handlers <- handler
		return remote(ctx)
	}
	require.Empty(t, UnverifiedCalls(t, func(ctx context.Context) error {
		return call(ctx, func(context.Context) error { return nil })
	}), "a handler without work still gives a receipt")
	for _, checked := range []bool{false, true} {
		ctx, tx := Begin(t, checked)
		require.NoError(t, call(carry.RequireReceipt(ctx), func(ctx context.Context) error {
			return errors.Join(tx.Write(ctx), call(ctx, func(ctx context.Context) error { return call(ctx, tx.Write) }))
		}))
		require.Equal(t, "known known", tx.Branches(), "three hops")

		refuse := func(ctx context.Context) error { return errors.Join(tx.Write(ctx), ErrRefused) }
		ctx, tx = Begin(t, checked)
		require.Error(t, call(ctx, refuse))
		require.NoError(t, call(ctx, tx.Write))
		require.Equal(t, "orphan known", tx.Branches(), "a failure and a fallback")

		ctx, tx = Begin(t, checked)
		require.Error(t, call(inflight.AcceptErrors(ctx), refuse))
		require.Contains(t, []string{"known", "unverified"}, tx.Branches(), "an accepted error")

		// The task makes a call, so that it takes longer than the reply would.
		inBackground := func(task Func) Func {
			return func(ctx context.Context) error {
				return inflight.ScopeOf(ctx).Go(ctx, func(ctx context.Context) error { return call(ctx, task) })
			}
		}
		ctx, tx = Begin(t, checked)
		require.NoError(t, call(ctx, inBackground(tx.Write)))
		require.Equal(t, "known", tx.Branches(), "the reply waits for a task")
		require.Error(t, call(ctx, inBackground(refuse)))
		require.Equal(t, "known orphan", tx.Branches(), "a task fails the reply")
	}
}

// HiddenErrors tests that a hidden error passes through two services of a framework. serve is as for Run.
func HiddenErrors(t *testing.T, serve func(handler Func) Func) {
	handlers := make(chan Func, 1)
	remote := serve(func(ctx context.Context) error { return (<-handlers)(ctx) })
	call := func(ctx context.Context, handler Func) error {
		handlers <- handler
		return remote(ctx)
	}
	ctx, tx := Begin(t, false)
	require.NoError(t, call(inflight.AcceptErrors(ctx), CallThatHidesAnError))
	require.Zero(t, tx.HiddenError(), "the caller accepts errors")
	require.NoError(t, call(ctx, func(ctx context.Context) error { return call(ctx, CallThatHidesAnError) }))
	require.Equal(t, ext.HiddenError{Exception: "SoldOutException", Call: "POST stock/take"}, tx.HiddenError())
}
