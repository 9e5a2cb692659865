package at

// Isolation selects whether the queries of a global transaction lock their rows.
type Isolation uint8

// Values of Config.Isolation.
const (
	// LockWrites locks only changed rows. The safeguard client.CommittedReads protects the queries.
	LockWrites Isolation = iota
	// LockReads also locks the rows that a query reads, until the global transaction ends.
	LockReads
)
