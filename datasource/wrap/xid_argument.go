package wrap

import (
	"context"
	"database/sql/driver"
	"errors"
)

// ErrTakesNoPart means that the statement's context carries a global transaction, but the database was opened without
// Qiao's wrapper and so cannot take part in it.
var ErrTakesNoPart = errors.New("the database takes no part in the global transaction: open it with datasource.Open")

// xidPlaceholder is a placeholder argument. The wrapper replaces it with the XID of the global transaction that the statement
// belongs to. Inside a local transaction that is the local transaction's XID, whatever the context carries.
//
// It is a struct because some drivers treat any string type as a plain string, and would never call Value.
type xidPlaceholder struct{ contextXID string }

// OwnXID returns a placeholder argument for a statement that runs with ctx. The wrapper replaces it with the
// statement's XID; see [BindXID]. The outbox uses it to record which global transaction a message belongs to.
func OwnXID(ctx context.Context) driver.Valuer { return xidPlaceholder{XID(ctx)} }

// Value is called only if the database has no wrapper. Statements on such a database cannot belong to a global
// transaction, so Value fails if the context carried one.
func (x xidPlaceholder) Value() (driver.Value, error) {
	if x.contextXID != "" {
		return nil, ErrTakesNoPart
	}
	return "", nil
}

// BindXID replaces an argument that came from [OwnXID] with an XID, and reports whether v was such an argument. If a
// local transaction is open, it uses localXID, the XID of that transaction. Otherwise it uses the XID of the context
// that was given to OwnXID.
func BindXID(v *driver.NamedValue, inLocalTx bool, localXID string) bool {
	x, ok := v.Value.(xidPlaceholder)
	switch {
	case !ok:
		return false
	case inLocalTx:
		v.Value = localXID
	default:
		v.Value = x.contextXID
	}
	return true
}
