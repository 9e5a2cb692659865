package exec

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// checkUpdateCount compares the count with the rows that differ: beside an imaged row that stayed as it was, there is
// room in the count for one that was not imaged.
func checkUpdateCount(ctx context.Context, s *step, b before, after image.Image, count int) error {
	if !s.caps.CountsChanged {
		return nil
	}
	changed, err := image.Changed(b.Table, b.rows, after)
	if err != nil || count <= changed {
		return err
	}
	found, err := countsFound(ctx, s.tx.conn.source)
	if trialImpossible(s.dialect, err) {
		found, err = probeCounting(ctx, s, b.Table, after)
	}
	if err != nil || found {
		return err
	}
	return rowsMoved(b.Table, "%d rows changed, %d of the imaged ones did", count, changed)
}

// countsFound reports whether connections count the rows that an UPDATE finds, and not only those that it changes. If
// the server refuses a trial on undo_log, the DSN is believed.
func countsFound(ctx context.Context, source *Source) (bool, error) {
	if known := source.countsFound.Load(); known != nil {
		return *known, nil
	}
	found, err := source.UndoLog.CountsFound(ctx, source.Side)
	switch class := source.Dialect.Classify(err); {
	case err == nil:
	case !trialImpossible(source.Dialect, err) || source.DSNCountsFound == nil:
		return false, err
	case class.Is(dialect.Denied):
		found = source.DSNCountsFound()
	default: // such as a limit on connections, which may pass
		return source.DSNCountsFound(), nil
	}
	source.countsFound.Store(&found)
	return found, nil
}

// trialImpossible reports whether countsFound has failed for lack of a privilege or a connection.
func trialImpossible(d dialect.Dialect, err error) bool {
	return isAny(err, sidepool.ErrUnavailable) || d.Classify(err).Is(dialect.StatementOnly)
}

// probeCounting tries it on one of the updated rows. Triggers may falsify the answer, so it is not cached.
func probeCounting(ctx context.Context, s *step, table *schema.Table, rows image.Image) (bool, error) {
	keys, err := rowread.Keys(table, rows)
	if err != nil {
		return false, err
	}
	if _, err := s.session.Exec(ctx, "SAVEPOINT qiao_counting"); err != nil {
		return false, err
	}
	where, args := s.dialect.WhereKeys("", table, keys[:1])
	key := s.dialect.Quote(table.PrimaryKey[0])
	found, err := s.session.Exec(ctx, "UPDATE "+table.Quoted(s.dialect.ID())+" SET "+key+" = "+key+" WHERE "+where, args...)
	if err != nil {
		return false, fmt.Errorf("find out how rows are counted without the privilege UPDATE on undo_log: %w", err)
	}
	_, err = s.session.Exec(ctx, "ROLLBACK TO qiao_counting")
	return found > 0, err
}
