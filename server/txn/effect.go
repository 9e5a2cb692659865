package txn

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Effect is an output of a step, the state machine's handling of one event. It is a
// reply, a phase-two request or a notification for observers. The caller must not
// carry it out before the step's Batch, its change of the stored transaction, is
// durable.
type Effect interface{ effect() }

// Reply is the response to the sender of the event.
type Reply struct {
	// Status is the transaction's real status, before any translation by [CommitAnswer].
	Status protocol.GlobalStatus
	// BranchID is the id of the registered branch, in the reply to a Register event.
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
	// Obstacle is set if the request is blocked by a condition that an operator's command can remove.
	Obstacle Obstacle
	// Detail is set if the client needs a more specific reason than Code.
	Detail ext.Code
}

// Obstacle is a condition that prevents an operator from resolving a branch.
type Obstacle string

// These are the obstacles that a [Refusal] can name.
const (
	RetriesRunning Obstacle = "the retries are running"
	OtherStepFails Obstacle = "another step fails"
)

func (r *Refusal) Error() string { return r.Message }

// Wait postpones the reply: the sender of the event waits for a later [Settled].
type Wait struct{}

// Settled is the reply to all callers that are waiting after a [Wait]. It is emitted when the first round of phase two
// is over.
type Settled struct{ Status protocol.GlobalStatus }

// Send asks the coordinator to send one round of phase-two requests to resource managers. The coordinator sends them
// concurrently, and collects the responses in one [Answers] event.
type Send struct {
	Rollback bool
	Orders   []Order
	// First is nonzero if these are commit requests and none of them was sent
	// before. The coordinator must copy it to Answers.First. Only a first request
	// can prove that a database has lost a branch: see [Lost].
	First int64
}

// Order is a phase-two request: a request to a resource manager to commit or roll back one branch.
type Order struct {
	// BranchCommit is the message. A rollback request has the same fields; Send.Rollback selects the kind.
	protocol.BranchCommit
	// ClientID identifies the client connection that registered the branch.
	ClientID string
	Reach    Reach
}

// Decided notifies observers that a transaction has been decided. Status shows whether it commits or rolls back.
type Decided struct {
	Status protocol.GlobalStatus
	// Undoing counts the branches of a rollback. It is zero for a commit.
	Undoing ext.Undoing
}

// Ended notifies observers that the coordinator has no more work for a transaction. Either the transaction has
// finished, or it waits for an operator, and Evidence gives the reason.
type Ended struct {
	Status   protocol.GlobalStatus
	Evidence string
}

// Stopped notifies observers that an operator has stopped the retries of phase two.
type Stopped struct{ Status protocol.GlobalStatus }

// Resumed notifies observers that phase two continues for a transaction that was waiting for an operator.
type Resumed struct{}

// Hazard notifies observers that a transaction may not be atomic, or that a commit was refused because it would not
// have been atomic.
type Hazard ext.Hazard

// Mismatch describes how a transaction's branches differ from the receipt in a
// Commit event, which lists the work that the initiator knows of. It is meant for
// the sender of that event, and is emitted before the Reply or Wait.
type Mismatch struct {
	Kind  ext.HazardKind
	Cause string
	// Call is the name of the initiator's call that has led to the difference, if that is known.
	Call string
	// Offenders lists the ids of the branches that differ, as far as they are known.
	Offenders []int64
	// Service and Table describe the first offender.
	Service, Table string
	// Unverified is true if the offenders come from services without receipts, such
	// as Java services. The difference was then inferred only from reports that a
	// call failed or was abandoned (see callevent.go).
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
