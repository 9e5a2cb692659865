package txn

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// Event is something that happened to one global transaction. Large ones are pointers, and are not changed once they are decided on.
type Event interface{ kind() kind }

// Begin opens a transaction that does not exist yet.
type Begin struct {
	XID           string
	ID            int64
	ApplicationID string
	Group         string
	Name          string
	// TimeoutMillis below 1 means the default, one minute. Labels may have a longer one: see storage.Global.Timeout.
	TimeoutMillis int32
	Labels        storage.Labels
}

// Register adds a branch with a new id.
type Register struct {
	ID              int64
	Type            protocol.BranchType
	ResourceID      string
	ClientID        string
	LockKey         string
	ApplicationData string
	// RequestKey, when not empty, marks a registration that may be repeated.
	RequestKey string
	// Shared and Groups are as in storage.Branch.
	Shared int
	Groups protocol.LockGroups
	// Claim: the branch only records that the delivery ApplicationData runs the request RequestKey. The reply to any
	// other delivery has no branch id.
	Claim bool
}

// Report reports how phase one of a branch ended.
type Report struct {
	BranchID        int64
	Status          protocol.BranchStatus
	ApplicationData string
	// Shares: phase one tells what phase two has to know, and goes on only if that is in time. Java's participants may tell it when they
	// have done their work: it is better late than never then.
	Shares bool
}

// Commit asks for the decision to commit. Only, when not empty, is the application that must have
// begun the transaction.
type Commit struct {
	Only string
	// Receipt, when not nil, is the work that the caller knows of. If the branches differ, that is reported.
	Receipt *ext.Receipt
	// Checked: such a difference also decides the rollback.
	Checked bool
	// Calls names the caller's calls, for the report of a difference.
	Calls ext.CallNames
	// RollbackOnXAFailure is that of Machine, for this commit.
	RollbackOnXAFailure bool
	// Periods says where the branches can be from that no receipt can list.
	Periods ext.Periods
	// RollbackOnFailedCalls extends Checked to the orphans among them.
	RollbackOnFailedCalls bool
}

// Rollback asks for the decision to roll back; Only is as in Commit.
type Rollback struct {
	Only string
	// Late: the transaction took too long. It is counted as one that timed out, and ends as any other.
	Late bool
	// Cause is the application's reason. It is stored if this event decides the transaction.
	Cause string
}

// SagaReport reports how a saga, which its client drives, stands; Only is as in Commit.
type SagaReport struct {
	Status protocol.GlobalStatus
	Only   string
	// Cause is why the saga failed. The first one is stored.
	Cause string
}

// Answers carries what resource managers said to the phase-two requests of one round.
type Answers struct {
	// Rollback reports which phase-two request they answer.
	Rollback bool
	Answers  []Answer
	// First is that of the Send.
	First int64
}

// Answer is the end of one phase-two request. Status is BranchUnknown when no answer came, or none that makes sense;
// Reason then says why.
type Answer struct {
	BranchID int64
	Status   protocol.BranchStatus
	Reason   string
	// SagaWaits: the saga has been continued, and waits for a signal, a timer or a later step. The request has to be sent
	// again, but nothing has failed.
	SagaWaits bool
}

// Tick says that time has passed. Forced asks for phase two to be tried again
// although its time has not come: after a restart, or when a resource came back.
type Tick struct{ Forced bool }

// Operate is what a person asks for. What does not fit the transaction as it stands is refused.
type Operate struct {
	Ask Ask
	// Branch is the branch to Resolve.
	Branch int64
	// Result is the JSON with which a resolved step of a saga ends, if any.
	Result string
	// Seen is the Version of the transaction that the person has seen; 0 is any.
	Seen uint64
	// Reachable: a process is connected that may carry out a phase-two request to the branch late.
	Reachable bool
	// Cause is stored as that of the rollback, if the event starts one.
	Cause string
	// Record makes the notes that are stored with the step.
	Record func(Deed) []storage.Note
}

// Ask names what an operator may ask for.
type Ask uint8

const (
	// AskRetry has the outstanding requests of phase two sent now.
	AskRetry Ask = iota + 1
	// AskStop ends the retries until AskResume.
	AskStop
	AskResume
	// AskRollback rolls back an undecided transaction.
	AskRollback
	// AskResolve ends a branch that a person has put right.
	AskResolve
)

// Deed is a step that an operator has caused.
type Deed struct {
	// At is the time of the step, in milliseconds since the Unix epoch, and Revision the
	// revision that it began with.
	At            int64
	Revision      uint64
	Before, After protocol.GlobalStatus
	// State is the transaction before the step. It must not be changed.
	State *storage.State
}

type kind uint8

const (
	onBegin kind = iota + 1
	onRegister
	onReport
	onCommit
	onRollback
	onSagaReport
	onAnswers
	onTick
	onOperate
)

func (*Begin) kind() kind     { return onBegin }
func (*Register) kind() kind  { return onRegister }
func (Report) kind() kind     { return onReport }
func (Commit) kind() kind     { return onCommit }
func (Rollback) kind() kind   { return onRollback }
func (SagaReport) kind() kind { return onSagaReport }
func (*Answers) kind() kind   { return onAnswers }
func (Tick) kind() kind       { return onTick }
func (Operate) kind() kind    { return onOperate }

var kindNames = [...]string{"", "begin", "register", "report", "commit", "rollback", "saga report", "answers", "tick", "operator"}

func (k kind) String() string { return kindNames[k] }
