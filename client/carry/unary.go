package carry

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Running records that a unary call which may write is running, until done is called with the call's outcome. If the
// transaction's function or handler returns before that, and ctx has not ended, the transaction rolls back. Otherwise
// the call's work could be missing from the commit.
func Running(ctx context.Context, name string) (done func(error)) {
	return inflight.StartCall(ctx, name).Done
}

// Transmit calls send, which must send the request of a unary call and wait for the reply. It lets server/txtest repeat
// the request, and lose or delay the reply. discard is true for a request whose reply the application must not see.
func (o *Outgoing) Transmit(send func(discard bool) error) error {
	ctx := o.context()
	if err := callfault.Inject(ctx, callfault.RPC, o.name, func() { _ = send(true) }); err != nil {
		return err
	}
	if err := send(false); err != nil {
		return err
	}
	return callfault.AwaitReply(ctx, o.name)
}

// Accepted records that the handler replies 202 Accepted to a request that may write. Call it before the function that
// was passed to [Incoming.Run] returns.
//
// A handler that has done no work by then promises to do it later, when the transaction may have ended. Accepted reports
// that as a hazard, and fails the call if the caller uses receipts. Seata's client sends the transaction with every
// call, also with those that are meant to outlast it.
func (in *Incoming) Accepted(ctx context.Context, method, path string) {
	// With other branch types than AT, writes register no branches, so the scope looks idle even if the handler has written.
	if in == nil || !in.scope.Idle() || xid.ActiveType(ctx) != xid.TypeAT {
		return
	}
	cause := fmt.Sprintf("%s %.200q answered 202 Accepted before it had done any work", method, path)
	hazard.Report(ctx, ext.Hazard{Kind: ext.HazardEarlyReply, XID: in.call.XID, Cause: cause, Call: method + " " + path})
	if in.scope.UsesReceipts() {
		in.scope.Fail(errors.New(cause + "; " + ext.HazardEarlyReply.Remedy()))
	}
}
