package carry

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/txstack"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file is the called service's side of a call in a global transaction. An RPC
// filter (middleware) calls Policy.Serve, and runs the handler through Incoming.Run.
//
// Suppose that an order service calls a stock service, whose handler registers two
// branches. The reply carries a receipt that lists both. The order service passes
// its receipts to the commit, and the coordinator compares them with the registered
// branches. That reveals the work of a call that timed out or was repeated.
//
// A scope collects the work of one run of the handler. If the reply's headers leave
// before the handler has returned, they carry a provisional receipt, and the final
// receipt follows in the trailers.

// Incoming represents a call in a global transaction that this service is handling. It tracks the handler's work, and
// produces the receipt: the list of that work, which the reply carries back to the caller. [Policy.Serve] creates it. A
// nil *Incoming is valid, and represents a call outside of any transaction.
type Incoming struct {
	call ext.Call
	// scope tracks the branches, calls and tasks of this run of the handler.
	scope *inflight.Scope
	// wantsReceipt is true if the caller has asked for a receipt, and this filter must send it.
	wantsReceipt bool
	// belowRunInTry is true if the call comes from a Run in a try. Package action then refuses the handler's actions.
	belowRunInTry bool
	// nested is true if an outer filter handles the same call. The outer filter then ends the scope.
	nested bool
	// relay returns the Outgoing that Relayed uses, and creates it on first use.
	relay func() *Outgoing
	// stopWatch stops watching whether the caller gives up on the call, and is nil
	// unless Watch was called. If the caller has given up, stopWatch waits until the
	// coordinator has been notified, and returns the error of that request.
	stopWatch func() error
}

// Serve is like Join, but also collects the receipt of the handler's work. Call the handler through [Incoming.Run].
func (p Policy) Serve(ctx context.Context, r *Received) (context.Context, *Incoming, error) {
	joined, err := p.Join(ctx, r)
	if err != nil {
		return joined, nil, err
	}
	x := xid.Active(joined)
	if x == "" {
		return joined, nil, nil
	}
	if outer, ok := ctx.Value(filterKey{}).(*Incoming); ok && outer.call.XID == x {
		return joined, &Incoming{call: outer.call, scope: outer.scope, nested: true, relay: outer.relay}, nil
	}
	call, wantsReceipt := r.callOf(x)
	if !wantsReceipt && len(r.xids) == 0 { // The handler was called in-process, with its caller's context.
		return joined, nil, nil
	}

	// A Java service in between may have copied the header from its own request. The
	// receipt must then also allow for that service's other work.
	enter := inflight.Enter
	if call.forwardedBy(r.sender) {
		enter = inflight.EnterForwarded
	}
	handlerCtx, scope := enter(joined, call.Call)
	if !wantsReceipt { // A caller that wants no receipt might not wait for the reply.
		scope.MarkUnawaited()
	}
	in := &Incoming{call: call.Call, scope: scope, wantsReceipt: wantsReceipt, belowRunInTry: xid.Enclosing(joined).IsTry()}
	in.relay = sync.OnceValue(func() *Outgoing {
		// A relayed call has the same path (its position in the tree of calls) as
		// the incoming call. It counts as failed until Relayed records its reply.
		relayed := inflight.NewCall(handlerCtx)
		relayed.Withdraw()
		relayed.Path = call.Path
		// The handler need not copy the receipt from the reply, so its absence says nothing about the called service.
		return &Outgoing{context: func() context.Context { return handlerCtx }, call: relayed, excused: true}
	})
	return context.WithValue(handlerCtx, filterKey{}, in), in, nil
}

var errPanicked = errors.New("the handler panicked")

// Run calls handle, and then waits for the functions that handle has started with tm.Go. It returns handle's error, or
// else any failure that it finds in the handler's work.
//
// If err is not nil, the reply must report a failure. Whether or not it is, send the receipt under [KeyReceipt], unless
// the receipt is empty.
func (in *Incoming) Run(ctx context.Context, handle func() error) (receipt string, err error) {
	if in == nil {
		return "", handle()
	}
	if in.nested {
		if err := handle(); err != nil {
			return "", err
		}
		return "", in.scope.Wait(ctx)
	}

	panicErr := errPanicked // This stays set only if handle does not return.
	defer func() {
		in.scope.Fail(panicErr)
		final, failure := in.scope.End(ctx)
		in.scope.StopTasks(ctx, slog.Default())
		// Tell the coordinator what the receipt cannot: that a provisional receipt
		// is no longer valid, that one of the handler's own calls has failed, or
		// that the caller has given up.
		in.revoke(ctx, failure != nil)
		in.reportLostCall(ctx)
		in.endWatch(ctx)

		if err == nil { // The handler's own error takes precedence.
			err = failure
		}
		if in.wantsReceipt {
			receipt = in.finalReceipt(final, failure != nil)
		}
	}()
	txstack.Run(func() { err = handle() })
	panicErr = nil
	return "", err
}

// finalReceipt returns the value of KeyReceipt for a handler that has ended with the receipt final. failed is true if its
// scope has failed.
func (in *Incoming) finalReceipt(final ext.Receipt, failed bool) (text string) {
	if failed {
		in.scope.NoteFailedWork(final.Scopes)
		text = failedReceipt(in.call.XID)
	} else {
		text = in.scope.Reply(final) + in.scope.NoWorkNote(final)
	}
	if work := in.scope.FailedWork(); len(work) > 0 {
		text += ", " + ext.FailedWorkNote(xid.ID(in.call.XID), work)
	}
	if in.belowRunInTry && !in.scope.MayHaveStartedActions() {
		text += ", " + ext.NoActionsNote(xid.ID(in.call.XID))
	}
	return text
}

// Provisional returns the receipt for reply headers that are sent while the handler is still running, or "" if none is
// needed. Send the final receipt, which Run returns, in the trailers.
func (in *Incoming) Provisional() string {
	if in == nil {
		return ""
	}
	in.Unwatch() // From now on, the caller may stop reading without having given up.
	in.scope.MarkUnawaited()
	err := in.scope.PrepareForReply(context.Background())
	switch {
	case !in.wantsReceipt:
		return ""
	case err != nil:
		return failedReceipt(in.call.XID)
	}
	return in.scope.Reply(in.scope.Provisional())
}

// Relayed records that the handler has passed the call on with its [KeyCall] unchanged, as a proxy does. headers are
// the headers of the reply that the handler got. Their receipt becomes part of the handler's receipt. If they have
// none, the relayed call counts as a success without a receipt.
func (in *Incoming) Relayed(headers ...map[string][]string) {
	if in != nil {
		in.scope.Fail(in.relay().Done(nil, headers...))
	}
}
