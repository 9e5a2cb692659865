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
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/rm"
)

// phantomCheck proves that an unguarded upsert has not taken another session's row for a new one, which a rollback would
// delete. Without gap locks such a row can appear after the search, and MySQL's count can hide it: a replaced row that
// stays the same counts once, and an unchanged and a changed one count as two new ones.
//
// In either case the session has updated or deleted more rows than the images explain. Triggers and temporary tables have
// the same effect, so a second connection then decides. Without an answer from it, the statement fails.
type phantomCheck struct {
	needed bool
	// start is what the session had written before the statement, or nil if the server does not say.
	start *dialect.Writes
}

// startPhantomCheck must come between the search that has found old and the statement.
func startPhantomCheck(ctx context.Context, s *Step, old conflicts) (phantomCheck, error) {
	allLocked := len(old.hits) == len(s.Conflicts)
	if !s.caps.ScanLocks || s.LocksOnly || s.Targets[0].Statement.Conflict == sqlparse.Skip || allLocked {
		return phantomCheck{}, nil
	}
	if level, err := s.phantomLevel(ctx); err != nil || level == "" {
		return phantomCheck{}, err
	}
	start, err := sessionWrites(ctx, s)
	return phantomCheck{needed: true, start: start}, err
}

// sessionWrites returns nil if the server refuses to say.
func sessionWrites(ctx context.Context, s *Step) (*dialect.Writes, error) {
	written, err := s.dialect.(dialect.WriteCounter).Written(ctx, s.Session)
	if s.dialect.Classify(err).Is(dialect.StatementOnly) {
		return nil, nil
	}
	return &written, err
}

// finish follows the check of the statement's count, and the recording of its images.
func (c phantomCheck) finish(ctx context.Context, s *Step, before, after image.Image) error {
	if !c.needed {
		return nil
	}
	table := s.Targets[0].Table
	d, err := compare(table, before, after)
	if err != nil || len(d.made.Rows) == 0 {
		return err
	}
	explained := len(d.gone.Rows) + len(d.was.Rows)
	if s.Targets[0].Statement.Conflict == sqlparse.Replace {
		explained = len(before.Rows)
	}
	end, err := sessionWrites(ctx, s)
	if err != nil {
		return err
	}
	if c.start != nil && end != nil {
		written := end.Plus(-1, *c.start)
		counts := written.Inserted >= len(d.made.Rows) // a server that imitates MySQL may count nothing
		if counts && written.Rows-written.Inserted <= explained {
			return nil
		}
	}
	return checkUncommitted(ctx, s, d.made)
}

// checkUncommitted fails unless another connection shows that none of the rows is committed.
func checkUncommitted(ctx context.Context, s *Step, made image.Image) error {
	table := s.Targets[0].Table
	keys, err := rowread.Keys(table, made)
	if err != nil {
		return err
	}
	foreign, err := committedRows(ctx, s, keys)
	if err != nil { // it is not wrapped, since it would pass for an error of the transaction's own connection
		return fmt.Errorf("%w: %w", rm.ErrLockConflict, journal.RowsMoved(table, "another session may have inserted some of its rows, "+
			"and a second connection could not tell (%v); try the transaction again, or use REPEATABLE READ", err))
	}
	for _, e := range s.Journal.Changes() { // other sessions still see what this transaction has deleted
		if err == nil && len(foreign.Rows) > 0 && e.Before.Table == table.FullName() {
			foreign, err = without(table, foreign, e.Before)
		}
	}
	if err == nil && len(foreign.Rows) > 0 {
		return journal.RowsMoved(table, "another session has inserted %d of its rows", len(foreign.Rows))
	}
	return err
}

// committedRows returns the rows with these keys that another connection sees, with their key columns only.
func committedRows(ctx context.Context, s *Step, keys [][]any) (found image.Image, err error) {
	d := s.dialect
	table := s.Targets[0].Table
	err = s.Session.Source.Side.Try(ctx, func(side dialect.Session) error {
		ctx, cancel := context.WithTimeout(ctx, session.SideWait)
		defer cancel()
		for chunk := range slices.Chunk(keys, s.caps.MaxKeys) {
			where, args := d.WhereKeys("", table, chunk)
			part, err := rowread.Reader{Dialect: d, Session: side}.Select(ctx, table, rowread.KeyColumns(table), table.Quoted(d.ID())+" WHERE "+where+d.NoLimit(), args)
			if err != nil {
				return err
			}
			found.Rows = append(found.Rows, part.Rows...)
		}
		return nil
	})
	return found, err
}

// phantomLevel names the isolation level if others can insert rows that a locking read has not found.
func (s *Step) phantomLevel(ctx context.Context) (string, error) {
	if s.foreseen != nil { // the statement would not touch them
		return "", nil
	}
	return s.Session.PhantomLevel(ctx)
}

// refusePhantoms refuses what is safe only without them.
func (s *Step) refusePhantoms(ctx context.Context, what, remedy string) error {
	level, err := s.phantomLevel(ctx)
	if err != nil || level == "" {
		return err
	}
	return sqlparse.Refuse(what+" under "+level, remedy)
}
