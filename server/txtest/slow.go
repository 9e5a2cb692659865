package txtest

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file tests how the flow, the operation under test, copes with a slow call. A
// caller may give up on such a call and run a fallback, although the call's work
// succeeds. To provoke that, the injector holds back the call's reply. If the flow
// starts other work meanwhile, a second run delivers the reply just at that moment
// (fault.overlaps). The clean run is the run without a fault, and its points are the
// events at which a fault can be injected.

// maxDelay is how long a slow call takes if its caller does not give up. It exceeds one second, the usual timeout of
// circuit breakers.
const maxDelay = 1500 * time.Millisecond

// trySlowCalls runs the flow with a delayed reply, for each call of the clean run in turn. Its last run is a clean run,
// as watchForLateWrites requires.
func (k *check) trySlowCalls() error {
	k.t.Helper()
	var runs []*result
	for _, p := range k.clean.points {
		if p.kind != reply {
			continue
		}
		for _, overlaps := range []bool{false, true} {
			f := fault{at: p, delay: min(maxDelay, k.Timeout/4), overlaps: overlaps}
			r, err := k.tryFault(f)
			if err != nil {
				return err
			}
			if r == nil { // The fault is skipped, or the run did not reach the call.
				break
			}
			runs = append(runs, r)
			if !r.overlapped { // The flow ran no fallback that the reply could overlap with.
				break
			}
		}
	}
	if runs == nil {
		return nil
	}
	generated, err := k.generatedColumns()
	if err != nil {
		return err
	}
	for _, r := range runs {
		// If Flow.Run is itself a call, it may time out while the transaction continues and commits. So a failed run
		// may leave either the clean run's result or no changes.
		d := compare(k.clean.after, r.after, generated)
		if r.err != nil && len(d) > 0 {
			d = k.leftovers(r)
		}
		k.report(r, d)
	}
	return nil
}

// holdReply implements callfault.Hold. It holds back a slow call's reply until the caller cancels the call, the flow
// returns, or the fault's delay has passed.
func (in *injector) holdReply(ctx context.Context, name string) error {
	if in.isFollowUp(xid.Owner(ctx)) {
		return nil
	}
	f, hit := in.reachPoint(reply, name)
	if !hit {
		return nil
	}
	held, release := context.WithTimeout(context.Background(), f.delay)
	defer release()
	in.update(func(o *observed) { o.held = &heldReply{held.Done(), release} })
	select {
	case <-ctx.Done():
	case <-held.Done():
	}
	return ctx.Err()
}

// heldReply is the reply of a slow call that holdReply is delaying.
type heldReply struct {
	released <-chan struct{}
	release  func()
}

// isHeld reports whether the reply is still being held.
func (h *heldReply) isHeld() bool {
	select {
	case <-h.released:
		return false
	default:
		return true
	}
}

// noteOverlap is called when the flow starts further work. If a reply is being held, it records the overlap, and releases
// the reply if the fault asks for that. The caller must hold in.mu.
func (in *injector) noteOverlap() {
	h := in.seen.held
	if h == nil || !h.isHeld() {
		return
	}
	in.seen.overlapped = true
	if in.fault.overlaps {
		h.release()
	}
}

// releaseReply releases the held reply of a slow call, if there is one.
func (in *injector) releaseReply() {
	in.update(func(o *observed) {
		if o.held != nil {
			o.held.release()
		}
	})
}
