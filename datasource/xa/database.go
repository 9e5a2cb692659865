package xa

import (
	"context"
	"database/sql/driver"
	"fmt"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// querier runs SQL without arguments on one session.
type querier interface {
	exec(ctx context.Context, text string) error
	query(ctx context.Context, text string) ([][]any, error)
}

// prepareResult is the outcome of an attempt to prepare a branch.
type prepareResult uint8

const (
	// prepareDone means that the attempt succeeded. Only phase two can end the branch.
	prepareDone prepareResult = iota
	// prepareReadOnly means that nothing was written and the transaction has already ended.
	prepareReadOnly
	// prepareRefused means that the branch is certainly not prepared. The caller must still roll back the transaction on the
	// session.
	prepareRefused
	// prepareUnknown means that the outcome is unknown, usually because the session broke. The branch may be prepared
	// or rolled back.
	prepareUnknown
)

// sessionPresence says whether a database session still exists.
type sessionPresence uint8

const (
	// presenceUnknown means that the server hides the session from this user, or that the session was on a different
	// server.
	presenceUnknown sessionPresence = iota
	sessionPresent
	sessionGone
)

// database hides the differences between MySQL or MariaDB (mysql.go) and PostgreSQL (postgres.go).
type database interface {
	// check verifies that the server supports XA, and detects its version and settings.
	check(ctx context.Context, s querier) error
	// staysAttached reports whether a prepared branch stays attached to its session. If so, other sessions can finish the
	// branch only after that session has ended.
	staysAttached() bool
	// identifySession returns the identity of a session.
	identifySession(ctx context.Context, s querier) (sessionID, error)
	// findSession reports whether a session still exists.
	findSession(ctx context.Context, s querier, p sessionID) (sessionPresence, error)
	// isReleased reports whether another session may try to finish branch n while p, the session of its phase one, still
	// exists.
	isReleased(ctx context.Context, s querier, n branchName, p sessionID) (bool, error)

	// beginUnnamed begins the transaction before the branch is registered and has a name, if the database allows that
	// (PostgreSQL). opened reports whether it did.
	beginUnnamed(ctx context.Context, s querier, opts driver.TxOptions) (opened bool, err error)
	// start begins the transaction once the branch's name is known, if beginUnnamed could not (MySQL).
	start(ctx context.Context, s querier, n branchName, opts driver.TxOptions) error
	// prepare prepares the branch (XA PREPARE or PREPARE TRANSACTION) on session
	// s, whose identity is id. On MySQL it also updates id.ReadOnly.
	prepare(ctx context.Context, s *session, n branchName, id *sessionID) (prepareResult, error)
	// rollback rolls back a transaction that is not prepared.
	rollback(ctx context.Context, s *session, n branchName) error

	// finish commits or rolls back a branch that was prepared by the session from. It returns errNotFound if the
	// database does not know the branch, errReadOnly if the server is not the primary, or the database's error.
	finish(ctx context.Context, s querier, n branchName, from sessionID, commit bool) error
	// listPrepared lists the prepared transactions whose names have Seata's
	// format. It changes nothing.
	listPrepared(ctx context.Context, s querier) ([]branchName, error)
	// killIfIdle kills session p if it has been idle for longer than idle. Only databases whose branches stay attached need
	// this.
	killIfIdle(ctx context.Context, s querier, p sessionID, idle time.Duration) error
	// interruptSQL returns the SQL that cancels the running statement of session p.
	interruptSQL(p sessionID) string
	// terminateSQL returns the SQL that kills session p.
	terminateSQL(p sessionID) string

	// probe checks once whether a slow statement, described by w, waits for a
	// prepared branch of its own global transaction. That would be a deadlock which
	// the database cannot detect.
	probe(ctx context.Context, s querier, w *waiter) (verdict, error)
	// markSQL returns the statement that takes or releases the marker of an open branch (marker.go). It may be "".
	markSQL(marker uint64, take bool) string
	// markedBlockersSQL returns a query that counts the sessions with the marker for which a session waits.
	markedBlockersSQL(marker uint64, waiting sessionID) string
	// findBlocker returns the branch among candidates that the running statement of
	// t is proven to wait for, or nil. running holds that statement's SQL and
	// arguments.
	findBlocker(ctx context.Context, t *localTx, running footprint, candidates []*branch) (*branch, error)

	// checkInBranch returns an error if a statement must not run inside a branch.
	checkInBranch(query string) error
	// checkReadOnly returns an error if a statement must not run in a read-only local transaction inside a global one.
	// Such a transaction is not a branch.
	checkReadOnly(ctx context.Context, s querier, query string) error
	// statementTables returns the tables in which a statement may change or lock rows. It is called before the statement runs
	// on s. It returns ErrNotIsolated if the tables cannot be determined.
	statementTables(ctx context.Context, s querier, query string) ([]string, error)
	// lockedTables returns the tables in which the transaction of session p has changed or locked rows, if the database
	// shows them. altered means that the transaction may have run DDL on one of them, so that only another session sees
	// the table's committed name.
	lockedTables(ctx context.Context, s querier, p sessionID) (tables []string, altered bool, err error)
	// viewsMayWrite reports whether the queries of t may have changed rows through a function that a view calls.
	viewsMayWrite(ctx context.Context, t *localTx) bool
	// explain adds advice to a statement's error if XA is the likely cause.
	explain(error) error
	// isPlainRead reports whether a query can safely run in a read-only transaction instead of a branch.
	isPlainRead(ctx context.Context, s querier, query string) (bool, error)
	// isRefusedWrite reports whether an error means that the database rejected a write in a read-only transaction.
	isRefusedWrite(error) bool
}

func databaseOf(cfg Config) database {
	if cfg.Dialect == schema.PostgreSQL {
		return &postgresDatabase{}
	}
	return &mysqlDatabase{}
}

// queryValue runs a query that must return exactly one row, and returns the first column as a string.
func queryValue(ctx context.Context, s querier, query string) (string, error) {
	rows, err := s.query(ctx, query)
	if err != nil {
		return "", err
	}
	if len(rows) != 1 || len(rows[0]) == 0 {
		return "", fmt.Errorf("%s: %d rows, want one", query, len(rows))
	}
	return text(rows[0][0]), nil
}

// queryInt is like queryValue, but parses the value as an integer.
func queryInt(ctx context.Context, s querier, query string) (int64, error) {
	value, err := queryValue(ctx, s, query)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(value, 10, 64)
}

// text converts a driver value to a string. NULL becomes "".
func text(v any) string {
	switch v := v.(type) {
	case []byte:
		return string(v)
	case nil:
		return ""
	}
	return fmt.Sprint(v)
}

// presenceOf converts a count of matching sessions to a sessionPresence.
func presenceOf(sessions int64) sessionPresence {
	if sessions == 0 {
		return sessionGone
	}
	return sessionPresent
}
