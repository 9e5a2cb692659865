package txtest

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
)

const (
	// lateWrites is the description by which Flow.Skip leaves the watch out.
	lateWrites = "late writes"
	// lateWatch is how long the data is watched after the last run. Nothing announces a write that a goroutine has not
	// begun. It includes the quarter of a second for which a client collects its hazards.
	lateWatch = 750 * time.Millisecond
)

// lateHazards collects the writes that came too late for the transactions of clean runs. Under a fault, the work of a
// call that was given up may well be late.
type lateHazards struct {
	// faultless has the XIDs of these transactions. It is guarded by injector.mu.
	faultless map[string]bool
	first     chan ext.Hazard
}

// collectLateHazards begins a collection, which lasts until stop is called.
func (in *injector) collectLateHazards() (first <-chan ext.Hazard, stop func()) {
	l := &lateHazards{faultless: map[string]bool{}, first: make(chan ext.Hazard, 1)}
	in.update(func(*observed) { in.late = l })
	return l.first, func() { in.update(func(*observed) { in.late = nil }) }
}

func (in *injector) noteHazard(_ string, h ext.Hazard) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if h.Kind != ext.HazardLateWrite || in.late == nil || !in.late.faultless[h.XID] {
		return
	}
	select {
	case in.late.first <- h:
	default:
	}
}

// watchForLateWrites follows a clean run.
func (k *check) watchForLateWrites() error {
	k.t.Helper()
	if k.skips(lateWrites) {
		return nil
	}
	select {
	case h := <-k.late:
		k.t.Errorf("txtest: %s: a run without faults has lost work: %s\nWait for the goroutine, or start it with tm.Go.", lateWrites, h.Cause)
		return nil
	case <-time.After(lateWatch):
	case <-k.t.Context().Done():
	}
	ctx, cancel := context.WithTimeout(k.t.Context(), k.Timeout)
	defer cancel()
	now, err := k.snapshot(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", lateWrites, err)
	}
	if d := compare(k.previous.after, now, nil); len(d) > 0 {
		k.t.Errorf("txtest: %s: the data has changed after the flow returned:%v\nWait for the goroutine, or start it with tm.Go. "+
			"If the work is meant to come later, as that of a message's consumer, let Flow.Run wait for it, or use Flow.Ignore.", lateWrites, d)
		return nil
	}
	k.t.Logf("txtest: %s: ok, none within %v", lateWrites, lateWatch)
	return nil
}
