// Package carrytest is the shared test suite for the filters that pass a global transaction through an RPC framework,
// such as client/http and client/grpc. It needs no coordinator.
//
// The suite mainly checks receipts. A receipt lists the work that a called service has done, and returns to the caller
// with the reply (see package carry). Start with [Run], which every framework should pass. [HiddenErrors], [Abandoned]
// and [Faults] test further features.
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

// Func is the signature of both a test handler and the function that calls it through the framework.
type Func = func(context.Context) error

// Tx is a fake global transaction. It records the branches that handlers add, so that a test can compare them with the
// caller's receipt.
type Tx struct {
	// scope is the initiator's scope, which collects the receipts of its calls. A
	// scope tracks one run of a handler, or of the function that began the
	// transaction (the initiator).
	scope *inflight.Scope
	mu    sync.Mutex
	// marks has one element for each branch: the mark that identifies the scope (the handler run) that added it.
	marks []string
}

var lastID atomic.Int64

// Begin starts a fake transaction, and returns the context in which to make calls. If checked is true, the transaction
// is a checked one, whose commit would require a matching receipt.
func Begin(t *testing.T, checked bool) (context.Context, *Tx) {
	x := xid.New("carrytest:8091", lastID.Add(1))
	ctx, scope := inflight.Enter(xid.NewContext(t.Context(), x), ext.Call{XID: x, Path: "1.", Checked: checked})
	return ctx, &Tx{scope: scope}
}

// Write simulates a database write by adding a branch in the scope of ctx. It can be used directly as a handler.
func (tx *Tx) Write(ctx context.Context) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	scope := inflight.ScopeOf(ctx)
	tx.marks = append(tx.marks, scope.Mark())
	scope.Registered()
	return nil
}

// Branches compares the branches with the caller's receipt. It returns one word for each branch, in order, for example
// "orphan known":
//   - "known" means that the receipt lists the scope that added the branch.
//   - "unverified" means that the branch has no mark, or comes from a call that returned no receipt.
//   - "orphan" means that the receipt does not account for the branch.
func (tx *Tx) Branches() string {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	receipt := tx.scope.Receipt()
	var words []string
	for _, text := range tx.marks {
		mark, marked := ext.ParseMark(text)
		isSameScope := func(w ext.Work) bool { return w.Scope == mark.Scope }
		// A path is a call's position in the tree of calls, such as "1.". A nested
		// call extends its parent's path.
		isUnderCall := func(callPath string) bool { return strings.HasPrefix(mark.Path, callPath) }
		switch {
		case slices.ContainsFunc(receipt.Scopes, isSameScope):
			words = append(words, "known")
		case !marked || slices.ContainsFunc(receipt.Unverified, isUnderCall):
			words = append(words, "unverified")
		default:
			words = append(words, "orphan")
		}
	}
	return strings.Join(words, " ")
}

// UnverifiedCalls runs call in a new checked transaction. It returns the names of the calls that were reported as
// unverified because their replies had no receipt.
func UnverifiedCalls(t *testing.T, call Func) (names []string) {
	ctx, _ := Begin(t, true /* checked */)
	client := &hazard.Client{Logger: slog.New(slog.DiscardHandler)}
	require.NoError(t, call(hazard.NewContext(ctx, client)))
	for _, h := range client.Unsent.Take() {
		require.Equal(t, ext.HazardUnverifiedCall, h.Kind)
		names = append(names, h.Call)
	}
	return names
}

// HiddenError returns the hidden error that has reached the caller, or the zero value. A hidden error is an exception
// that a handler threw although its reply has a success status.
func (tx *Tx) HiddenError() ext.HiddenError { return tx.scope.HiddenError() }

// CallThatHidesAnError simulates a call to a Java service whose handler throws, and whose reply has a success status.
func CallThatHidesAnError(ctx context.Context) error {
	_, call := carry.Send(ctx, "POST stock/take", nil)
	value := fmt.Sprintf("%d, %[1]d threw SoldOutException", xid.ID(xid.FromContext(ctx))) // an empty receipt, and a note about the exception
	return call.Done(nil, map[string][]string{carry.KeyReceipt: {value}})
}

// ErrRefused is the error that the suite's failing handlers return.
var ErrRefused = errors.New("refused by the handler")

// Run tests the handling of receipts that all frameworks must support: nested calls, failed calls, accepted errors and
// background tasks.
//
// serve must start a service that runs handler behind the framework's filters, and return a function that calls this
// service.
func Run(t *testing.T, serve func(handler Func) Func) {
	// One service handles all calls. Each call passes it the handler to run, through this channel.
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

		// The background task makes a call of its own. This makes it slow enough that a reply which did not wait for
		// the task would arrive first.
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

// HiddenErrors tests that a hidden error (see [Tx.HiddenError]) reaches the caller through two services of a framework.
// See [Run] for serve.
func HiddenErrors(t *testing.T, serve func(handler Func) Func) {
	handlers := make(chan Func, 1)
	remote := serve(func(ctx context.Context) error { return (<-handlers)(ctx) })
	call := func(ctx context.Context, handler Func) error {
		handlers <- handler
		return remote(ctx)
	}
	ctx, tx := Begin(t, false /* checked */)
	require.NoError(t, call(inflight.AcceptErrors(ctx), CallThatHidesAnError))
	require.Zero(t, tx.HiddenError(), "the caller accepts errors")
	require.NoError(t, call(ctx, func(ctx context.Context) error { return call(ctx, CallThatHidesAnError) }))
	require.Equal(t, ext.HiddenError{Exception: "SoldOutException", Call: "POST stock/take"}, tx.HiddenError())
}
