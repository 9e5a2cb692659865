package rm

import "context"

// LockSharer is implemented by Coordinators that may let several global transactions
// hold the lock on one row. That suits changes whose undo commutes, such as two
// subtractions from a stock level. See Registration.Shared.
type LockSharer interface {
	// SharesLocks reports whether the coordinator grants shared locks. The result may be a few seconds old. It is false
	// until a coordinator has responded.
	SharesLocks(ctx context.Context) bool
}
