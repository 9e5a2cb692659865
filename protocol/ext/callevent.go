package ext

import (
	"strconv"
	"strings"
)

// CallEventService is the resource of a Claim that stands for a CallEvent.
const CallEventService = "qiao-call-event"

// CallEvent tells the coordinator about calls from or to services that know no receipts. As a claim, it has a place among
// the branches, and is ordered with the commit.
type CallEvent struct {
	Kind CallEventKind
	// Path is that of the handler's run. A checkpoint has none.
	Path string
	// Period is the number of the one that a checkpoint begins.
	Period int
}

// CallEventKind says what has happened.
type CallEventKind string

// The kinds of event.
const (
	// Abandoned: a handler's caller has hung up or timed out, so the work below Path is an orphan.
	Abandoned CallEventKind = "abandoned"
	// AbandonedWork follows an Abandoned that has failed, if the handler has a branch. After a commit it is reported.
	AbandonedWork CallEventKind = "abandoned-work"
	// CallFailed: a handler's call has failed, and no receipt says what it has done.
	CallFailed CallEventKind = "failed"
	// Checkpoint: the initiator begins a period.
	Checkpoint CallEventKind = "checkpoint"
)

// Claim encodes e.
func (e CallEvent) Claim() Claim {
	subject := e.Path
	if e.Kind == Checkpoint {
		subject = strconv.Itoa(e.Period)
	}
	return Claim{RequestKey: string(e.Kind) + ":" + subject, Delivery: "1"}
}

// ParseCallEvent decodes c, and reports whether it is an event.
func ParseCallEvent(c Claim) (CallEvent, bool) {
	kind, subject, _ := strings.Cut(c.RequestKey, ":")
	if CallEventKind(kind) != Checkpoint {
		return CallEvent{Kind: CallEventKind(kind), Path: subject}, isPath(subject)
	}
	period, err := strconv.Atoi(subject)
	return CallEvent{Kind: Checkpoint, Period: period}, err == nil
}

// Periods has a Period for the time before the initiator's first checkpoint, and one for each checkpoint.
type Periods string

// Period says where the branches without a mark can be from that were registered between two checkpoints.
type Period byte

// The kinds of period.
const (
	// PeriodUnverified: a call that has succeeded without a full receipt may have registered them.
	PeriodUnverified Period = 'u'
	// PeriodFailed: no such call was running, but one that has failed without a full receipt may have been.
	PeriodFailed Period = 'f'
	// PeriodVerified: neither.
	PeriodVerified Period = 'v'
)

// At returns the period with a number. One that is not listed is unverified.
func (p Periods) At(number int) Period {
	if number < 0 || number >= len(p) {
		return PeriodUnverified
	}
	return Period(p[number])
}
