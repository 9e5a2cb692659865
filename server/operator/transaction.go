package operator

import "time"

// Phase says what a transaction is about, in fewer words than its status.
type Phase string

const (
	// Open is before the decision.
	Open        Phase = "open"
	Committing  Phase = "committing"
	RollingBack Phase = "rolling back"
	// Waiting is for an operator: the coordinator does nothing by itself.
	Waiting Phase = "waiting"
	// Ended transactions answer with what the history has, or only with their outcome.
	Ended Phase = "ended"
)

// Transaction is a global transaction as lists show it.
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
	// Cause is why the application asked for the rollback.
	Cause string `json:"cause,omitempty"`
	// RetryOf is the XID of the rolled-back transaction that this one repeats.
	RetryOf string `json:"retryOf,omitempty"`
	// Began is when the transaction was begun; Deadline is when an undecided one is rolled back. They are absent
	// where they were not kept.
	Began    time.Time `json:"began,omitzero"`
	Deadline time.Time `json:"deadline,omitzero"`
	// Stopped: an operator has stopped the retries.
	Stopped bool `json:"stopped"`
	// Next is when phase two is tried again; absent if it is not.
	Next *time.Time `json:"next,omitempty"`
	// Attempts counts the rounds of phase two that did not finish the transaction.
	Attempts int `json:"attempts"`
	// FailingSince is when its phase two began to fail; absent unless that fails and is retried.
	FailingSince time.Time `json:"failingSince,omitzero"`
	// Reason says why the transaction has not ended, if that is known.
	Reason string `json:"reason,omitempty"`
	// Problem classifies the reason. Only the list of those that are stuck has it.
	Problem Problem `json:"problem,omitzero"`
	// Lingers: that half of its time is over without a decision is all that is known against the
	// transaction. Only the list of those that are stuck says so.
	Lingers  bool `json:"lingers,omitempty"`
	Branches int  `json:"branches"`
	Locks    int  `json:"locks"`
}

// Details is a global transaction with everything that is known of it.
type Details struct {
	Transaction
	// Revision changes with what an operator decides by: the phase, and the branches. An action
	// names the revision that its operator saw, and is refused if it is another one now.
	Revision uint64   `json:"revision"`
	Parts    []Branch `json:"parts"`
	// Differences are the changed rows that stop its rollback.
	Differences *BranchDifferences `json:"differences,omitempty"`
	// Sagas are the state machines of a saga, with how far it has come.
	Sagas []Saga `json:"sagas,omitempty"`
	// Waiting are the requests that wait for rows which this transaction has locked.
	Waiting []Wait `json:"waiting"`
	// Actions are what an operator may do now.
	Actions []Offer `json:"actions"`
	// Ended, Services, Uncertain and Timeline are those of Finished, for a transaction that the history has.
	Ended     time.Time `json:"ended,omitzero"`
	Services  []string  `json:"services,omitempty"`
	Uncertain bool      `json:"uncertain,omitempty"`
	Timeline  *Timeline `json:"timeline,omitempty"`
	// Progress is the timeline so far of a transaction that has not ended. It may lack the last second, and without a
	// history it has only the present branches and the latest hazards.
	Progress *Timeline `json:"progress,omitempty"`
	// Advice says what to observe before any work by hand. A second line has the cause.
	Advice string `json:"advice,omitempty"`
	// InFlight: the retries are stopped, but a call may still be running.
	InFlight bool `json:"inFlight,omitempty"`
	// Awaits names the signals and timers that a saga waits for.
	Awaits string `json:"awaits,omitempty"`
	// InquiryError is why no connected process of a service could say what it does for the transaction, as when
	// a saga's log is down.
	InquiryError string `json:"inquiryError,omitempty"`
	// InputsHidden: arguments and inputs are left out, as they need the role operate.
	InputsHidden bool `json:"inputsHidden,omitempty"`
	// Audit is what operators did to the transaction, the latest first.
	Audit []Record `json:"audit"`
}

// Branch is one participant's part of a global transaction.
type Branch struct {
	ID int64 `json:"id,string"`
	// Type is AT, XA, TCC or SAGA.
	Type string `json:"type"`
	// Status is Seata's name of how the branch stands, which after a failed phase-two request is what its participant
	// answered.
	Status   string `json:"status"`
	Resource string `json:"resource"`
	// Service carries out phase two: an application, or the host of a branch that was enlisted over HTTP.
	Service string `json:"service,omitempty"`
	// Client is "application:ip:port" of the process that registered the branch.
	Client     string    `json:"client"`
	Registered time.Time `json:"registered"`
	// Connected: a process is connected that can carry out a phase-two request to this branch.
	Connected bool `json:"connected"`
	// Gone: Client itself is not connected any more.
	Gone bool `json:"gone,omitempty"`
	// Locks are the rows that the branch has locked, as "table:key"; at most 100 are listed,
	// and LockCount counts all.
	Locks     []string `json:"locks"`
	LockCount int      `json:"lockCount"`
	// Call names the initiator's call that has led to the branch, once a commit was requested.
	Call string `json:"call,omitempty"`
	// Offending: the commit's receipt does not account for the branch.
	Offending bool `json:"offending,omitempty"`
	// Argument is that of a TCC branch or a compensable call, as JSON text. Only the role operate gets it.
	Argument string `json:"argument,omitempty"`
	// Error is the last answer to a phase-two request that did not carry it out, and ErrorAt its time.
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

// Wait is one transaction that waits for a row of another.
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
	// Complete: the saga's engine has told all states. Otherwise they are those that have run.
	Complete bool `json:"complete"`
	// States begin with the one where the machine starts.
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

// SagaStanding says how the latest run of a state stands; empty if there was none.
type SagaStanding string

const (
	// SagaHere is the state that has begun last.
	SagaHere   SagaStanding = "here"
	SagaPassed SagaStanding = "passed"
	SagaFailed SagaStanding = "failed"
	SagaUndone SagaStanding = "undone"
	// SagaUndoFails: the state has succeeded, and its compensation fails.
	SagaUndoFails SagaStanding = "done; undoing it fails"
	// SagaInDoubt: the state has failed but may have taken effect, and its compensation fails.
	SagaInDoubt SagaStanding = "in doubt; undoing it fails"
)
