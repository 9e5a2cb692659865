package strategy

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// checkUpdateCount compares the count with the rows that differ: beside an imaged row that stayed as it was, there is
// room in the count for one that was not imaged.
func checkUpdateCount(ctx context.Context, s *Step, b before, after image.Image, count int) error {
	if !s.caps.CountsChanged {
		return nil
	}
	changed, err := image.Changed(b.Table, b.rows, after)
	if err != nil || count <= changed {
		return err
	}
	found, err := s.Session.Source.CountsFound(ctx)
	if s.Session.Source.TrialImpossible(err) {
		found, err = probeCounting(ctx, s, b.Table, after)
	}
	if err != nil || found {
		return err
	}
	return journal.RowsMoved(b.Table, "%d rows changed, %d of the imaged ones did", count, changed)
}

// probeCounting tries it on one of the updated rows. Triggers may falsify the answer, so it is not cached.
func probeCounting(ctx context.Context, s *Step, table *schema.Table, rows image.Image) (bool, error) {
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
