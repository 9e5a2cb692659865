package operator

import "encoding/json"

// NewTransaction begins a global transaction over HTTP.
type NewTransaction struct {
	// Name tells operators what the transaction does. It has at most 128 bytes.
	Name string `json:"name"`
	// BusinessKey lets operators find it, such as by an order number. It has at most 256 bytes.
	BusinessKey string `json:"businessKey,omitempty"`
	// TimeoutMillis is when it is rolled back unless it is decided: 60000 by default.
	TimeoutMillis int64 `json:"timeoutMillis,omitempty"`
}

// NewBranch enlists a branch over HTTP, with either confirm and cancel, or compensate.
type NewBranch struct {
	// Action names the work, for operators and in the header Qiao-Action: 1 to 64 letters, digits and - . _
	Action string `json:"action"`
	// Confirm is the URL to call if the transaction commits, Cancel the one if it rolls back.
	Confirm string `json:"confirm,omitempty"`
	Cancel  string `json:"cancel,omitempty"`
	// Compensate is the URL to call if the transaction rolls back, for work that needs no confirm.
	Compensate string `json:"compensate,omitempty"`
	// Body is sent with these calls: {} by default.
	Body json.RawMessage `json:"body,omitempty"`
	// Headers are sent with these calls too: at most 16, with 4096 bytes in all. Their values are never shown.
	Headers map[string]string `json:"headers,omitempty"`
}

// Enlisted names a branch that is durable, so that its try may run.
type Enlisted struct {
	XID    string `json:"xid"`
	Branch int64  `json:"branch,string"`
}

// RollbackRequest rolls a transaction back over HTTP.
type RollbackRequest struct {
	// Cause tells operators why. The first 1000 bytes are kept.
	Cause string `json:"cause,omitempty"`
}

// Decision is which way a transaction goes.
type Decision string

// The decisions.
const (
	DecisionNone     Decision = "none"
	DecisionCommit   Decision = "commit"
	DecisionRollback Decision = "rollback"
)

// Progress is how far a transaction has come.
type Progress struct {
	XID string `json:"xid"`
	// Decision is final unless it is none.
	Decision Decision `json:"decision"`
	// Done is true once every branch has carried the decision out.
	Done bool `json:"done"`
	// Status is the status that operators see, such as CommitRetrying.
	Status string `json:"status"`
}
