package mysql

import (
	"database/sql/driver"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// Error numbers of MySQL and MariaDB.
const (
	errRowChanged        = 1020 // raised under MariaDB's innodb_snapshot_isolation
	errNoColumn          = 1054
	errDuplicate         = 1062
	errDenied            = 1142
	errLockTimeout       = 1205
	errLocksFull         = 1206
	errDeadlock          = 1213
	errNoParentHidden    = 1216 // errNoParent for a user who may not see the other table
	errHasChildrenHidden = 1217
	errTableChanged      = 1412 // the table's definition has changed since the transaction's snapshot
	errHasChildren       = 1451
	errNoParent          = 1452
)

// Classify returns the properties of an error from MySQL's driver. AT uses them to
// decide whether the transaction is still usable, and whether it may be retried.
// StatementOnly means that only the statement has failed. Deadlock means that the
// transaction may be retried, and Victim that it was ended to break a cycle of
// waits. ClusterConflict means that another node of a database cluster has committed
// a conflicting change.
func (*Dialect) Classify(err error) (class dialect.Class) {
	if wrap.RefusedByMySQL(err) || errors.Is(err, driver.ErrBadConn) {
		// The driver returns ErrBadConn only if it has sent nothing.
		class = dialect.NotCommitted
	}
	if sqlerr.FailedCertification(err) {
		class |= dialect.ClusterConflict
	}
	if sqlerr.AbortedByApplier(err) {
		if errors.Is(err, wrap.ErrOutcomeUnknown) { // a COMMIT that may have had an effect must not run again
			return dialect.ClusterConflict
		}
		return dialect.ClusterConflict | dialect.Deadlock | dialect.Victim
	}
	switch sqlerr.MySQLNumber(err) {
	case 0, errLockTimeout, errLocksFull: // 0 is not a server error; after the others, InnoDB may have rolled the transaction back
		return class
	case errDeadlock:
		return class | dialect.Deadlock | dialect.Victim
	case errRowChanged:
		return class | dialect.Deadlock
	case errTableChanged:
		class |= dialect.Deadlock | dialect.StaleSchema
	case errDuplicate:
		class |= dialect.Duplicate | dialect.Constraint
	case errNoParent, errHasChildren, errNoParentHidden, errHasChildrenHidden:
		class |= dialect.Constraint
	case errNoColumn:
		class |= dialect.StaleSchema
	case errDenied:
		class |= dialect.Denied
	}
	return class | dialect.StatementOnly
}
