package txtest

import (
	"context"
	"time"
)

// maxDelay is how long a slow call takes if its caller does not give up. It exceeds the second that breakers usually wait.
const maxDelay = 1500 * time.Millisecond

// trySlowCalls delays each reply in turn. It ends with a clean run.
func (k *check) trySlowCalls() error {
	k.t.Helper()
	var runs []*result
	for _, p := range k.clean.points {
		if p.kind != reply {
			continue
		}
		for _, overlaps := range []bool{false, true} {
			f := fault{at: p, delay: min(maxDelay, k.Timeout/4), overlaps: overlaps}
			r, err := k.try(f)
			if err != nil {
				return err
			}
			if r == nil {
				break
			}
			runs = append(runs, r)
			if !r.overtaken { // no fallback, with which the reply could overlap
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
		// A Run that is itself a call may time out, while the transaction goes on and commits.
		d := compare(k.clean.after, r.after, generated)
		if r.err != nil && len(d) > 0 {
			d = k.leftovers(r)
		}
		k.report(r, d)
	}
	return nil
}

// holdReply is a callfault.Hold. It keeps a slow call's reply until the caller cancels the call, the flow returns, or
// the fault's delay is over.
func (in *injector) holdReply(ctx context.Context, name string) error {
	f, hit := in.reach(reply, name)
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

// heldReply is the reply of a slow call.
type heldReply struct {
	released <-chan struct{}
	release  func()
}

func (h *heldReply) waits() bool {
	select {
	case <-h.released:
		return false
	default:
		return true
	}
}

// overtake notes that the flow does further work, perhaps while a reply is held. The caller holds in.mu.
func (in *injector) overtake() {
	h := in.seen.held
	if h == nil || !h.waits() {
		return
	}
	in.seen.overtaken = true
	if in.fault.overlaps {
		h.release()
	}
}

// releaseReply ends a slow call, if there is one.
func (in *injector) releaseReply() {
	in.update(func(o *observed) {
		if o.held != nil {
			o.held.release()
		}
	})
}
