package ledger

import (
	"bytes"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file helps the coordinator find orphans among branches without marks, such as Java's. The order of registration
// is the only evidence of which call such a branch came from. So the initiator stores checkpoints among the branches,
// which divide that order into periods. Its commit request then says which kinds of call were running in each period.
//
// If a call failed without a receipt, the unmarked branches of its periods may be orphans. A call that succeeded
// without a receipt "excuses" its periods: their unmarked branches may be its work, and so do not count as orphans. See
// "Failed calls" in tm/DESIGN.md.

// maxCheckpoints limits the checkpoints of one transaction, each of which the coordinator must store. Later calls share
// the last period.
const maxCheckpoints = 64

// unusedPath is a path that no call has. A receipt lists it as unverified to signal that unmarked branches may follow,
// without exempting any marked branch.
const unusedPath = "0."

// HandOn records that the transaction was passed to another service in a way that is not recorded as a call. That
// service may do work at any time, and the scope does not learn the outcome.
func (l *Ledger) HandOn() { l.handedOn = true }

// excusesAllPeriods reports whether the scope may have unmarked branches that belong to none of its recorded calls.
func (l *Ledger) excusesAllPeriods() bool { return l.handedOn || l.unmarkedBranches > 0 }

// excusesPeriods reports whether the call may have unmarked branches that are meant to commit.
func (c *Call) excusesPeriods() bool {
	isOpenStream := c.outcome == Unanswered && c.mayOutlast
	return isOpenStream || len(c.receipt.Unverified) > 0
}

// mayLeaveOrphans reports whether the call may have unmarked branches although its caller has not seen it succeed.
func (c *Call) mayLeaveOrphans() bool {
	isAbandoned := c.outcome == Unanswered && !c.mayOutlast
	return isAbandoned || c.outcome == Lost
}

// mayWorkAfterReply reports whether the called service may keep working after its reply. Either the caller has declared
// that, or the reply's receipt signals it by an unverified path with a segment that begins with 0. Provisional receipts
// have such a path, and unusedPath is another.
func (c *Call) mayWorkAfterReply() bool {
	hasZeroSegment := func(path string) bool { return strings.Contains("."+path, ".0") }
	return c.mayOutlast || slices.ContainsFunc(c.receipt.Unverified, hasZeroSegment)
}

// needsCheckpointAfter reports whether the outcome of c requires a new period for the next call.
//
// Failures are rare, so a checkpoint always follows a call that may have left orphans. After a success without a
// receipt the checkpoint is optional, because it costs a write and is useful only if the next call fails.
func (l *Ledger) needsCheckpointAfter(c *Call) bool {
	if c.mayLeaveOrphans() {
		return true
	}
	return l.config.CheckpointAfterUnverified && c.excusesPeriods() && !c.mayWorkAfterReply()
}

// BeginCheckpoint reports whether a checkpoint must be sent before the next call, and returns the number of the period
// that the checkpoint begins. Only the initiator sends checkpoints.
//
// Call ConfirmCheckpoint when the coordinator has stored the checkpoint. Without that confirmation, new calls count in
// both the old and the new period.
func (l *Ledger) BeginCheckpoint() (period int, due bool) {
	if !l.checkpointDue || l.config.IsHandler() {
		return 0, false
	}
	if l.excusesAllPeriods() || l.checkpoints == maxCheckpoints {
		return 0, false
	}
	l.checkpointDue = false
	l.checkpoints++
	return l.checkpoints, true
}

// ConfirmCheckpoint records that the coordinator has stored the checkpoint that begins period. Confirmations may arrive
// in any order.
func (l *Ledger) ConfirmCheckpoint(period int) { l.period = max(l.period, period) }

// Periods returns the kind of each period, for the initiator's commit request. The result is empty if the initiator has
// not called any service.
func (l *Ledger) Periods() ext.Periods {
	if !l.HasCalls() && !l.handedOn {
		return ""
	}
	if l.excusesAllPeriods() {
		return ext.Periods(ext.PeriodUnverified)
	}
	periods := bytes.Repeat([]byte{byte(ext.PeriodVerified)}, l.checkpoints+1)
	fill := func(from, to int, kind ext.Period) {
		for i := from; i <= to; i++ {
			periods[i] = byte(kind)
		}
	}
	// A failed call also affects all later periods: after a timeout, the service may still be working.
	for _, c := range l.calls {
		if c.mayLeaveOrphans() {
			fill(c.firstPeriod, l.checkpoints, ext.PeriodFailed)
		}
	}
	// Excused periods are filled in last, because an excuse overrides a failure.
	for _, c := range l.calls {
		if !c.excusesPeriods() {
			continue
		}
		lastPeriod := c.lastPeriod
		if c.mayWorkAfterReply() {
			lastPeriod = l.checkpoints
		}
		fill(c.firstPeriod, lastPeriod, ext.PeriodUnverified)
	}
	return ext.Periods(periods)
}

// LostCall returns the path of a handler's first failed call that may have left unmarked branches behind, or "". It
// also returns "" if the handler's receipt excuses such branches anyway.
func (l *Ledger) LostCall() string {
	i := slices.IndexFunc(l.calls, (*Call).mayLeaveOrphans)
	if i < 0 {
		return ""
	}
	if l.excusesAllPeriods() || l.config.ForwardedPath != "" || slices.ContainsFunc(l.calls, (*Call).excusesPeriods) {
		return ""
	}
	return l.calls[i].header.Path
}
