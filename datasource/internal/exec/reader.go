package exec

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
)

// errNoReader means that no connection can show rows as they are now.
var errNoReader = errors.New("its rows cannot be read again")

// reader reads rows as they are now, without changing what the application's transaction sees later.
type reader struct {
	step  *step
	stage stage
}

// stage is where a statement's local transaction stands.
type stage uint8

const (
	beforeStatement stage = iota
	afterStatement
	afterTransaction
)

// lock returns the locking clause of a search. Without one, InnoDB would start the snapshot. The statement has the locks already.
func (r reader) lock(ctx context.Context) string {
	if r.stage == afterStatement && r.step.tx.locksGaps(ctx) {
		return r.step.dialect.(dialect.UpsertGuard).ForShare()
	}
	return ""
}

// query fails with errNoReader, unless the application's transaction cannot go on.
func (r reader) query(ctx context.Context, query dialect.Statement) (rows [][]any, err error) {
	s, t := r.step, r.step.tx
	switch {
	case r.stage == beforeStatement:
		return readUnlocked(ctx, s, query)
	case r.usesOwnConnection(ctx):
		rows, err = s.session.Query(ctx, query.SQL, query.Args...)
		class := s.dialect.Classify(err)
		if !class.Is(dialect.StatementOnly) && !(class.Is(dialect.Recoverable) && r.stage == afterTransaction) {
			return rows, err
		}
	default:
		ctx, cancel := context.WithTimeout(ctx, peekWait)
		defer cancel()
		rows, err = (&outside{source: t.conn.source, path: t.conn.state.path}).Query(ctx, query.SQL, query.Args...)
	}
	return rows, unreadable(err)
}

// try is query for one that the server may well refuse.
func (r reader) try(ctx context.Context, query dialect.Statement) (rows [][]any, err error) {
	if r.stage != afterStatement || !r.usesOwnConnection(ctx) {
		return r.query(ctx, query)
	}
	err = r.step.tx.conn.withoutAbort(ctx, func() (err error) {
		rows, err = r.step.session.Query(ctx, query.SQL, query.Args...)
		return err
	})
	return rows, unreadable(err)
}

func unreadable(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errNoReader, err)
}

func (r reader) usesOwnConnection(ctx context.Context) bool {
	return r.stage == afterTransaction || !r.aborted() && !r.step.tx.usesSnapshot(ctx)
}

func (r reader) aborted() bool { return r.step.caps.ErrorAborts && r.step.tx.rollbackOnly != nil }

// seesUndoLog reports whether the application's own connection can read undo_log. Another role may lack the privilege.
func (r reader) seesUndoLog() bool {
	t := r.step.tx
	startsSnapshot := r.step.caps.ScanLocks && !t.implicit
	return t.conn.state.path == "" && (r.stage == afterTransaction || !r.aborted() && !startsSnapshot)
}
