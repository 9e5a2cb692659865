package wrap

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"

	_ "github.com/go-sql-driver/mysql" // programs may rely on this package to register the driver
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Errors that local transactions return in every mode. Match them with errors.Is. Simply retrying the failed call does
// not help with any of them.
var (
	// ErrMismatch means that the statement's context carries a global transaction, but the statement's local
	// transaction does not belong to it. The local transaction was begun outside any global transaction, or in a
	// different one.
	ErrMismatch = errors.New("the local transaction is not part of the context's global transaction")
	// ErrMustRollBack means that the database or Qiao has aborted the local transaction, so the caller can only roll it
	// back.
	ErrMustRollBack = errors.New("the local transaction can only be rolled back")
	// ErrOutcomeUnknown means that the connection broke while the local transaction was ending, so its changes may or
	// may not have been stored. Roll back the global transaction, which undoes the changes if they exist.
	ErrOutcomeUnknown = errors.New("whether the local transaction was committed is unknown")
	// ErrWithin means that a local transaction was begun on a connection that already has an open one, and at least one
	// of the two belongs to a global transaction. This is refused because MySQL would commit the open transaction, and
	// PostgreSQL would merge the two. A rollback could then not undo the open transaction's changes.
	ErrWithin = errors.New("a local transaction is open on this connection: end it first, or begin the other one on another connection of the pool")
)

// XID returns the id of the global transaction in which AT or XA should enlist the statements that run with ctx, or ""
// if there is none.
//
// It also returns "" inside a TCC try or a call that has a compensation. Their writes are undone by the cancel or the
// compensation, and must not be undone a second time by the wrapper.
func XID(ctx context.Context) string {
	if xid.ActiveType(ctx) != xid.TypeAT {
		return ""
	}
	return xid.Active(ctx)
}

// Global returns the XID of the global transaction that a statement belongs to, or "" if there is none. The argument
// inLocalTx says whether the connection has an open local transaction, and localXID is the XID of that local
// transaction.
//
// Inside a local transaction, a statement whose context carries no XID belongs to localXID, because tx.Exec means the
// transaction that it is called on. If the context carries an XID other than localXID, Global returns [ErrMismatch].
func Global(ctx context.Context, inLocalTx bool, localXID string) (string, error) {
	contextXID := XID(ctx)
	switch {
	case !inLocalTx || localXID == contextXID:
		return contextXID, nil
	case contextXID == "":
		return localXID, nil
	case localXID == "":
		return "", fmt.Errorf("%w: it was begun outside of %s; pass the context to BeginTx too, or to its first statement", ErrMismatch, contextXID)
	}
	return "", fmt.Errorf("%w: it was begun in %s, the context carries %s", ErrMismatch, localXID, contextXID)
}

// NotRepeatable replaces an error that matches driver.ErrBadConn by a plain error with the same message. Otherwise
// database/sql would run the work again on another connection. Other errors are returned unchanged.
func NotRepeatable(err error) error {
	if errors.Is(err, driver.ErrBadConn) {
		return errors.New(err.Error())
	}
	return err
}

// Unanswered annotates a context error from a database call with its likely cause, a lock held by another session.
// Other errors are returned unchanged.
func Unanswered(err error) error {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return fmt.Errorf("the database did not answer in time, perhaps because another session has a lock there: %w", err)
	}
	return err
}

// MySQLNumber returns the number of a MySQL error, or 0 for any other error.
func MySQLNumber(err error) uint16 { return sqlerr.MySQLNumber(err) }

// SQLState returns the SQLSTATE of err if the driver exposes it through a method, and "" otherwise.
func SQLState(err error) string { return sqlerr.SQLState(err) }

// ReadOnly reports whether err comes from a server that accepts no writes. The server may be a replica, or a former
// primary that was demoted after the connection was opened.
func ReadOnly(err error) bool { return sqlerr.ReadOnly(err) }

// The first numbers of the ranges into which MySQL's errors are divided.
const (
	mysqlClientErrorsStart = 2000 // client library errors, which proxies also forward
	mysqlServerErrorsStart = 3000 // the second range of server errors
	mysqlProxyErrorsStart  = 9000 // ProxySQL errors
)

// mysqlAmbiguousErrors lists the errors with which a server reports that it is stopping a statement or a session, or
// that a storage engine has failed. A COMMIT that fails with one of them may still have taken effect.
//
// A member that is leaving a replication group also returns the last two. It rolls back a transaction that it has
// already sent to the other members, and they may commit that transaction.
var mysqlAmbiguousErrors = []uint16{
	1053, // ER_SERVER_SHUTDOWN
	1105, // ER_UNKNOWN_ERROR
	1180, // ER_ERROR_DURING_COMMIT
	1317, // ER_QUERY_INTERRUPTED
	1927, // MariaDB's ER_CONNECTION_KILLED
	1969, // MariaDB's ER_STATEMENT_TIMEOUT
	3100, // ER_RUN_HOOK_ERROR
	3101, // ER_TRANSACTION_ROLLBACK_DURING_COMMIT
}

// RefusedByMySQL reports whether err proves that the server rejected the statement, so that even a COMMIT or an XA
// PREPARE has certainly not taken effect.
func RefusedByMySQL(err error) bool {
	n := MySQLNumber(err)
	if n == 0 || n >= mysqlProxyErrorsStart {
		return false
	}
	isClientError := mysqlClientErrorsStart <= n && n < mysqlServerErrorsStart
	return !isClientError && !slices.Contains(mysqlAmbiguousErrors, n)
}

// RefusedByPostgreSQL reports whether err proves that a PostgreSQL server rejected the statement; see [RefusedByMySQL].
// An error that ends the session proves nothing, because it may come from a connection pooler that has lost its server.
func RefusedByPostgreSQL(err error) bool {
	var pgErr *pgconn.PgError
	if errors.As(err, &pgErr) && pgErr.Severity != "ERROR" && pgErr.SeverityUnlocalized != "ERROR" {
		return false
	}
	// Class 08 is "connection exception", and class 57 is "operator intervention", such as a shutdown.
	state := SQLState(err)
	return state != "" && !strings.HasPrefix(state, "08") && !strings.HasPrefix(state, "57")
}

// Also combines err with cleanupErr, the error of a cleanup step such as Close.
//
// It returns err unwrapped if cleanupErr is nil or err already includes it, as happens at the end of a failed pgx
// batch. Keeping the driver's exact value matters: database/sql compares driver.ErrSkip with ==, and programs use type
// assertions on other errors.
func Also(err, cleanupErr error) error {
	switch {
	case cleanupErr == nil || errors.Is(err, cleanupErr):
		return err
	case err == nil:
		return cleanupErr
	}
	return errors.Join(err, cleanupErr)
}
