package rm

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// Reservation is a request to join the coordinator's queue for some rows. A writer reserves rows before it locks them
// in the database, so that it does not hold those database locks while it waits for the global locks.
type Reservation struct {
	XID        string
	ResourceID string
	// LockKey lists the rows, as in a Registration.
	LockKey string
	// Holder identifies the local transaction that makes the reservation. It must equal the RequestKey of the
	// Registration that this local transaction sends later.
	Holder string
	// Wait is the longest time that the caller will wait in the queue.
	Wait time.Duration
	// HoldsLocks means that the caller already holds database locks on other rows.
	HoldsLocks bool
	// Shared is the length of the prefix of LockKey whose rows need only a shared
	// lock. Groups lists further rows that may be shared only with transactions of
	// the same lock group. Both are as in a Registration. Callers that can share a
	// row are granted it at the same time.
	Shared int
	Groups protocol.LockGroups
	// Counters is the value of datasource.Config.Counters, such as "stock.n", that
	// would let the caller's statement take shared locks on these rows. A counter is
	// a column that is only added to or subtracted from. The coordinator shows the
	// value as advice in its list of contended rows.
	Counters string
	// Waited, if not nil, is set to true if the coordinator reports that the caller had to wait for the rows.
	Waited *bool
}

// LockReserver is implemented by Coordinators that let writers queue for rows. A reservation only puts the writers in
// order. It is not stored and may be lost, so correctness depends only on the locks that RegisterBranch takes.
type LockReserver interface {
	// ReserveLocks waits until the rows are granted to r.Holder, and then returns nil. It returns a *LockConflict if
	// r.Wait passes first, or if it finds a deadlock.
	//
	// The grant lasts until the holder registers its branch or calls ReleaseLocks. It also ends when the global
	// transaction ends, the connection closes, or the grant's lease expires.
	//
	// With Java's coordinator, ReserveLocks returns errors.ErrUnsupported at once.
	ReserveLocks(ctx context.Context, r Reservation) error
	// ReleaseLocks ends all reservations of r.Holder; r.LockKey is ignored. It does not wait for a response.
	ReleaseLocks(ctx context.Context, r Reservation)
}
