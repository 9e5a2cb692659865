package exec

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// checkRowsAreNew fails an unguarded upsert that has taken another session's row for a new one. MySQL's count can hide
// that: a replaced row that stays the same counts once, and an unchanged and a changed one count as two new ones.
func checkRowsAreNew(ctx context.Context, s *step, before, after image.Image) error {
	if !s.caps.ScanLocks || s.LocksOnly || s.Targets[0].Statement.Conflict == sqlparse.Skip {
		return nil
	}
	table := s.Targets[0].Table
	made, err := without(table, after, before)
	if err != nil || len(made.Rows) == 0 {
		return err
	}
	if level, err := s.phantomLevel(ctx); err != nil || level != "READ COMMITTED" {
		return err
	}
	foreign, err := committedRows(ctx, s, made)
	for _, e := range s.journal.entries { // other sessions still see what this transaction has deleted
		if err == nil && len(foreign.Rows) > 0 && e.Before.Table == table.FullName() {
			foreign, err = without(table, foreign, e.Before)
		}
	}
	if err == nil && len(foreign.Rows) > 0 {
		return rowsMoved(table, "another session has inserted %d of its rows", len(foreign.Rows))
	}
	return err
}

// committedRows returns the keys of those of the rows that another connection sees. If none answers in time, it
// returns none, and the count remains the only check.
func committedRows(ctx context.Context, s *step, rows image.Image) (found image.Image, err error) {
	d, table := s.dialect, s.Targets[0].Table
	keys, err := rowread.Keys(table, rows)
	if err != nil {
		return found, err
	}
	_ = s.tx.conn.source.Side.Try(ctx, func(side dialect.Session) error {
		ctx, cancel := context.WithTimeout(ctx, peekWait)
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
	return found, nil
}
