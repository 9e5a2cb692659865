package strategy

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/rm"
)

// phantomCheck verifies that an upsert has not met a phantom. Before an upsert, AT
// searches for the rows that it will conflict with, and saves them for a rollback
// (the before image). A phantom is a row that another session inserts between that
// search and the statement, which is possible at isolation levels without gap locks.
// AT would mistake it for a row that the statement inserted, and a rollback would
// delete it. The check is not needed for a guarded upsert, to which AT has added an
// assignment that fails on any row outside of the before image.
//
// MySQL's count of affected rows does not always reveal a phantom. A row that is replaced by an identical row counts as
// 1, like a new row. One unchanged row (0) and one updated row (2) count the same as two new rows.
//
// In both cases the session's write counters show more updated or deleted rows than the images explain. Triggers and
// temporary tables can raise these counters too, so a second connection then checks whether any of the supposedly new
// rows is already committed. If that check is not possible, the statement fails.
type phantomCheck struct {
	needed bool
	// start holds the session's write counters before the statement. It is nil if the server does not report them.
	start *dialect.Writes
}

// startPhantomCheck decides whether the upsert needs a phantomCheck, and if so reads the write counters. Call it after
// the search that found the existing rows, and before the statement.
func startPhantomCheck(ctx context.Context, s *Step, existing conflicts) (phantomCheck, error) {
	allLocked := len(existing.hits) == len(s.Conflicts) // Every search has found and locked a row.
	skipsConflicts := s.Targets[0].Statement.Conflict == sqlparse.Skip
	// Only InnoDB (ScanLocks) needs the check. LocksOnly work is never undone, and a
	// statement that skips conflicts changes no existing row.
	if !s.caps.ScanLocks || s.LocksOnly || skipsConflicts || allLocked {
		return phantomCheck{}, nil
	}
	level, err := s.phantomLevel(ctx)
	if err != nil {
		return phantomCheck{}, err
	}
	if level == "" { // phantoms are impossible
		return phantomCheck{}, nil
	}
	start, err := sessionWrites(ctx, s)
	return phantomCheck{needed: true, start: start}, err
}

// sessionWrites returns the session's write counters, or nil if the server rejects the query for them.
func sessionWrites(ctx context.Context, s *Step) (*dialect.Writes, error) {
	written, err := s.dialect.(dialect.WriteCounter).Written(ctx, s.Session)
	if s.dialect.Classify(err).Is(dialect.StatementOnly) {
		return nil, nil
	}
	return &written, err
}

// finish returns an error if the upsert may have met a phantom. Call it after the images have been recorded and the
// count of affected rows has been checked.
func (c phantomCheck) finish(ctx context.Context, s *Step, before, after image.Image) error {
	if !c.needed {
		return nil
	}
	table := s.Targets[0].Table
	d, err := compareImages(table, before, after)
	if err != nil {
		return err
	}
	if len(d.inserted.Rows) == 0 { // no row seems to be new, so none can be a phantom
		return nil
	}

	explained := len(d.deleted.Rows) + len(d.updatedBefore.Rows) // the updates and deletes that the images explain
	if s.Targets[0].Statement.Conflict == sqlparse.Replace {
		explained = len(before.Rows)
	}
	end, err := sessionWrites(ctx, s)
	if err != nil {
		return err
	}
	if c.start != nil && end != nil {
		written := end.Plus(-1, *c.start) // end minus start
		// A server that only imitates MySQL may leave its counters at zero.
		countersWork := written.Inserted >= len(d.inserted.Rows)
		if countersWork && written.Rows-written.Inserted <= explained {
			return nil
		}
	}
	return checkUncommitted(ctx, s, d.inserted)
}

// checkUncommitted verifies on another connection that none of the supposedly new rows in insertedRows is committed. It
// also fails if that connection cannot run the query.
func checkUncommitted(ctx context.Context, s *Step, insertedRows image.Image) error {
	table := s.Targets[0].Table
	keys, err := rowread.Keys(table, insertedRows)
	if err != nil {
		return err
	}
	committed, err := committedRows(ctx, s, rowread.KeyColumns(table), keys)
	if err != nil {
		return errNoSecondConnection(table, err)
	}
	committed, err = withoutOwnChanges(s, table, committed)
	if err != nil {
		return err
	}
	if len(committed.Rows) > 0 {
		return journal.RowsMoved(table, "another session has inserted %d of its rows", len(committed.Rows))
	}
	return nil
}

// errNoSecondConnection returns the error for a failure of committedRows. It does not wrap cause, because callers would
// mistake that for an error of the transaction's own connection.
func errNoSecondConnection(table *schema.Table, cause error) error {
	return fmt.Errorf("%w: %w", rm.ErrLockConflict, journal.RowsMoved(table, "another session may have inserted some of its rows, "+
		"and a second connection could not tell (%v); try the transaction again, or use REPEATABLE READ", cause))
}

// committedRows looks up primary keys of the statement's table on a side connection, outside the transaction.
func committedRows(ctx context.Context, s *Step, columns []schema.Column, keys [][]any) (found image.Image, err error) {
	d := s.dialect
	table := s.Targets[0].Table
	for chunk := range slices.Chunk(keys, s.caps.MaxKeys) {
		where, args := d.WhereKeys("", table, chunk)
		sideCtx, cancel := context.WithTimeout(ctx, session.SideWait)
		values, err := s.Session.Outside().Query(sideCtx, "SELECT "+d.SelectList("", columns)+" FROM "+table.Quoted(d.ID())+" WHERE "+where+d.NoLimit(), args...)
		cancel()
		if err != nil {
			return found, err
		}
		part, err := s.Reader.Decode(table, columns, values, 0 /* offset */)
		if err != nil {
			return found, err
		}
		found.Rows = append(found.Rows, part.Rows...)
	}
	return found, nil
}

// phantomLevel returns the name of the isolation level if it allows phantoms: rows that other transactions insert after
// a locking read has not found them. It returns "" if phantoms cannot affect the statement.
func (s *Step) phantomLevel(ctx context.Context) (string, error) {
	if s.lockedConflicts != nil { // A guarded upsert cannot change a phantom.
		return "", nil
	}
	return s.Session.PhantomLevel(ctx)
}

// refusePhantoms refuses the statement if the isolation level allows phantoms. Its string arguments go into the error
// message: a description of the statement, and a workaround.
func (s *Step) refusePhantoms(ctx context.Context, description, remedy string) error {
	level, err := s.phantomLevel(ctx)
	if err != nil {
		return err
	}
	if level == "" {
		return nil
	}
	return sqlparse.Refuse(description+" under "+level, remedy)
}
