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

// eventWait bounds a request that delays a call or a reply, and that only leads to a report.
const eventWait = time.Second

// checkpoint separates the branches without marks of the initiator's next call from those of its earlier ones.
func checkpoint(ctx context.Context) {
	scope := inflight.ScopeOf(ctx)
	scope.Checkpoint(func(period int) error {
		return storeEvent(ctx, scope, ext.CallEvent{Kind: ext.Checkpoint, Period: period})
	})
}

// reportLostCall tells the coordinator of a failed call, for which the handler's receipt has no place.
func (in *Incoming) reportLostCall(ctx context.Context) {
	path := in.scope.LostCall()
	if path == "" || errors.Is(ctx.Err(), context.Canceled) { // the caller has then lost a call itself
		return
	}
	_ = storeEvent(context.WithoutCancel(ctx), in.scope, ext.CallEvent{Kind: ext.CallFailed, Path: path}) // nothing says that the call has written
}

func storeEvent(ctx context.Context, scope *inflight.Scope, e ext.CallEvent) error {
	wait := eventWait
	if scope.Has(preset.SuccessfulCalls) {
		wait = revokeWait
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	x := xid.FromContext(ctx)
	err := store(ctx, x, ext.CallEventService, e.Claim())
	if unheard(err) && scope.Has(preset.SuccessfulCalls) {
		slog.WarnContext(ctx, "the coordinator could not be told about a call, so work that Java has done for a failed one may commit", "xid", x, "error", err)
	}
	return err
}
