package ledger

import (
	"bytes"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file helps the coordinator find orphans: branches that would commit although
// the application has not seen their call succeed. Normally the initiator (the code
// that began the transaction) collects receipts, the reply headers that list each
// call's work, and each branch has a mark that says where it came from. Java
// services send no receipts, and their branches have no marks.
//
// The order of registration is the only evidence of which call such a branch came
// from. So the initiator stores checkpoints among the branches, which divide that
// order into periods. Its commit request then says which kinds of call were running
// in each period.
//
// If a call failed without a receipt, the unmarked branches of its periods may be
// orphans. A call that succeeded without a receipt "excuses" its periods: their
// unmarked branches may be its work, and so do not count as orphans. For example, a
// call to a Java service registers a branch and then fails. The initiator sends a
// checkpoint, and makes a second call, which succeeds. The branch before the
// checkpoint is an orphan, and the branches after it are excused.
//
// A call's path is its position in the tree of calls, such as "2.1.". A receipt
// lists a path as unverified if the work below it is unknown, usually because that
// call succeeded without a receipt.

// maxCheckpoints limits the checkpoints of one transaction, each of which the coordinator must store. Later calls share
// the last period.
const maxCheckpoints = 64

// unusedPath is a path that no call has. A receipt lists it as unverified to signal that unmarked branches may follow,
// without exempting any marked branch.
const unusedPath = "0."

// excusedPath is like unusedPath, for unmarked branches that have registered before the reply. It excuses no later
// period, because it does not begin with 0. Its number is beyond that of any call.
const excusedPath = "zzzzzz."

// HandOn records that the transaction was passed to another service in a way that is not recorded as a call. That
// service may do work at any time, and the scope does not learn the outcome.
func (l *Ledger) HandOn() { l.handedOn = true }

// ReachedOthers reports whether another service has received the transaction, and may have registered branches.
func (l *Ledger) ReachedOthers() bool {
	return l.handedOn || slices.ContainsFunc(l.calls, func(c *Call) bool { return !c.leftNoWork })
}

// excusesAllPeriods reports whether the scope may have unmarked branches that belong to none of its recorded calls.
func (l *Ledger) excusesAllPeriods() bool { return l.handedOn || l.unmarkedBranches > 0 }

// excusesPeriods reports whether the call may have unmarked branches that are meant to commit.
func (c *Call) excusesPeriods() bool {
	isOpenStream := c.outcome == Unanswered && c.mayOutlast // mayOutlast: the service may keep working after its reply
	return isOpenStream || c.isExcused() || len(c.receipt.Unverified) > 0
}

func (c *Call) isExcused() bool { return c.outcome == Excused }

// mayLeaveOrphans reports whether the call may have unmarked branches although its caller has not seen it succeed.
func (c *Call) mayLeaveOrphans() bool {
	isAbandoned := c.outcome == Unanswered && !c.mayOutlast
	return isAbandoned || c.outcome == Lost // Lost: the call failed without a complete receipt
}

// mayWorkAfterReply reports whether the called service may keep working after its
// reply. Either the caller has declared that, or the reply's receipt signals it by
// an unverified path with a segment that begins with 0, as no call's number does. A
// receipt that was sent before its handler returned has such a path, and unusedPath
// is another.
func (c *Call) mayWorkAfterReply() bool {
	hasZeroSegment := func(path string) bool { return strings.Contains("."+path, ".0") }
	return c.mayOutlast || slices.ContainsFunc(c.receipt.Unverified, hasZeroSegment)
}

// needsCheckpointAfter reports whether the outcome of c requires a new period for the next call. A checkpoint follows a
// call that may have left orphans, and a call that would otherwise excuse the branches of the next call.
func (l *Ledger) needsCheckpointAfter(c *Call) bool {
	if c.mayLeaveOrphans() {
		return true
	}
	return c.excusesPeriods() && !c.mayWorkAfterReply()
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
		// A checkpoint is useless if all periods are excused, and none may be sent
		// beyond the limit.
		return 0, false
	}
	l.checkpointDue = false
	l.checkpoints++
	return l.checkpoints, true
}

// ConfirmCheckpoint records that the coordinator has stored the checkpoint that begins period. Confirmations may arrive
// in any order.
func (l *Ledger) ConfirmCheckpoint(period int) { l.period = max(l.period, period) }

// Periods returns the kind of each period, one byte each, for the initiator's commit
// request. A period is PeriodUnverified if it is excused, PeriodFailed if it may
// have orphans, and PeriodVerified otherwise. The result is empty if the initiator
// has not called any service.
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

// LostCall returns the path of a handler's first failed call that may have left
// unmarked branches behind, or "". A handler has no periods, so it reports that call
// to the coordinator instead. LostCall also returns "" if the handler's receipt
// excuses such branches anyway.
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
