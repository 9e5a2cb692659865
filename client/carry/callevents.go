package carry

import (
	"context"
	"errors"
	"log/slog"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file tells the coordinator about calls, so that it can notice the work of a
// Java service whose call has failed.
//
// A Go service marks each of its branches with the path of the call that it serves,
// and lists the branches in a receipt in its reply. A Java service does neither.
// Suppose that an order service calls a Java stock service successfully, and its
// next call, to a Java payment service, times out. A branch from the second call
// must not commit, but it looks like a branch from the first. So the order service
// sends a checkpoint between the calls, and the coordinator sees on which side of it
// each branch was registered.
//
// Checkpoints and reports of failed calls are call events. A scope tracks one run of
// a handler, or of the function that began the transaction (the initiator). Such a
// branch rolls a checked transaction back, and is only reported in any other.

// checkpoint sends a checkpoint to the coordinator before the initiator's next call, if the scope needs one. Branches
// of Java services do not say which call created them. A checkpoint divides the branches into periods by their order of
// registration, and so separates the next call's branches from those of earlier calls. See "Failed calls" in
// tm/DESIGN.md.
func checkpoint(ctx context.Context) {
	inflight.ScopeOf(ctx).Checkpoint(func(period int) error {
		return storeEvent(ctx, ext.CallEvent{Kind: ext.Checkpoint, Period: period})
	})
}

// reportLostCall notifies the coordinator if a call that the handler made has
// failed, and may have left Java branches. The handler's receipt cannot express
// that.
func (in *Incoming) reportLostCall(ctx context.Context) {
	path := in.scope.LostCall()
	if path == "" || errors.Is(ctx.Err(), context.Canceled) {
		// If ctx was cancelled, the caller records a failed call itself.
		return
	}
	// Ignore the error, because there is no evidence that the failed call wrote anything.
	_ = storeEvent(context.WithoutCancel(ctx), ext.CallEvent{Kind: ext.CallFailed, Path: path})
}

// storeEvent sends a call event to the coordinator, which stores it and evaluates it
// at the commit.
func storeEvent(ctx context.Context, e ext.CallEvent) error {
	ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
	defer cancel()
	x := xid.Active(ctx)
	err := storeClaim(ctx, x, ext.CallEventService, e.Claim())
	if mayBeLost(err) {
		slog.WarnContext(ctx, "the coordinator could not be told about a call, so work that Java has done for a failed one may commit", "xid", x, "error", err)
	}
	return err
}
