package operator

import "encoding/json"

// NewTransaction is a request to begin a global transaction over HTTP.
type NewTransaction struct {
	// Name describes the transaction to operators. It has at most 128 bytes.
	Name string `json:"name"`
	// BusinessKey lets operators find the transaction, for example by an order number. It has at most 256 bytes.
	BusinessKey string `json:"businessKey,omitempty"`
	// TimeoutMillis is the time after which an undecided transaction is rolled back. The default is 60000.
	TimeoutMillis int64 `json:"timeoutMillis,omitempty"`
}

// NewBranch is a request to enlist a branch over HTTP. It has either confirm and cancel URLs, or a compensate URL.
type NewBranch struct {
	// Action names the branch's work. It is shown to operators and sent in the Qiao-Action header. It consists of 1 to
	// 64 letters, digits, hyphens, periods and underscores.
	Action string `json:"action"`
	// Confirm is the URL to call if the transaction commits, and Cancel is the URL to call if it rolls back.
	Confirm string `json:"confirm,omitempty"`
	Cancel  string `json:"cancel,omitempty"`
	// Compensate is the URL to call if the transaction rolls back, for work that needs no confirm.
	Compensate string `json:"compensate,omitempty"`
	// Body is the body of the confirm, cancel or compensate call. The default is {}.
	Body json.RawMessage `json:"body,omitempty"`
	// Headers are sent with the same calls. The limit is 16 headers and 4096 bytes in total. Their values are never
	// shown.
	Headers map[string]string `json:"headers,omitempty"`
	// Call is the header Qiao-Call of the request that the application is serving. If that header asks for a receipt,
	// the branch commits only if the caller gets Enlisted.Receipt in a successful reply.
	Call string `json:"call,omitempty"`
}

// Enlisted is the response to NewBranch. The branch is stored durably, so the application may run its try.
type Enlisted struct {
	XID    string `json:"xid"`
	Branch int64  `json:"branch,string"`
	// Receipt is the value for the header Qiao-Receipt of the application's reply. It is set if NewBranch.Call is.
	Receipt string `json:"receipt,omitempty"`
}

// CommitRequest is a request to commit a transaction over HTTP.
type CommitRequest struct {
	// Receipts holds the header Qiao-Receipt of each successful reply. If the list is present, even if it is empty, the
	// transaction rolls back if a service has other work for a call that asked for a receipt.
	Receipts []string `json:"receipts,omitzero"`
}

// RollbackRequest is a request to roll a transaction back over HTTP.
type RollbackRequest struct {
	// Cause explains the rollback to operators. Only the first 1000 bytes are kept.
	Cause string `json:"cause,omitempty"`
}

// Decision states whether a transaction commits, rolls back, or is still undecided.
type Decision string

// The values of Decision.
const (
	DecisionNone     Decision = "none"
	DecisionCommit   Decision = "commit"
	DecisionRollback Decision = "rollback"
)

// Progress describes the state of a transaction to the application that runs it over HTTP.
type Progress struct {
	XID string `json:"xid"`
	// Decision is final unless it is none.
	Decision Decision `json:"decision"`
	// Done is true once every branch has carried the decision out.
	Done bool `json:"done"`
	// Status is the status that operators see, such as CommitRetrying.
	Status string `json:"status"`
}
