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

// Errors of local transactions in every mode. Match them with errors.Is. None is
// worth a retry by itself.
var (
	// ErrMismatch means that the statement's context carries a global transaction, and the local transaction it runs
	// in was begun outside of it or in another.
	ErrMismatch = errors.New("the local transaction is not part of the context's global transaction")
	// ErrMustRollBack means that the database or the mode gave the local transaction up.
	ErrMustRollBack = errors.New("the local transaction can only be rolled back")
	// ErrOutcomeUnknown means that the connection broke while the local transaction ended. Roll the global
	// transaction back: whatever there is, is then undone.
	ErrOutcomeUnknown = errors.New("whether the local transaction was committed is unknown")
	// ErrWithin refuses a local transaction that begins within an open one on the same connection, if either belongs to a global
	// transaction. MySQL would commit the open one, and PostgreSQL make one of both: no rollback could take back what it has changed.
	ErrWithin = errors.New("a local transaction is open on this connection: end it first, or begin the other one on another connection of the pool")
)

// XID is the global transaction whose rollback a wrapper makes good in the work of
// ctx, or "". What a TCC try or a call with a compensation writes is taken back by
// that, and only once.
func XID(ctx context.Context) string {
	if xid.BranchType(ctx) != xid.TypeAT {
		return ""
	}
	return xid.FromContext(ctx)
}

// Global tells which global transaction work with ctx belongs to, on a
// connection whose local transaction, if open, is bound to the XID bound. A
// statement without a context inside a bound local transaction belongs to that
// one: tx.Exec means the transaction it is called on.
func Global(ctx context.Context, open bool, bound string) (string, error) {
	x := XID(ctx)
	switch {
	case !open || bound == x:
		return x, nil
	case x == "":
		return bound, nil
	case bound == "":
		return "", fmt.Errorf("%w: it was begun outside of %s; pass the context to BeginTx too, or to its first statement", ErrMismatch, x)
	}
	return "", fmt.Errorf("%w: it was begun in %s, the context carries %s", ErrMismatch, bound, x)
}

// NotRepeatable hides driver.ErrBadConn from database/sql, which would run the
// work again.
func NotRepeatable(err error) error {
	if errors.Is(err, driver.ErrBadConn) {
		return errors.New(err.Error())
	}
	return err
}

// Unanswered adds the likely reason to an error, if that says that a context ended before the database had answered.
func Unanswered(err error) error {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return fmt.Errorf("the database did not answer in time, perhaps because another session has a lock there: %w", err)
	}
	return err
}

// MySQLNumber is the number of an error of MySQL's; 0 for other errors.
func MySQLNumber(err error) uint16 { return sqlerr.MySQLNumber(err) }

// SQLState is the SQLSTATE of an error of any of the drivers that tell it by a
// method; "" for other errors.
func SQLState(err error) string { return sqlerr.SQLState(err) }

// ReadOnly tells an error of a server that takes no writes. It may be a replica, or was the primary when the connection was made.
func ReadOnly(err error) bool { return sqlerr.ReadOnly(err) }

// Ranges of the numbers of MySQL's errors.
const (
	mysqlClients = 2000 // those of client libraries, which proxies pass on from theirs
	mysqlServers = 3000 // a server's again
	mysqlProxies = 9000 // ProxySQL's own
)

// mysqlStopped are the numbers with which a server says that it stops a statement or a session, or that an engine has failed: a COMMIT
// that is answered so may have been carried out. (1105 is "unknown error".) With the last two a member of a replication group answers that
// leaves it, too: it rolls back what it has sent to the others, and they may commit that.
var mysqlStopped = []uint16{1053, 1105, 1180, 1317, 1927, 1969, 3100, 3101}

// RefusedByMySQL tells an error with which the server has refused for certain what it was told, be that COMMIT or XA PREPARE.
func RefusedByMySQL(err error) bool {
	n := MySQLNumber(err)
	return n != 0 && n < mysqlProxies && (n < mysqlClients || n >= mysqlServers) && !slices.Contains(mysqlStopped, n)
}

// RefusedByPostgreSQL is RefusedByMySQL for PostgreSQL. An error that ends the session may also come from a pooler that has lost the
// server.
func RefusedByPostgreSQL(err error) bool {
	if e := new(pgconn.PgError); errors.As(err, &e) && e.Severity != "ERROR" && e.SeverityUnlocalized != "ERROR" {
		return false
	}
	state := SQLState(err)
	return state != "" && !strings.HasPrefix(state, "08") && !strings.HasPrefix(state, "57")
}

// Also adds the error of tidying up, unless there is none or err has it already, as at the end of a failed batch of pgx. Then err stays
// the very value that the driver gave: database/sql compares driver.ErrSkip by ==, and programs look at the types of others.
func Also(err, tidying error) error {
	switch {
	case tidying == nil || errors.Is(err, tidying):
		return err
	case err == nil:
		return tidying
	}
	return errors.Join(err, tidying)
}
