package carry

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// eventTimeout is the timeout for sending a call event to the coordinator. It is short, because the request delays a call
// or a reply, and can only lead to a report. Under the safeguard SuccessfulCalls, an event can prevent a commit, so
// revokeTimeout applies instead.
const eventTimeout = time.Second

// checkpoint sends a checkpoint to the coordinator before the initiator's next call, if the scope needs one. Branches
// of Java services do not say which call created them. A checkpoint divides the branches into periods by their order of
// registration, and so separates the next call's branches from those of earlier calls. See "Failed calls" in
// tm/DESIGN.md.
func checkpoint(ctx context.Context) {
	scope := inflight.ScopeOf(ctx)
	scope.Checkpoint(func(period int) error {
		return storeEvent(ctx, scope, ext.CallEvent{Kind: ext.Checkpoint, Period: period})
	})
}

// reportLostCall notifies the coordinator if a call that the handler made has failed, and may have left branches
// without marks. The handler's receipt cannot express that.
func (in *Incoming) reportLostCall(ctx context.Context) {
	path := in.scope.LostCall()
	if path == "" || errors.Is(ctx.Err(), context.Canceled) {
		// If ctx was cancelled, the caller records a failed call itself.
		return
	}
	// Ignore the error, because there is no evidence that the failed call wrote anything.
	_ = storeEvent(context.WithoutCancel(ctx), in.scope, ext.CallEvent{Kind: ext.CallFailed, Path: path})
}

// storeEvent sends a call event to the coordinator, which evaluates it at the commit.
func storeEvent(ctx context.Context, scope *inflight.Scope, e ext.CallEvent) error {
	timeout := eventTimeout
	if scope.Has(preset.SuccessfulCalls) {
		timeout = revokeTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	x := xid.FromContext(ctx)
	err := storeClaim(ctx, x, ext.CallEventService, e.Claim())
	if mayBeLost(err) && scope.Has(preset.SuccessfulCalls) {
		slog.WarnContext(ctx, "the coordinator could not be told about a call, so work that Java has done for a failed one may commit", "xid", x, "error", err)
	}
	return err
}
