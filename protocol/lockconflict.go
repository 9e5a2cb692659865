package protocol

import "errors"

// Lock errors. Resource managers and transaction managers share them, because a lock that a resource manager cannot get
// also makes the global transaction fail.
var (
	// ErrLockConflict means that a row is locked by another global transaction.
	ErrLockConflict = errors.New("global lock conflict")
	// ErrDeadlock means that global transactions are waiting for each other's rows.
	ErrDeadlock = errors.New("global deadlock")
)

// ErrCannotValidate means that a transaction has asked for repeatable reads, but has a read, a participant or a
// coordinator that cannot give them.
var ErrCannotValidate = errors.New("repeatable reads cannot be validated")
