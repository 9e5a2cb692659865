package txtest

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file checks that the flow, the operation under test, does not write after it
// has returned. A clean run is a run of the flow without an injected fault. A late
// write is detected in two ways: the coordinator reports it as a hazard, or the
// tables change after the run.
const (
	// lateWrites is the name of this check in messages and in Flow.Skip.
	lateWrites = "late writes"
	// lateWriteWait is how long to wait for late writes after the last run. A fixed wait is needed, because a write that a
	// goroutine has not begun yet cannot be detected. It includes the 250 ms for which a client batches its hazard
	// reports.
	lateWriteWait = 750 * time.Millisecond
)

// lateHazards watches for writes that arrive after the transaction of a clean run has committed. Runs with a fault are
// ignored, because an abandoned call is expected to write late.
type lateHazards struct {
	// cleanXIDs holds the XIDs of the clean runs' transactions. It is guarded by injector.mu.
	cleanXIDs map[string]bool
	// first receives the first late write.
	first chan ext.Hazard
}

// collectLateHazards watches for late writes until stop is called. The first late write is sent on first.
func (in *injector) collectLateHazards() (first <-chan ext.Hazard, stop func()) {
	l := &lateHazards{cleanXIDs: map[string]bool{}, first: make(chan ext.Hazard, 1)}
	in.update(func(*observed) { in.late = l })
	return l.first, func() { in.update(func(*observed) { in.late = nil }) }
}

// noteHazard passes a late write to a clean run's transaction on to watchForLateWrites. It ignores other hazards.
func (in *injector) noteHazard(_ string, h ext.Hazard) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if h.Kind != ext.HazardLateWrite || in.late == nil || !in.late.cleanXIDs[h.XID] {
		return
	}
	select {
	case in.late.first <- h:
	default:
	}
}

// watchForLateWrites fails the test if the flow writes after it has returned, for example from a goroutine. It must be
// called directly after a clean run.
func (k *check) watchForLateWrites() error {
	k.t.Helper()
	if k.skips(lateWrites) {
		return nil
	}
	select {
	case h := <-k.late:
		k.t.Errorf("txtest: %s: a run without faults has lost work: %s\nWait for the goroutine, or start it with tm.Go.", lateWrites, h.Cause)
		return nil
	case <-time.After(lateWriteWait):
	case <-k.t.Context().Done():
	}
	ctx, cancel := context.WithTimeout(k.t.Context(), k.Timeout)
	defer cancel()
	current, err := k.snapshot(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", lateWrites, err)
	}
	if d := compare(k.previous.after, current, nil); len(d) > 0 {
		k.t.Errorf("txtest: %s: the data has changed after the flow returned:%v\nWait for the goroutine, or start it with tm.Go. "+
			"If the work is meant to come later, as that of a message's consumer, let Flow.Run wait for it, or use Flow.Ignore.", lateWrites, d)
		return nil
	}
	k.t.Logf("txtest: %s: ok, none within %v", lateWrites, lateWriteWait)
	return nil
}
