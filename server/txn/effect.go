package txn

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Effect is something to let out after the Batch of its Step is durable.
type Effect interface{ effect() }

// Reply answers the sender of the event.
type Reply struct {
	// Status is the transaction's, as it is.
	Status protocol.GlobalStatus
	// BranchID is the registered branch's.
	BranchID int64
	// Refused, when not nil, says why the request was not carried out.
	Refused *Refusal
}

// Refusal says why a request was not carried out.
type Refusal struct {
	Code    protocol.ExceptionCode
	Message string
	// Remedy tells an operator what to do instead.
	Remedy string
	// Obstacle, if set, is one that a command for operators can remove.
	Obstacle Obstacle
	// Detail is set where a client must know more than Code.
	Detail ext.Code
}

// Obstacle is what keeps an operator from resolving a branch.
type Obstacle string

// The obstacles.
const (
	RetriesRunning Obstacle = "the retries are running"
	OtherStepFails Obstacle = "another step fails"
)

func (r *Refusal) Error() string { return r.Message }

// Wait keeps the sender of the event waiting for Settled.
type Wait struct{}

// Settled answers everybody who waits: the first round of phase two is over.
type Settled struct{ Status protocol.GlobalStatus }

// Send sends phase-two requests to resource managers, all at once, and gathers the answers in one Answers event.
type Send struct {
	Rollback bool
	Orders   []Order
	// First is not zero if none of the requests was sent before. Pass it on to the Answers.
	First int64
}

// Order is one phase-two message.
type Order struct {
	// BranchCommit is the message. One to roll back has the same form.
	protocol.BranchCommit
	// ClientID is the channel that registered the branch.
	ClientID string
	Reach    Reach
}

// Decided tells observers which way an undecided transaction went.
type Decided struct{ Status protocol.GlobalStatus }

// Ended tells observers that nothing is left to do: the transaction finished,
// or it waits for an operator with this evidence.
type Ended struct {
	Status   protocol.GlobalStatus
	Evidence string
}

// Stopped tells observers that an operator has stopped the retries.
type Stopped struct{ Status protocol.GlobalStatus }

// Resumed tells observers that a transaction which waited for an operator goes on.
type Resumed struct{}

// Hazard tells observers that a transaction may not be atomic, or would not have been.
type Hazard ext.Hazard

// Mismatch tells the sender of a Commit how the branches differ from the receipt. It precedes the Reply or Wait.
type Mismatch struct {
	Kind  ext.HazardKind
	Cause string
	// Call is the name of the initiator's call that has led to the difference, if that is known.
	Call string
	// Offenders are the branches that differ, as far as they are known. Service and Table are those of the first.
	Offenders      []int64
	Service, Table string
	// Unverified: the offenders have no marks, so only the events of calls have shown the difference.
	Unverified bool
}

func (Hazard) effect()   {}
func (Mismatch) effect() {}

func (Reply) effect()   {}
func (Wait) effect()    {}
func (Settled) effect() {}
func (Send) effect()    {}
func (Decided) effect() {}
func (Ended) effect()   {}
func (Stopped) effect() {}
func (Resumed) effect() {}
