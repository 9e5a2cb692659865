package carry

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Watch tells the coordinator if a caller that takes no receipts gives up, so that the handler's work is an orphan.
// ctx must be cancelled when the caller hangs up. deadline, unless it is zero, is when the caller times out; that of ctx
// does not count, since it may be the server's own. The watch ends when the reply begins.
func (in *Incoming) Watch(ctx context.Context, deadline time.Time) {
	if in == nil || in.nested || in.scope.Run() == "" {
		return
	}
	// At once, and not when the handler returns: by then the caller may have tried again, and committed.
	tell := sync.OnceValue(func() error { return in.tell(ctx, ext.Abandoned) })
	hungUp := func() bool { return errors.Is(ctx.Err(), context.Canceled) }
	stopWaiting := context.AfterFunc(ctx, func() {
		if hungUp() {
			_ = tell() // stop gets the error
		}
	})
	stopTimer := func() bool { return false }
	if !deadline.IsZero() {
		stopTimer = time.AfterFunc(time.Until(deadline), func() { _ = tell() }).Stop
	}
	in.stopWatch = sync.OnceValue(func() error {
		stopWaiting()
		stopTimer()
		if hungUp() || !deadline.IsZero() && !time.Now().Before(deadline) {
			return tell()
		}
		return nil
	})
}

// Unwatch ends Watch, because the reply begins. [Incoming.Provisional] does that too.
func (in *Incoming) Unwatch() {
	if in != nil && in.stopWatch != nil {
		_ = in.stopWatch() // endWatch gets the error
	}
}

// endWatch follows the handler. If the coordinator has not heard in time, only the handler knows whether that matters.
func (in *Incoming) endWatch(ctx context.Context) {
	if in.stopWatch == nil || in.stopWatch() == nil || !in.scope.HasBranches() {
		return
	}
	if err := in.tell(ctx, ext.AbandonedWork); unheard(err) {
		cause := fmt.Sprintf("a handler has written for a caller that had given up, and the coordinator could not be told: %v", err)
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardOrphan, XID: in.call.XID, Cause: cause})
	}
}

func (in *Incoming) tell(ctx context.Context, kind ext.CallEventKind) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeWait)
	defer cancel()
	return store(ctx, in.call.XID, ext.CallEventService, ext.CallEvent{Kind: kind, Path: in.scope.Run()}.Claim())
}
