package operator

import (
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// Phase is a coarse summary of a transaction's status.
type Phase string

const (
	// Open means that the transaction is not decided yet.
	Open        Phase = "open"
	Committing  Phase = "committing"
	RollingBack Phase = "rolling back"
	// Waiting means that the coordinator does nothing until an operator acts.
	Waiting Phase = "waiting"
	// Ended means that the transaction has finished. A query returns its history record, or only its outcome if there
	// is no record.
	Ended Phase = "ended"
)

// Transaction summarizes a global transaction, as shown in lists.
type Transaction struct {
	XID string `json:"xid"`
	// Status is Seata's name of the status, or of the outcome of an ended transaction.
	Status      string `json:"status"`
	Phase       Phase  `json:"phase"`
	Application string `json:"application"`
	Group       string `json:"group"`
	Name        string `json:"name"`
	// Key is the business key, such as an order number.
	Key string `json:"key,omitempty"`
	// Cause is the reason that the application gave for the rollback.
	Cause string `json:"cause,omitempty"`
	// FailedCall is the initiator's last failed call before the rollback, if it has reported one.
	FailedCall *FailedCall `json:"failedCall,omitempty"`
	// RetryOf is the XID of the rolled-back transaction that this one repeats.
	RetryOf string `json:"retryOf,omitempty"`
	// Began is the time when the transaction began, and Deadline is the time when it is rolled back if still undecided.
	// Each is absent if it was not stored.
	Began    time.Time `json:"began,omitzero"`
	Deadline time.Time `json:"deadline,omitzero"`
	// Stopped is true if an operator has stopped the retries.
	Stopped bool `json:"stopped"`
	// Next is the time of the next phase-two retry. It is absent if no retry is scheduled.
	Next *time.Time `json:"next,omitempty"`
	// Attempts counts the rounds of phase two that did not finish the transaction.
	Attempts int `json:"attempts"`
	// FailingSince is the time when phase two began to fail. It is absent unless phase two is failing and being
	// retried.
	FailingSince time.Time `json:"failingSince,omitzero"`
	// Reason explains why the transaction has not ended, if that is known.
	Reason string `json:"reason,omitempty"`
	// Problem classifies the reason. It is set only in the list of stuck transactions.
	Problem Problem `json:"problem,omitzero"`
	// Lingers is true if the transaction counts as stuck only because half of its timeout has passed without a
	// decision. It is set only in the list of stuck transactions.
	Lingers  bool `json:"lingers,omitempty"`
	Branches int  `json:"branches"`
	Locks    int  `json:"locks"`
}

// Details holds everything that the server knows about one global transaction.
type Details struct {
	Transaction
	// Revision changes whenever the transaction's phase or branches change, because an operator's decision depends on
	// them. An action includes the revision that the operator saw, and is refused if the revision has changed since.
	Revision uint64   `json:"revision"`
	Parts    []Branch `json:"parts"`
	// Differences lists the rows that block the rollback because another writer has changed them.
	Differences *BranchDifferences `json:"differences,omitempty"`
	// Sagas lists the state machines of a saga, with their progress.
	Sagas []Saga `json:"sagas,omitempty"`
	// Waiting are the requests that wait for rows which this transaction has locked.
	Waiting []Wait `json:"waiting"`
	// Actions lists the actions that an operator can take now.
	Actions []Offer `json:"actions"`
	// Ended, Services, Uncertain and Timeline have the same meaning as in Finished. They are set for a transaction that
	// is in the history.
	Ended     time.Time `json:"ended,omitzero"`
	Services  []string  `json:"services,omitempty"`
	Uncertain bool      `json:"uncertain,omitempty"`
	Timeline  *Timeline `json:"timeline,omitempty"`
	// Progress is the timeline so far of a transaction that has not ended. It may lack the events of the last second.
	// If the server keeps no history, it covers only the current branches and the latest hazards.
	Progress *Timeline `json:"progress,omitempty"`
	// Advice describes the precautions to take before any manual repair. Its second line, if present, gives the cause.
	Advice string `json:"advice,omitempty"`
	// InFlight is true if the retries are stopped, but a call may still be running.
	InFlight bool `json:"inFlight,omitempty"`
	// Awaits names the signals and timers that a saga waits for.
	Awaits string `json:"awaits,omitempty"`
	// InquiryError explains why none of a service's connected processes could report on its work for the transaction,
	// for example because a saga's log is unavailable.
	InquiryError string `json:"inquiryError,omitempty"`
	// InputsHidden is true if arguments and inputs are left out because the user lacks the role operate.
	InputsHidden bool `json:"inputsHidden,omitempty"`
	// Audit lists the operators' actions on the transaction, newest first.
	Audit []Record `json:"audit"`
}

// Branch is one participant's part of a global transaction.
type Branch struct {
	ID int64 `json:"id,string"`
	// Type is AT, XA, TCC or SAGA.
	Type string `json:"type"`
	// Status is Seata's name of the branch's status. After a failed phase-two request, it is the status that the
	// participant returned.
	Status   string `json:"status"`
	Resource string `json:"resource"`
	// Service carries out phase two: an application, or the host of a branch that was enlisted over HTTP.
	Service string `json:"service,omitempty"`
	// Client is "application:ip:port" of the process that registered the branch.
	Client     string    `json:"client"`
	Registered time.Time `json:"registered"`
	// Connected is true if a process is connected that can carry out the branch's phase-two request.
	Connected bool `json:"connected"`
	// Gone is true if the process that Client names is no longer connected.
	Gone bool `json:"gone,omitempty"`
	// Locks are the rows that the branch has locked, as "table:key"; at most 100 are listed,
	// and LockCount counts all.
	Locks     []string `json:"locks"`
	LockCount int      `json:"lockCount"`
	// Call names the initiator's call that led to the branch. It is set once a commit has been requested.
	Call string `json:"call,omitempty"`
	// Offending is true if the branch does not agree with the commit's receipt, which lists the work that the initiator
	// knows of.
	Offending bool `json:"offending,omitempty"`
	// Argument is the argument of a TCC branch or compensable call, as JSON text. It is returned only to users with the
	// role operate.
	Argument string `json:"argument,omitempty"`
	// Error describes the last failure of a phase-two request, and ErrorAt is the time of that failure.
	Error   string     `json:"error,omitempty"`
	ErrorAt *time.Time `json:"errorAt,omitempty"`
}

// Lock is one locked row.
type Lock struct {
	Resource string `json:"resource"`
	Table    string `json:"table"`
	Key      string `json:"key"`
	XID      string `json:"xid"`
	Branch   int64  `json:"branch,string"`
	// Status is the status of the transaction that holds the lock.
	Status string `json:"status"`
	// Waiting counts the requests that wait for this row.
	Waiting int `json:"waiting"`
}

// Wait describes a transaction that waits for a row held by another transaction.
type Wait struct {
	XID string `json:"xid"`
	// For is the transaction that holds the row.
	For      string    `json:"for"`
	Resource string    `json:"resource"`
	Table    string    `json:"table"`
	Key      string    `json:"key"`
	Since    time.Time `json:"since"`
}

// Saga is a state machine that runs in a transaction.
type Saga struct {
	Machine string `json:"machine"`
	// Complete is true if the saga engine has reported all states of the machine. Otherwise only the states that have
	// run are listed.
	Complete bool `json:"complete"`
	// States lists the machine's states, beginning with the start state.
	States []SagaState `json:"states"`
}

// SagaState is a state of a saga.
type SagaState struct {
	Name string `json:"name"`
	// Next are the states that can follow.
	Next []string `json:"next"`
	// Undo is the state that compensates this one.
	Undo string `json:"undo,omitempty"`
	// Runs counts how often the state has begun.
	Runs     int          `json:"runs"`
	Standing SagaStanding `json:"standing,omitempty"`
}

// SagaStanding is the status of the latest run of a saga's state. It is empty if the state has not run.
type SagaStanding string

const (
	// SagaHere marks the state that began most recently.
	SagaHere   SagaStanding = "here"
	SagaPassed SagaStanding = "passed"
	SagaFailed SagaStanding = "failed"
	SagaUndone SagaStanding = "undone"
	// SagaUndoFails means that the state has succeeded, and its compensation is failing.
	SagaUndoFails SagaStanding = "done; undoing it fails"
	// SagaInDoubt means that the state has failed but may have taken effect, and its compensation is failing.
	SagaInDoubt SagaStanding = "in doubt; undoing it fails"
)

// FailedCall describes a call to another service that has failed.
type FailedCall struct {
	Name string `json:"name"`
	// Target is the called address. It is absent if Name includes it.
	Target string `json:"target,omitempty"`
	// Millis is how long the call took.
	Millis int64 `json:"millis"`
}

// ParseFailedCall decodes a stored ext.FailedCall. It returns nil if text is empty or malformed.
func ParseFailedCall(text string) *FailedCall {
	name, target, took, ok := ext.FailedCall(text).Parse()
	if !ok {
		return nil
	}
	return &FailedCall{Name: strings.Clone(name), Target: strings.Clone(target), Millis: took.Milliseconds()}
}
