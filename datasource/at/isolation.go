package at

// Isolation controls whether the queries of a global transaction can see the undecided changes of other global
// transactions.
type Isolation uint8

// Values of Config.Isolation.
const (
	// LockWrites locks only changed rows. A plain query may see changes that are rolled back later.
	LockWrites Isolation = iota
	// LockReads also locks the rows that a query reads, until the global transaction ends.
	LockReads
)
