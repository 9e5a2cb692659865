package txn

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// Event is an input of the state machine for one global transaction: a client's request, the responses of phase two, a
// timer tick or an operator's action. Large events are pointers, and must not be modified once they have been passed to
// Step.
type Event interface{ kind() kind }

// Begin opens a transaction that does not exist yet.
type Begin struct {
	XID           string
	ID            int64
	ApplicationID string
	Group         string
	Name          string
	// TimeoutMillis is the transaction's timeout. A value below 1 selects Machine.DefaultTimeoutMillis. Labels may
	// specify a longer timeout: see storage.Global.Timeout.
	TimeoutMillis int32
	Labels        storage.Labels
	// Tracked sets storage.Global.Tracked.
	Tracked bool
}

// Register adds a branch with a new id.
type Register struct {
	ID              int64
	Type            protocol.BranchType
	ResourceID      string
	ClientID        string
	LockKey         string
	ApplicationData string
	// RequestKey is an optional idempotency key. A repeated registration with the same key gets the id of the existing
	// branch.
	RequestKey string
	// Shared and Groups say which rows of LockKey need only shared locks, as in
	// storage.Branch.
	Shared int
	Groups protocol.LockGroups
	// Claim is true if the branch has no work, and only records which delivery of a request may run. RequestKey then
	// identifies the request, and ApplicationData the delivery. The first delivery wins; the reply to any other
	// delivery has no branch id.
	Claim bool
}

// Report carries the result of a branch's phase one.
type Report struct {
	BranchID        int64
	Status          protocol.BranchStatus
	ApplicationData string
	// Shares is true if ApplicationData holds data that phase two needs, and phase one continues only if the data is
	// stored in time. Such a report is refused once the rollback has begun. Shares is false for Java's participants,
	// which may send the data after they have done their work. Storing it late is then better than losing it.
	Shares bool
}

// Commit requests the decision to commit.
type Commit struct {
	// Only, if not empty, names the requesting application. The request is refused if another application began the
	// transaction.
	Only string
	// Receipt, if not nil, lists the work that the caller knows of. If the registered branches differ from it, the step
	// reports a mismatch.
	Receipt *ext.Receipt
	// Checked makes a mismatch roll the transaction back. Otherwise the mismatch is only reported.
	Checked bool
	// Calls holds the names of the caller's outgoing calls, for use in the report of a mismatch.
	Calls ext.CallNames
	// RollbackOnXAFailure enables Machine.RollbackOnXAFailure for this commit.
	RollbackOnXAFailure bool
	// Periods is used to check branches that no receipt can list, such as those of
	// Java services. The caller divides the list of branches into periods by
	// registering markers, and Periods says for each period whether successful or
	// only failed calls were running (see callevent.go).
	Periods ext.Periods
	// RollbackOnFailedCalls makes a checked commit also roll back if one of those
	// branches belongs to a call that failed or was abandoned (see
	// Mismatch.Unverified).
	RollbackOnFailedCalls bool
}

// Rollback requests the decision to roll back. Only has the same meaning as in [Commit].
type Rollback struct {
	Only string
	// Late is true if the rollback is requested because the transaction took too long. Statistics count it as a
	// timeout, but it ends with the status of an ordinary rollback.
	Late bool
	// Cause is the application's reason. It is stored if this event decides the transaction.
	Cause string
	// FailedCall is stored with Cause.
	FailedCall ext.FailedCall
}

// SagaReport carries the status of a saga, as reported by the application that runs it. Only has the same meaning as in
// [Commit].
type SagaReport struct {
	Status protocol.GlobalStatus
	Only   string
	// Cause is the reason for the saga's failure. Only the first reported cause is stored.
	Cause string
}

// Answers carries the resource managers' responses to one round of phase-two requests.
type Answers struct {
	// Rollback is true if the requests were rollback requests, and false if they were commit requests.
	Rollback bool
	Answers  []Answer
	// First is a copy of Send.First. It is nonzero if the requests were commit
	// requests that had not been sent before.
	First int64
}

// Answer is the result of one phase-two request. If no valid response arrived, Status is BranchUnknown and Reason
// explains why.
type Answer struct {
	BranchID int64
	Status   protocol.BranchStatus
	Reason   string
	// SagaWaits is true if the saga has been continued, and is waiting for a signal, a timer or a later step. The
	// request must be sent again, but this does not count as a failure.
	SagaWaits bool
}

// Tick makes the machine check whether the transaction has timed out, or whether a retry of phase two is due. Forced
// retries phase two even if it is not due. It is set after a restart, and when a resource manager reconnects.
type Tick struct{ Forced bool }

// Operate is an action requested by a human operator. It is refused if it does not apply to the transaction's current
// state.
type Operate struct {
	Ask Ask
	// Branch is the id of the branch to resolve, for AskResolve.
	Branch int64
	// Result is the optional JSON result of a saga step that is being resolved.
	Result string
	// Seen is the [Version] of the transaction that the operator has looked at. The action is refused if the version
	// has changed. Zero skips this check.
	Seen uint64
	// Reachable is true if a connected process may still carry out an earlier
	// phase-two request for the branch. It is false if the connected processes have
	// been asked, and have reported that no such request is running.
	Reachable bool
	// Cause is stored as the cause of the rollback, if the action starts a rollback.
	Cause string
	// Record, if not nil, builds the audit notes that are stored in the same Batch as the transition.
	Record func(Deed) []storage.Note
}

// Ask is the kind of action that an operator requests.
type Ask uint8

const (
	// AskRetry sends the outstanding phase-two requests immediately.
	AskRetry Ask = iota + 1
	// AskStop suspends the retries of phase two until AskResume.
	AskStop
	AskResume
	// AskRollback rolls back an undecided transaction.
	AskRollback
	// AskResolve ends a branch whose data the operator has repaired by hand.
	AskResolve
)

// Deed describes a transition that an operator has caused. It is passed to Operate.Record for the audit record.
type Deed struct {
	// At is the time of the step, in milliseconds since the Unix epoch.
	At int64
	// Revision is the transaction's revision before the step.
	Revision      uint64
	Before, After protocol.GlobalStatus
	// State is the transaction before the step. It must not be changed.
	State *storage.State
}

// kind identifies the type of an Event in the transition table.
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
