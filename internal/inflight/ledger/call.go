package ledger

import (
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file records the calls that a scope makes to other services. A scope is one
// execution of code in a global transaction: the function that began it (the
// initiator), or one run of a request handler.
//
// A reply may carry a receipt, which lists the branches that the called service has
// registered. The scope's own receipt includes those of its successful calls. At the
// commit, the coordinator compares the initiator's receipt with the branches, to
// detect the work of failed or repeated calls. It can do so for branches with a
// mark, which names their scope. Branches of Java services have no mark.
//
// Each call has a path, its position in the tree of calls: "2.1." is a call made by
// the handler of the initiator's second call. Declaring a path as unverified exempts
// the branches below it from the comparison.

// Call is the ledger's record of one outgoing call. [Ledger.AddCall] initializes it.
type Call struct {
	// header holds the fields of the request's Qiao-Call header. It belongs to the caller of AddCall.
	header  *ext.Call
	request Request
	outcome Outcome
	// receipt is the call's contribution to the scope's receipt. It is empty unless the call has succeeded.
	receipt ext.Receipt
	// hiddenError is the hidden error of the accepted reply, if any.
	hiddenError ext.HiddenError
	// firstPeriod is the earliest period in which the call can have begun, and
	// lastPeriod is the latest period in which it can have ended. Periods are
	// sections of the order in which branches register. They are separated by
	// checkpoints that the initiator stores at the coordinator, and show which calls
	// a branch without a mark can belong to.
	firstPeriod, lastPeriod int
	// mayOutlast is true if the called service may keep working after it has replied, as with a stream.
	mayOutlast bool
	// leftNoWork is true if the call is known to have registered no branch, directly or through other calls.
	leftNoWork bool
	// startedNoAction is set by StartedNoAction.
	startedNoAction bool
	// lookedUp is set by NoteLookup.
	lookedUp bool
}

// Outcome is the result of a call so far. It can change, for example when a reply breaks after its headers.
type Outcome uint8

// The outcomes of a call.
const (
	// Unanswered means that the call has neither succeeded nor failed yet.
	Unanswered Outcome = iota
	// Withdrawn means that the call failed, and all branches that it may have registered have marks.
	Withdrawn
	// Lost means that the call failed, and may have registered branches without marks.
	Lost
	// Excused is like Lost, but the application accepts the call's error, so its branches without marks may commit.
	Excused
	// Verified means that the call succeeded with a receipt.
	Verified
	// Unverified means that the call succeeded without a receipt.
	Unverified
	// Replayed means that a call that may write succeeded with the receipt of another transaction, so its reply came
	// from a cache.
	Replayed
)

// Reply describes how a call has ended.
type Reply struct {
	Outcome Outcome
	// Receipt is the reply's receipt. It is used only if the outcome is Verified.
	Receipt ext.Receipt
	// HiddenError is an exception that a Java handler threw although it replied with success. It is used only if the
	// outcome is Verified.
	HiddenError ext.HiddenError
}

// AddCall records a new outgoing call in c, which must be a zero Call. It fills in the call's path in header, and the
// fields that every call inherits from its scope. The path stays empty if the scope does not use receipts.
//
// The ledger keeps both pointers, so that the caller can allocate c and header together. It reads the path from header
// whenever it needs it, because a proxy replaces the path of a call that it has relayed.
func (l *Ledger) AddCall(c *Call, header *ext.Call) {
	c.header = header
	c.firstPeriod = l.period
	l.calls = append(l.calls, c)

	header.Period = max(l.period, l.config.Period) // A handler has no checkpoints of its own.
	header.Checked = l.config.Checked
	header.Repeatable = l.config.Repeatable
	header.Retry = l.config.Retry
	header.Trail = l.config.Trail
	if l.config.UsesReceipts() {
		header.Path = l.callPath(uint64(len(l.calls)))
	}
}

// callNumberOffsets is the size of the range from which a handler picks the starting number of its calls.
const callNumberOffsets = 1 << 20

// callPath returns the path of the scope's call with the given number, counted from
// 1. If the path would exceed ext.MaxPath, the number is omitted. l.futureSegment is
// empty unless the handler's reply has already begun.
func (l *Ledger) callPath(number uint64) string {
	if !l.config.IsInitiator() {
		// Add a random offset, so that an unverified path does not also exempt the calls of another run of the handler.
		number += l.config.ID % callNumberOffsets // the scope's id is random
	}
	path := l.config.Path + l.futureSegment + strconv.FormatUint(number, 36) + "."
	if len(path) > ext.MaxPath {
		return l.config.Path + l.futureSegment
	}
	return path
}

// EndedUnverified reports whether the call has succeeded without a receipt, and its service has stopped working on it.
func (c *Call) EndedUnverified() bool { return c.outcome == Unverified && !c.mayOutlast }

// Describe records the call's method name and idempotency key.
func (c *Call) Describe(request Request) { c.request = request }

// MayOutlast records that the called service may keep working after it has replied.
func (c *Call) MayOutlast() { c.mayOutlast = true }

// LeftNoWork records that the call has registered no branch, directly or through other calls.
func (c *Call) LeftNoWork() { c.leftNoWork = true }

// StartedNoAction records that the call has started no TCC action or compensable call, directly or through other calls.
func (c *Call) StartedNoAction() { c.startedNoAction = true }

// MayHaveStartedActions reports whether another service may have started an action on the scope's behalf.
func (l *Ledger) MayHaveStartedActions() bool {
	return l.handedOn || slices.ContainsFunc(l.calls, func(c *Call) bool { return !c.startedNoAction })
}

// Settle records the outcome of c, and replaces any earlier outcome together with its contribution to the receipt. A
// Verified call contributes the reply's receipt. An Unverified or Replayed call contributes its own path as unverified.
// A failed call contributes nothing.
func (l *Ledger) Settle(c *Call, reply Reply) {
	if l.sealed && c.outcome == Unanswered {
		// The scope's function has returned, so it cannot have seen this reply.
		return
	}
	c.outcome = reply.Outcome
	c.receipt = ext.Receipt{}
	c.hiddenError = ext.HiddenError{}
	switch reply.Outcome {
	case Verified:
		c.receipt = reply.Receipt
		c.hiddenError = reply.HiddenError
	case Unverified, Replayed:
		c.receipt.Unverified = []string{c.header.Path}
	}
	c.lastPeriod = l.checkpoints
	if l.needsCheckpointAfter(c) {
		l.checkpointDue = true
	}
}

// NoteHiddenError records a failure of the scope's own handler that its reply may not show.
func (l *Ledger) NoteHiddenError(e ext.HiddenError) { l.hiddenError = e }

// HiddenError returns the hidden error of the first successful call that has one, or else the scope's own, if any.
func (l *Ledger) HiddenError() ext.HiddenError {
	for _, c := range l.calls {
		if c.hiddenError.Exception != "" {
			return c.hiddenError
		}
	}
	return l.hiddenError
}

// CallNames returns the names of the scope's calls, in the order in which the calls began.
func (l *Ledger) CallNames() ext.CallNames {
	names := make([]string, len(l.calls))
	for i, c := range l.calls {
		names[i] = c.request.Name
	}
	return ext.NameCalls(names)
}
