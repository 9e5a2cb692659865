package ext

import (
	"strconv"
	"strings"
)

// CallEventService is the resource id of a Claim that carries a CallEvent.
const CallEventService = "qiao-call-event"

// CallEvent informs the coordinator about a call to or from a service that does not support receipts, such as a plain
// Java service. The coordinator uses these events to detect orphans: branches that the initiator does not know about.
// See "Services that give no receipt" in tm/DESIGN.md.
//
// An event is sent as a Claim. Claims are stored among the branches, so the event has a definite order relative to the
// branch registrations and to the commit.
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

// Period classifies the time between two checkpoints by the calls that may have been running. Branches of Java services
// have no mark that names their call, so the coordinator judges them by the period in which they were registered.
type Period byte

// The kinds of period.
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
