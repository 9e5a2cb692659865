package inflight

import (
	"bytes"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file helps the coordinator find orphans among branches without marks, such as Java's. The order of registration
// is the only evidence of which call such a branch came from. So the initiator stores checkpoints among the branches,
// which divide that order into periods. Its commit request then says which kinds of call were running in each period.
//
// A call that failed without a receipt "accuses" its periods: their unmarked branches may be orphans. A call that
// succeeded without a receipt "excuses" its periods: their unmarked branches may be its work, and so do not count as
// orphans. See "Failed calls" in tm/DESIGN.md.

// maxCheckpoints limits the checkpoints of one transaction, each of which the coordinator must store. Later calls share
// the last period.
const maxCheckpoints = 64

// nowhere is a path that no call has. A receipt lists it as unverified to signal that unmarked branches may follow,
// without exempting any marked branch.
const nowhere = "0."

// HandOn records that the transaction was passed to another service in a way that is not tracked as a call. That
// service may do work at any time, and the scope does not learn the outcome.
func (s *Scope) HandOn() {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.handedOn = true
	}
}

// excusesAll reports whether the scope may have unmarked branches that belong to none of its tracked calls, which
// excuses every period. The caller holds s.mu.
func (s *Scope) excusesAll() bool { return s.handedOn || s.unmarked > 0 }

// MayOutlast records that the called service may keep working after it has replied.
func (c *Call) MayOutlast() {
	if s := c.scope; s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		c.outlasts = true
	}
}

// excuses reports whether the call may have unmarked branches that are meant to commit.
func (c *Call) excuses() bool {
	return len(c.receipt.Unverified) > 0 || c.state == unanswered && c.outlasts
}

// accuses reports whether the call may have unmarked branches although its caller has not seen it succeed.
func (c *Call) accuses() bool { return c.state == lost || c.state == unanswered && !c.outlasts }

// endless reports whether the called service may keep working after its reply. A receipt signals that by an unverified
// path with a segment that begins with 0, as provisional receipts and the path nowhere have.
func (c *Call) endless() bool {
	return c.outlasts || slices.ContainsFunc(c.receipt.Unverified, func(path string) bool { return strings.Contains("."+path, ".0") })
}

// noteEnd is called whenever a call gets an outcome, and decides whether the next call needs a checkpoint. The caller
// holds s.mu.
//
// Failures are rare, so a checkpoint always follows a call that accuses. One follows a success without a receipt only
// under the safeguard SuccessfulCalls. It costs a write, and is useful only if the next call fails.
func (s *Scope) noteEnd(c *Call) {
	c.last = s.checkpoints
	if c.accuses() || c.excuses() && !c.endless() && s.Has(preset.SuccessfulCalls) {
		s.checkpointDue = true
	}
}

// Checkpoint must be called before each outgoing call. If the initiator needs a new period for the call, Checkpoint
// calls store, which must send the checkpoint to the coordinator.
func (s *Scope) Checkpoint(store func(period int) error) {
	period, due := s.nextCheckpoint()
	if !due || store(period) != nil { // if storing fails, the call counts in both periods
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

// Periods returns the kind of each period, for the initiator's commit request. The result is empty if the initiator has
// not called any service.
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
		if c.accuses() { // all later periods too: after a timeout, the service may still be working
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

// LostCall returns the path of a failed call of a handler that may have left unmarked branches behind, or "". It also
// returns "" if the handler's receipt excuses such branches anyway.
func (s *Scope) LostCall() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.calls, (*Call).accuses)
	if i < 0 || s.excusesAll() || s.forwarded != "" || slices.ContainsFunc(s.calls, (*Call).excuses) {
		return ""
	}
	return s.calls[i].Path
}
