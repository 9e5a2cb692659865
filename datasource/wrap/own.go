package wrap

import (
	"context"
	"database/sql/driver"
	"errors"
)

// ErrTakesNoPart means that the statement's context carries a global transaction, and its database takes no part in
// global transactions.
var ErrTakesNoPart = errors.New("the database takes no part in the global transaction: open it with datasource.Open")

// ownXID is an argument in whose place a wrapper writes the global transaction that the
// statement belongs to: that of its local transaction, whatever the context carries. (It is
// a struct because some drivers take a type that is a text for one, and never call Value.)
type ownXID struct{ ofContext string }

// OwnXID returns the argument for a statement with ctx.
func OwnXID(ctx context.Context) driver.Valuer { return ownXID{XID(ctx)} }

// Value is for a database without a wrapper, whose statements belong to none.
func (x ownXID) Value() (driver.Value, error) {
	if x.ofContext != "" {
		return nil, ErrTakesNoPart
	}
	return "", nil
}

// BindXID converts an argument that came from OwnXID, and reports whether it did. Bound is the global transaction of
// the local transaction, if one is open.
func BindXID(v *driver.NamedValue, open bool, bound string) bool {
	x, ok := v.Value.(ownXID)
	switch {
	case !ok:
		return false
	case open:
		v.Value = bound
	default:
		v.Value = x.ofContext
	}
	return true
}
