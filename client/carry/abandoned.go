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

// Watch notifies the coordinator if the caller gives up on the call. For example, a
// Java order service times out while this handler reserves stock, and repeats the
// call. The first handler's work then counts as an orphan: work that the
// transaction's initiator does not know of.
//
// A caller that uses receipts, the lists of work that replies carry, would reveal
// the orphan itself. So Watch is meant for callers that do not, such as Java
// services. The watch ends when the reply begins.
//
// ctx must be cancelled when the caller disconnects. deadline is the time at which the caller times out, or zero if
// that is unknown. The deadline of ctx is ignored, because the server may have set it.
func (in *Incoming) Watch(ctx context.Context, deadline time.Time) {
	// There is nothing to watch outside of a transaction, or if an outer filter
	// handles the same call. The coordinator finds the handler's branches by the id
	// of this run, so a run without an id cannot be reported.
	if in == nil || in.nested || in.scope.Run() == "" {
		return
	}
	// Notify the coordinator immediately. By the time the handler returns, the caller may have retried and committed.
	notify := sync.OnceValue(func() error { return in.sendEvent(ctx, ext.Abandoned) })
	hungUp := func() bool { return errors.Is(ctx.Err(), context.Canceled) }
	stopWaiting := context.AfterFunc(ctx, func() {
		if hungUp() {
			_ = notify() // stopWatch returns the error.
		}
	})
	stopTimer := func() bool { return false }
	if !deadline.IsZero() {
		stopTimer = time.AfterFunc(time.Until(deadline), func() { _ = notify() }).Stop
	}
	in.stopWatch = sync.OnceValue(func() error {
		stopWaiting()
		stopTimer()
		timedOut := !deadline.IsZero() && !time.Now().Before(deadline)
		if hungUp() || timedOut {
			return notify()
		}
		return nil
	})
}

// Unwatch stops the watch that Watch has started. Call it when the reply begins. [Incoming.Provisional] calls it too.
func (in *Incoming) Unwatch() {
	if in != nil && in.stopWatch != nil {
		_ = in.stopWatch() // endWatch handles the error.
	}
}

// endWatch stops the watch after the handler has returned. If the caller gave up and
// notifying the coordinator failed, the transaction may already have committed. That
// matters only if the handler has registered a branch, which only the handler knows.
// In that case endWatch sends a second event. If that fails too, it reports a
// hazard, a warning to operators that the transaction may not be atomic.
func (in *Incoming) endWatch(ctx context.Context) {
	if in.stopWatch == nil {
		return
	}
	notifyErr := in.stopWatch()
	if notifyErr == nil || !in.scope.HasBranches() {
		return
	}
	if err := in.sendEvent(ctx, ext.AbandonedWork); mayBeLost(err) {
		cause := fmt.Sprintf("a handler has written for a caller that had given up, and the coordinator could not be told: %v", err)
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardOrphan, XID: in.call.XID, Cause: cause})
	}
}

// sendEvent sends the coordinator an event about this run of the handler. It works even if ctx has been cancelled.
func (in *Incoming) sendEvent(ctx context.Context, kind ext.CallEventKind) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeTimeout)
	defer cancel()
	return storeClaim(ctx, in.call.XID, ext.CallEventService, ext.CallEvent{Kind: kind, Path: in.scope.Run()}.Claim())
}
