package rm

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// Reservation asks for a turn at rows, before the database locks them.
type Reservation struct {
	XID        string
	ResourceID string
	// LockKey lists the rows, as in a Registration.
	LockKey string
	// Holder names the local transaction. It equals the RequestKey of its later Registration.
	Holder string
	// Wait is how long the caller waits for its turn.
	Wait time.Duration
	// HoldsLocks: the caller holds locks of the database on other rows.
	HoldsLocks bool
	// Shared and Groups are as in a Registration. Holders that share a row have their turns at the same time.
	Shared int
	Groups protocol.LockGroups
	// Counters is advice that the coordinator shows with its hot rows: the declaration that would let the caller's
	// statement share them, such as "stock.n".
	Counters string
	// Waited, if not nil, is set to true if the coordinator says that the turn came only after a wait.
	Waited *bool
}

// LockReserver is implemented by Coordinators that let writers queue for rows. A reservation only orders the writers:
// it is not stored and may be lost, so safety rests on the registration alone.
type LockReserver interface {
	// ReserveLocks returns nil when it is the holder's turn, and a *LockConflict after r.Wait or for a deadlock. The
	// turn lasts until the holder registers its branch or calls ReleaseLocks, or until its global transaction, its
	// connection or a lease ends. With Java's coordinator, or an older one, it returns errors.ErrUnsupported at once.
	ReserveLocks(ctx context.Context, r Reservation) error
	// ReleaseLocks ends all reservations of r.Holder; r.LockKey is ignored. It does not wait for an answer.
	ReleaseLocks(ctx context.Context, r Reservation)
}
