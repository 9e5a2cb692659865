package carry

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Incoming is a call in a transaction that this service handles. A nil *Incoming is a call outside of any.
type Incoming struct {
	call  ext.Call
	scope *inflight.Scope
	// asked says that the reply needs a receipt from this filter.
	asked bool
	// nested says that an outer filter ends the scope.
	nested bool
	relay  func() *Outgoing
	// stopWatch is nil unless Watch has taken effect. If the caller has given up, it returns when the coordinator has been
	// told, with the error of that request.
	stopWatch func() error
}

// Serve is like Join, but also collects the receipt of the handler's work. Call the handler through [Incoming.Run].
func (p Policy) Serve(ctx context.Context, r *Received) (context.Context, *Incoming, error) {
	joined, err := p.Join(ctx, r)
	if err != nil || xid.FromContext(joined) == "" {
		return joined, nil, err
	}
	x := xid.FromContext(joined)
	if outer, ok := ctx.Value(filterKey{}).(*Incoming); ok && outer.call.XID == x {
		return joined, &Incoming{call: outer.call, scope: outer.scope, nested: true, relay: outer.relay}, nil
	}
	call, asked := r.callOf(x)
	if !asked && len(r.xids) == 0 { // a handler that is called directly, with its caller's context
		return joined, nil, nil
	}
	enter := inflight.Enter
	if call.forwardedBy(r.sender) {
		enter = inflight.EnterForwarded
	}
	inside, scope := enter(joined, call.Call)
	if !asked { // a caller that takes no receipt may not wait for the reply
		scope.MarkUnawaited()
	}
	in := &Incoming{call: call.Call, scope: scope, asked: asked}
	in.relay = sync.OnceValue(func() *Outgoing {
		relayed := inflight.NewCall(inside)
		relayed.Withdraw()
		relayed.Path = call.Path
		// The handler need not copy the receipt from the reply, so its absence says nothing about the called service.
		return &Outgoing{context: func() context.Context { return inside }, call: relayed, quiet: true}
	})
	return context.WithValue(inside, filterKey{}, in), in, nil
}

var errPanicked = errors.New("the handler panicked")

// Run calls handle, and waits for what it has started with tm.Go. After an error, which is handle's if that has one,
// the reply must fail. Either way, send the receipt under [KeyReceipt], unless it is empty.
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
	panicked := errPanicked
	defer func() {
		in.scope.Fail(panicked)
		final, failure := in.scope.End(ctx)
		in.scope.StopTasks(ctx, slog.Default())
		in.revoke(ctx, failure != nil)
		in.reportLostCall(ctx)
		in.endWatch(ctx)
		if err == nil {
			err = failure
		}
		if in.asked && failure != nil {
			receipt = failedReceipt(in.call.XID)
		} else if in.asked {
			receipt = in.scope.Reply(final)
		}
	}()
	err = handle()
	panicked = nil
	return "", err
}

// Provisional returns the receipt for headers that leave while the handler runs, or "" if none is needed.
// The receipt of Run then belongs in the trailers.
func (in *Incoming) Provisional() string {
	if in == nil {
		return ""
	}
	in.Unwatch() // a caller may stop reading when it has all that it wants
	in.scope.MarkUnawaited()
	if !in.asked {
		return ""
	}
	return in.scope.Reply(in.scope.Provisional())
}

// Relayed declares that the handler has passed the call on with its [KeyCall] unchanged, as a proxy does. It takes
// over the receipt in the headers of that reply. If there is none, the call counts as one that gave no receipt.
func (in *Incoming) Relayed(headers ...map[string][]string) {
	if in != nil {
		in.scope.Fail(in.relay().Done(nil, headers...))
	}
}
