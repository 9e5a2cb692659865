package operator

import "time"

// Hazards summarizes the recent hazards of one kind. A hazard is a sign that a transaction may not be atomic, such as a
// write after the commit.
type Hazards struct {
	Kind string `json:"kind"`
	// Count is the number of hazards since the time Since. It is reset after a day without any.
	Count uint64    `json:"count"`
	Since time.Time `json:"since"`
	// Active is true if a hazard occurred in the last hour, and its kind may need a repair.
	Active bool `json:"active"`
	// Harmless is true if the hazards were refused operations, which leave nothing to repair.
	Harmless bool   `json:"harmless,omitempty"`
	Remedy   string `json:"remedy"`
	// Client is the kind of client for which Remedy is worded: "go", "starter" for Java with Qiao's starter, or "seata" for
	// Java without it. It is absent if the kind is unknown or mixed.
	Client string `json:"client,omitempty"`
	// Examples lists the latest hazards of the last day, newest first.
	Examples []Hazard `json:"examples"`
}

// Hazard is one sign that a transaction may not be atomic.
type Hazard struct {
	// At is the time when a node learned of the hazard.
	At time.Time `json:"at"`
	// Application is the application that reported the hazard or began the transaction.
	Application string `json:"application,omitempty"`
	XID         string `json:"xid,omitempty"`
	Cause       string `json:"cause"`
	HazardSubject
}

// HazardSubject identifies the work that a hazard concerns. Unknown fields are absent.
type HazardSubject struct {
	// Key is the transaction's business key.
	Key string `json:"key,omitempty"`
	// Service is the service that did the work or noticed the hazard.
	Service string `json:"service,omitempty"`
	// Call names the call that led to the hazard.
	Call string `json:"call,omitempty"`
	// Table is the table's name, or several names separated by commas.
	Table  string `json:"table,omitempty"`
	Branch int64  `json:"branch,string,omitempty"`
}
