package answer

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
)

// errRowsUnreadable means that no connection is able to read the current state of the rows.
var errRowsUnreadable = errors.New("its rows cannot be read again")

// reader reads the current state of rows, to check whether a statement's result
// rests on another global transaction's uncommitted change. It must not affect the
// results of the application's later statements. Depending on the stage, it uses the
// application's connection or a side connection, which is one of AT's own and
// outside of the transaction.
type reader struct {
	tx    Tx
	step  *strategy.Step
	stage stage
}

// stage is the point in the local transaction at which a reader runs.
type stage uint8

const (
	beforeStatement stage = iota
	afterStatement
	afterTransaction
	// afterQuery is the stage after a Query in an open transaction. The reader reads as the Query did: on the same
	// connection, and without locks.
	afterQuery
	// outsideSnapshot is like afterQuery, but the reader uses a side connection, to see newer rows than the Query did.
	outsideSnapshot
)

// readerAfterQuery returns a reader that reads as a plain query of the transaction does.
func (a *Checker) readerAfterQuery(s *strategy.Step) reader {
	if a.state.Bare() {
		return reader{a.tx, s, afterTransaction}
	}
	return reader{a.tx, s, afterQuery}
}

// lockingClause returns the locking clause for a search, or "". After a statement on InnoDB, a search without the clause would
// start the transaction's snapshot. The clause adds no new locks, because the statement already holds them.
func (r reader) lockingClause(ctx context.Context) string {
	if r.stage == afterStatement && r.step.Session.LocksGaps(ctx) {
		return r.step.Session.Dialect.(dialect.UpsertGuard).ForShare()
	}
	return ""
}

// query runs a query on the connection that suits the stage. A failure that leaves the application's transaction usable
// is returned as errRowsUnreadable. Other errors are returned unchanged.
func (r reader) query(ctx context.Context, query dialect.Statement) (rows [][]any, err error) {
	s := r.step
	switch {
	case r.stage == beforeStatement:
		return s.Session.ReadUnlocked(ctx, query)
	case r.usesAppConnection(ctx):
		rows, err = s.Session.Query(ctx, query.SQL, query.Args...)
		class := s.Session.Dialect.Classify(err)
		leavesTxUsable := class.Is(dialect.StatementOnly) || (class.Is(dialect.Recoverable) && r.stage == afterTransaction)
		if leavesTxUsable {
			return rows, unreadable(err)
		}
		return rows, err
	default:
		return r.queryOnSideConnection(ctx, query)
	}
}

// queryOnSideConnection reads committed rows on a side connection. It wraps every failure in errRowsUnreadable.
func (r reader) queryOnSideConnection(ctx context.Context, query dialect.Statement) ([][]any, error) {
	ctx, cancel := context.WithTimeout(ctx, session.SideWait)
	defer cancel()
	rows, err := r.step.Session.Outside().Query(ctx, query.SQL, query.Args...)
	return rows, unreadable(err)
}

// queryWithoutAbort runs a query that the server is likely to reject. Unlike the method query, it keeps a rejection from aborting the
// application's transaction.
func (r reader) queryWithoutAbort(ctx context.Context, query dialect.Statement) (rows [][]any, err error) {
	needsNoSavepoint := r.stage == afterTransaction || (r.stage == beforeStatement && !r.step.Session.Caps.ErrorAborts)
	if needsNoSavepoint || !r.usesAppConnection(ctx) {
		return r.query(ctx, query)
	}
	err = r.tx.WithoutAbort(ctx, func() (err error) {
		rows, err = r.step.Session.Query(ctx, query.SQL, query.Args...)
		return err
	})
	return rows, unreadable(err)
}

// unreadable wraps a non-nil err in errRowsUnreadable.
func unreadable(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errRowsUnreadable, err)
}

// usesAppConnection reports whether the reader can use the application's connection
// instead of a side connection. Around a statement, it cannot if the transaction is
// aborted, or would read from an old snapshot.
func (r reader) usesAppConnection(ctx context.Context) bool {
	if r.stage == afterTransaction || r.stage == afterQuery {
		return true
	}
	return r.stage != outsideSnapshot && !r.aborted() && !r.step.Session.UsesSnapshot(ctx)
}

// aborted reports whether the database has aborted the transaction, so that its connection cannot run queries.
func (r reader) aborted() bool { return r.step.Session.Caps.ErrorAborts && r.step.State.Failed() }

// seesUndoLog reports whether undo_log can be read on the application's connection. It cannot if the session has
// switched to another role, which may lack the privilege, if the transaction is aborted, or if the read would start
// InnoDB's snapshot.
func (r reader) seesUndoLog() bool {
	startsSnapshot := r.step.Session.Caps.ScanLocks && !r.step.State.Implicit()
	if r.step.Session.Path() != "" {
		return false
	}
	if r.stage == afterTransaction {
		return true
	}
	return !r.aborted() && !startsSnapshot
}
