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

// preparation is how the attempt to prepare a branch ended.
type preparation uint8

const (
	// prepared: only phase two ends the branch now.
	prepared preparation = iota
	// readOnly: nothing was written, and the transaction is over.
	readOnly
	// refused: the branch is not prepared. Its transaction is still to be rolled
	// back on the session.
	refused
	// unanswered: the session broke. The branch may be prepared or rolled back.
	unanswered
)

// presence is whether a session is still there.
type presence uint8

const (
	// presenceUnknown: the server does not show the session, or is another server.
	presenceUnknown presence = iota
	present
	gone
)

// database is what differs between the databases.
type database interface {
	// check looks whether the database can take part, and learns what it is.
	check(ctx context.Context, s querier) error
	// attached: the session that prepared a branch must finish it or end.
	attached() bool
	// locate returns the identity of a session.
	locate(ctx context.Context, s querier) (sessionID, error)
	// findSession reports whether a session still exists.
	findSession(ctx context.Context, s querier, p sessionID) (presence, error)
	// released reports whether another session may try to finish a branch although the session of its phase one is
	// present.
	released(ctx context.Context, s querier, n name, p sessionID) (bool, error)

	// open begins the transaction before the branch has a name, if it can; start
	// when it has one.
	open(ctx context.Context, s querier, opts driver.TxOptions) (opened bool, err error)
	start(ctx context.Context, s querier, n name, opts driver.TxOptions) error
	prepare(ctx context.Context, s *session, n name, at *sessionID) (preparation, error)
	// rollback ends a transaction that is not prepared.
	rollback(ctx context.Context, s *session, n name) error

	// finish ends a branch that was prepared by the given session. The error is errNotFound, errFinished, or the
	// database's.
	finish(ctx context.Context, s querier, n name, from sessionID, commit bool) error
	// prepared lists the branches of Seata's form that are prepared.
	prepared(ctx context.Context, s querier) ([]name, error)
	// evict ends a session that has done nothing for longer than idle. It is for databases that are attached.
	evict(ctx context.Context, s querier, p sessionID, idle time.Duration) error
	// interrupt ends the statement that a session executes, terminate the session.
	interrupt(p sessionID) string
	terminate(p sessionID) string

	// probe looks once at what a slow statement waits for.
	probe(ctx context.Context, s querier, w *waiter) (verdict, error)
	// blocker returns a prepared branch that the running statement of t is known to wait for, or nil.
	blocker(ctx context.Context, t *localTx, running footprint, among []*branch) (*branch, error)

	// checkInBranch returns an error if a statement must not run inside a branch.
	checkInBranch(query string) error
	// checkReadOnly returns an error if a statement must not run in a read-only transaction, which is no branch.
	checkReadOnly(ctx context.Context, s querier, query string) error
	// touches lists the tables in which a statement may change or lock rows, before it
	// runs on s. The error is ErrNotIsolated if they are unknown.
	touches(ctx context.Context, s querier, query string) ([]string, error)
	// touched lists the tables in which the transaction of the given session has done so, as far as the database
	// shows that. altered means that DDL may have changed one, so that only another session knows its committed name.
	touched(ctx context.Context, s querier, p sessionID) (tables []string, altered bool, err error)
	// explain says more about an error that the database gave for a statement
	// because of XA.
	explain(error) error
	// reads reports whether the database can be trusted to run a query in a read-only transaction. refusedWrite
	// recognises its error for one that would write.
	reads(ctx context.Context, s querier, query string) (bool, error)
	refusedWrite(error) bool
}

func databaseOf(cfg Config) database {
	if cfg.Dialect == schema.PostgreSQL {
		return &postgresDatabase{}
	}
	return &mysqlDatabase{}
}

// queryValue returns the first column of the only row.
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

// queryInt is queryValue for an integer.
func queryInt(ctx context.Context, s querier, query string) (int64, error) {
	value, err := queryValue(ctx, s, query)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(value, 10, 64)
}

// text is a driver's value as text.
func text(v any) string {
	switch v := v.(type) {
	case []byte:
		return string(v)
	case nil:
		return ""
	}
	return fmt.Sprint(v)
}

// presenceOf reads how many sessions of a number there are.
func presenceOf(sessions int64) presence {
	if sessions == 0 {
		return gone
	}
	return present
}
