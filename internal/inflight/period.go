package inflight

import (
	"bytes"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Java's branches have no marks, so only their order tells which call they are from. The initiator's checkpoints divide
// that order into periods, and its commit says which kinds of call were running in each.

// maxCheckpoints bounds the claims of one transaction. Later calls share the last period.
const maxCheckpoints = 64

// nowhere is the path of no call. Left unverified, it says that work without marks may follow, and excuses no other.
const nowhere = "0."

// HandOn notes that a service may work for the scope at any time, without a call whose outcome is known.
func (s *Scope) HandOn() {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.handedOn = true
	}
}

// excusesAll reports whether the scope may have work without marks apart from its calls. The caller holds s.mu.
func (s *Scope) excusesAll() bool { return s.handedOn || s.unmarked > 0 }

// MayOutlast notes that the service may go on working after the call has been answered.
func (c *Call) MayOutlast() {
	if s := c.scope; s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		c.outlasts = true
	}
}

// excuses reports whether the call may have work without marks that is meant to commit.
func (c *Call) excuses() bool {
	return len(c.receipt.Unverified) > 0 || c.state == unanswered && c.outlasts
}

// accuses reports whether the call may have work without marks that its caller has not seen succeed.
func (c *Call) accuses() bool { return c.state == lost || c.state == unanswered && !c.outlasts }

// endless reports whether the call's work may go on. Provisional receipts and nowhere have a step that begins with 0.
func (c *Call) endless() bool {
	return c.outlasts || slices.ContainsFunc(c.receipt.Unverified, func(path string) bool { return strings.Contains("."+path, ".0") })
}

// noteEnd follows each outcome of a call. A failure is rare, so it is always worth a checkpoint. Only the safeguard pays
// for one after each success, in case the next call fails. The caller holds s.mu.
func (s *Scope) noteEnd(c *Call) {
	c.last = s.checkpoints
	if c.accuses() || c.excuses() && !c.endless() && s.Has(preset.SuccessfulCalls) {
		s.checkpointDue = true
	}
}

// Checkpoint precedes a call. If the initiator needs a new period for it, store must send that checkpoint to the coordinator.
func (s *Scope) Checkpoint(store func(period int) error) {
	period, due := s.nextCheckpoint()
	if !due || store(period) != nil { // the call then counts in both periods
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.period = max(s.period, period)
}

func (s *Scope) nextCheckpoint() (period int, due bool) {
	if s == nil || s.OwesReceipt() {
		return 0, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.checkpointDue || s.excusesAll() || s.checkpoints == maxCheckpoints {
		return 0, false
	}
	s.checkpointDue = false
	s.checkpoints++
	return s.checkpoints, true
}

// Periods returns those of the initiator, or none if it has made no call.
func (s *Scope) Periods() ext.Periods {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls == nil && !s.handedOn {
		return ""
	}
	if s.excusesAll() {
		return ext.Periods(ext.PeriodUnverified)
	}
	periods := bytes.Repeat([]byte{byte(ext.PeriodVerified)}, s.checkpoints+1)
	fill := func(from, to int, kind ext.Period) {
		for i := from; i <= to; i++ {
			periods[i] = byte(kind)
		}
	}
	for _, c := range s.calls {
		if c.accuses() { // after a time-out, the service is still working
			fill(c.first, s.checkpoints, ext.PeriodFailed)
		}
	}
	for _, c := range s.calls {
		if c.excuses() && c.endless() {
			fill(c.first, s.checkpoints, ext.PeriodUnverified)
		} else if c.excuses() {
			fill(c.first, c.last, ext.PeriodUnverified)
		}
	}
	return ext.Periods(periods)
}

// LostCall returns the path of a handler's call that may have left work without marks behind, or "". It also returns ""
// if the handler's receipt excuses such work anyway.
func (s *Scope) LostCall() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.calls, (*Call).accuses)
	if i < 0 || s.excusesAll() || s.forwarded != "" || slices.ContainsFunc(s.calls, (*Call).excuses) {
		return ""
	}
	return s.calls[i].Path
}
