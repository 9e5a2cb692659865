package operator

import "time"

// Hazards are the recent signs of one kind that transactions may not be atomic.
type Hazards struct {
	Kind string `json:"kind"`
	// Count is how many there were since Since. It starts again after a day without any.
	Count uint64    `json:"count"`
	Since time.Time `json:"since"`
	// Active means that there was one in the last hour, of a kind that may need a repair.
	Active bool `json:"active"`
	// Harmless means that they are refusals, which leave nothing to repair.
	Harmless bool   `json:"harmless,omitempty"`
	Remedy   string `json:"remedy"`
	// Client is the kind of client for which Remedy is worded: "go", "starter" for Java with Qiao's starter, or "seata" for
	// Java without it. It is absent if the kind is unknown or mixed.
	Client string `json:"client,omitempty"`
	// Examples are the latest of the last day, the newest first.
	Examples []Hazard `json:"examples"`
}

// Hazard is one sign that a transaction may not be atomic.
type Hazard struct {
	// At is when a node learned of it.
	At time.Time `json:"at"`
	// Application has reported it, or has begun the transaction.
	Application string `json:"application,omitempty"`
	XID         string `json:"xid,omitempty"`
	Cause       string `json:"cause"`
	HazardSubject
}

// HazardSubject says what a hazard concerns, as far as that is known.
type HazardSubject struct {
	// Key is the transaction's business key.
	Key string `json:"key,omitempty"`
	// Service has done the work in question, or has seen the hazard.
	Service string `json:"service,omitempty"`
	// Call names the call that has led to it.
	Call string `json:"call,omitempty"`
	// Table has commas between several names.
	Table  string `json:"table,omitempty"`
	Branch int64  `json:"branch,string,omitempty"`
}
