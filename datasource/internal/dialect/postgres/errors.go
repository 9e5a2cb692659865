package postgres

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// errWrongOldVersion means that a statement which AT has wrapped in a WITH clause (a
// CTE), in order to read each row's old version, has read a version other than the
// one that it changed. The before image would then be wrong.
var errWrongOldVersion = errors.New("another transaction changed a row at the same time, or the row got another key; try the transaction again")

var _ dialect.SnapshotWriter = (*Dialect)(nil)

func (*Dialect) SerializationFailure() error {
	return &pgconn.PgError{Severity: "ERROR", Code: "40001", Message: "could not serialize access due to concurrent update"}
}

// Classify returns the properties of an error from a PostgreSQL driver. AT uses them
// to decide whether the transaction is still usable, and whether it may be retried.
// Recoverable means that a rollback to a savepoint repairs the transaction.
// NotCommitted means that a failed COMMIT has certainly had no effect.
func (*Dialect) Classify(err error) (class dialect.Class) {
	if err == nil {
		return 0
	}
	state := sqlerr.SQLState(err)
	message := err.Error()
	endsSession := strings.HasPrefix(state, "08") || strings.HasPrefix(state, "57P")
	if state != "" && !endsSession {
		class = dialect.Recoverable
	}

	// SafeToRetry alone is not enough, because pgx also reports it for a connection that broke while waiting for the
	// response. driver.ErrBadConn proves nothing either: lib/pq returns it for a COMMIT that got no response.
	unsent := pgconn.SafeToRetry(err) && !errors.Is(err, pgconn.ErrConnClosed)
	if unsent || wrap.RefusedByPostgreSQL(err) || strings.Contains(message, "commit unexpectedly resulted in rollback") {
		class |= dialect.NotCommitted
	}
	switch {
	case state == "40P01": // deadlock_detected
		class |= dialect.Deadlock | dialect.Victim
	case state == "40001": // serialization_failure
		class |= dialect.Deadlock
	case state == "23505": // unique_violation
		class |= dialect.Duplicate | dialect.Constraint
	case state == "23503": // foreign_key_violation
		class |= dialect.ForeignKey | dialect.Constraint
	case strings.HasPrefix(state, "23"):
		class |= dialect.Constraint
	case state == "42501": // insufficient_privilege
		class |= dialect.Denied
	// The SQL with which AT reads rows depends on the cached column types. So a
	// migration that changes a type can cause any error of class 42 except a syntax
	// error.
	case strings.HasPrefix(state, "42") && state != "42601", state == "0A000" && strings.Contains(message, "cached plan"):
		class |= dialect.StaleSchema
	case errors.Is(err, errWrongOldVersion), strings.Contains(message, "MultiXactId"):
		class |= dialect.ConcurrentUpdate
	}
	return class
}
