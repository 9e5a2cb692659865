package strategy

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// checkUpdateCount uses the server's count of affected rows to verify that an UPDATE
// changed only rows of its before image: the rows that AT saved before the
// statement. A rollback could not restore any other row. after holds the same rows
// after the statement.
//
// MySQL usually counts only the rows whose values changed, so the count must be compared with the number of rows that
// differ between the images. For example, if the image has two rows and one of them keeps its values, a count of 2
// means that a row outside the image has changed. The comparison does not apply to connections that count matched rows
// instead.
func checkUpdateCount(ctx context.Context, s *Step, b beforeImage, after image.Image, count int) error {
	if !s.caps.CountsChanged {
		return nil
	}
	changed, err := image.Changed(b.Table, b.rows, after)
	if err != nil {
		return err
	}
	if count <= changed {
		return nil
	}

	// CountsFound finds out how the connection counts by a trial on undo_log. If
	// that is not possible, try on this table.
	countsMatched, err := s.Session.Source.CountsFound(ctx)
	if s.Session.Source.TrialImpossible(err) {
		countsMatched, err = probeCountsMatchedRows(ctx, s, b.Table, after)
	}
	if err != nil {
		return err
	}
	if countsMatched {
		return nil
	}
	return journal.RowsMoved(b.Table, "%d rows changed, %d of the imaged ones did", count, changed)
}

// probeCountsMatchedRows reports whether the connection counts matched rows rather than changed rows. It finds out by running a
// no-op UPDATE on one of the updated rows and rolling it back. The result is not cached, because the table's triggers
// can distort it.
func probeCountsMatchedRows(ctx context.Context, s *Step, table *schema.Table, rows image.Image) (bool, error) {
	keys, err := rowread.Keys(table, rows)
	if err != nil {
		return false, err
	}
	checkpoint, err := s.Mark(ctx, "qiao_counting")
	if err != nil {
		return false, err
	}
	where, args := s.dialect.WhereKeys("", table, keys[:1])
	key := s.dialect.Quote(table.PrimaryKey[0])
	found, err := s.Session.Exec(ctx, "UPDATE "+table.Quoted(s.dialect.ID())+" SET "+key+" = "+key+" WHERE "+where, args...)
	if err != nil {
		return false, fmt.Errorf("find out how rows are counted without the privilege UPDATE on undo_log: %w", err)
	}
	return found > 0, checkpoint.Rewind(ctx)
}
