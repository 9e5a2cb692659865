package ext

import (
	"strconv"
	"strings"
)

// Suppose that an order service calls a stock service, gives the call up, and
// commits anyway. The stock service's branch would then commit although nobody wants
// it. Such a branch is called an orphan.
//
// The coordinator normally finds orphans by means of receipts. A receipt is a header
// in a service's reply that lists the branches registered for the call. The
// initiator, which is the service that began the transaction, sends the combined
// receipts with its commit request. Plain Java services give no receipts, so the Go
// services that call them, or are called by them, send the events in this file
// instead. See "Services that give no receipt" in tm/DESIGN.md.
//
// Two further terms are used here:
//   - A call path is a call's position in the tree of calls. For example, "2." is the
//     initiator's second call, and "2.1." is a call made by the handler of that call.
//   - A checkpoint is a marker that the initiator inserts among the transaction's
//     branches, between two of its calls. The time between two checkpoints is a period.

// CallEventService is the resource id of a Claim that carries a CallEvent.
const CallEventService = "qiao-call-event"

// CallEvent informs the coordinator about a call to or from a service that does not
// support receipts. The coordinator evaluates these events at the commit, to detect
// orphans.
//
// An event is sent as a Claim, a request that makes the coordinator store a small
// record among the transaction's branches. So the event has a definite order
// relative to the branch registrations and to the commit.
type CallEvent struct {
	Kind CallEventKind
	// Path is the call path of the handler run that the event concerns, such as "2.1.". It is empty for a checkpoint.
	Path string
	// Period is the number of the period that a checkpoint begins. It is used only for checkpoints.
	Period int
}

// CallEventKind is the type of a CallEvent.
type CallEventKind string

// The kinds of event.
const (
	// Abandoned means that a handler's caller has disconnected or timed out. All work at or below Path is then an
	// orphan.
	Abandoned CallEventKind = "abandoned"
	// AbandonedWork is sent at the end of a handler that has a branch, if sending Abandoned has failed. If the
	// transaction has already committed, the coordinator reports a hazard.
	AbandonedWork CallEventKind = "abandoned-work"
	// CallFailed means that a call made by a handler has failed without a receipt, so the work of that call is unknown.
	CallFailed CallEventKind = "failed"
	// Checkpoint means that the initiator begins a new Period.
	Checkpoint CallEventKind = "checkpoint"
)

// Claim encodes e as a Claim for the resource CallEventService.
func (e CallEvent) Claim() Claim {
	subject := e.Path
	if e.Kind == Checkpoint {
		subject = strconv.Itoa(e.Period)
	}
	// A Claim needs a Delivery, but an event has no use for it, so it is a constant.
	return Claim{RequestKey: string(e.Kind) + ":" + subject, Delivery: "1"}
}

// ParseCallEvent decodes an event from c, and reports whether c holds a valid event.
func ParseCallEvent(c Claim) (CallEvent, bool) {
	kind, subject, _ := strings.Cut(c.RequestKey, ":")
	if CallEventKind(kind) != Checkpoint {
		return CallEvent{Kind: CallEventKind(kind), Path: subject}, isPath(subject)
	}
	period, err := strconv.Atoi(subject)
	return CallEvent{Kind: Checkpoint, Period: period}, err == nil
}

// Periods classifies the periods of a transaction, with one Period letter for each. The first letter is for the time
// before the initiator's first checkpoint, and each checkpoint adds a letter. The initiator sends the letters with its
// commit request.
type Periods string

// Period classifies the time between two checkpoints by the calls that may have been
// running. A Java service's branch does not say which call it belongs to, so the
// coordinator judges it by the period in which it was registered.
type Period byte

// The kinds of period. A call has a full receipt if its receipt accounts for all
// work that was done for the call.
const (
	// PeriodUnverified means that a call that succeeded without a full receipt may have registered the period's
	// branches.
	PeriodUnverified Period = 'u'
	// PeriodFailed means that no call succeeded without a full receipt, but a call that failed without a full receipt
	// may have been running.
	PeriodFailed Period = 'f'
	// PeriodVerified means that no call without a full receipt was running.
	PeriodVerified Period = 'v'
)

// At returns the period with the given number, counted from 0. It returns PeriodUnverified if the number is out of
// range.
func (p Periods) At(number int) Period {
	if number < 0 || number >= len(p) {
		return PeriodUnverified
	}
	return Period(p[number])
}
