package strategy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// On PostgreSQL, AT runs some statements inside a WITH clause (a CTE), so that they
// return the rows that they change. A cteWriter is one INSERT, UPDATE, DELETE or
// MERGE within such a statement.
//
// Two kinds of cteWriter need their rows locked before the statement runs. A DELETE
// with cascades needs them in order to find the referring rows. An upsert on a
// partitioned table needs them to distinguish updated rows from new rows. AT cannot
// always know these rows in advance. So if a run changes rows that were not locked,
// it is rolled back, those rows are locked too, and the statement runs again.

// errNotLocked means that a writer changed rows that were not locked beforehand. The application sees it only if that
// still happens after several runs.
var errNotLocked = errors.New("it chooses other rows each time that it runs; " + sqlparse.RemedyReadFirst)

// lock locks more rows before a run of the statement, and finds the rows that foreign keys may change along with all
// locked rows.
func (w *cteWriter) lock(ctx context.Context, s *Step) (err error) {
	if err := w.lockMoreRows(ctx, s); err != nil {
		return fmt.Errorf("before image of table %s: %w", w.Table.Name, wrap.Unanswered(err))
	}
	w.locked, err = distinct(w.Table, w.locked)
	if err != nil {
		return err
	}
	if len(w.Cascades()) > 0 {
		w.cascade, err = findCascade(ctx, s, w.Target, w.locked)
	}
	return err
}

// lockMoreRows reads and locks two kinds of rows, and adds them to w.locked: the rows that the previous run changed
// without a lock, and the rows that a cascading DELETE currently matches.
func (w *cteWriter) lockMoreRows(ctx context.Context, s *Step) error {
	rows, err := s.Reader.ForChange(w.Table, w.Updated()).Current(ctx, w.Table, w.notLocked)
	w.locked.Rows = append(w.locked.Rows, rows.Rows...)
	w.notLocked.Rows = nil
	if err != nil {
		return err
	}

	columns := image.Columns(w.Table)
	query, ok := s.Foresee(w.Target, columns) // ok is false if there is no query for the rows of this writer.
	if !ok {
		return nil
	}
	values, err := s.Reader.Session.Query(ctx, query.SQL, query.Args...)
	if err != nil {
		return err
	}
	rows, err = s.Reader.Decode(w.Table, columns, values, 0 /* offset */)
	w.locked.Rows = append(w.locked.Rows, rows.Rows...)
	return err
}

// checkLocked sets the notLocked rows of each writer after a run, and returns errNotLocked if there are any.
func checkLocked(ctx context.Context, s *Step, writers []*cteWriter) (notLockedErr error) {
	for _, w := range writers {
		var err error
		if w.cascade != nil {
			w.notLocked, err = withoutRows(w.Table, w.changes[sqlparse.Delete].before, w.locked)
		} else if w.UpsertsPartitions() {
			err = w.splitUpserted(ctx, s)
		}
		if err != nil {
			return err
		}
		if len(w.notLocked.Rows) > 0 {
			notLockedErr = fmt.Errorf("table %s: %w", w.Table.Name, errNotLocked)
		}
	}
	return notLockedErr
}

// splitUpserted splits the rows of an upsert on a partitioned table into updates and inserts. The statement's result
// reports all of them as inserted. Rows that were locked beforehand must have existed, so they are updates. If the
// database shows that any of the remaining rows existed too, all remaining rows are stored in w.notLocked.
func (w *cteWriter) splitUpserted(ctx context.Context, s *Step) (err error) {
	inserted := &w.changes[sqlparse.Insert]
	updated := &w.changes[sqlparse.Update]
	updated.after, inserted.after, err = image.Split(w.Table, inserted.after, w.locked)
	if err != nil {
		return err
	}
	updated.before, err = image.Matching(w.Table, w.locked, updated.after)
	if err != nil {
		return err
	}

	keys, err := rowread.Keys(w.Table, inserted.after)
	if err != nil {
		return err
	}
	for chunk := range slices.Chunk(keys, s.caps.MaxKeys) {
		existed, err := s.imageReturner().CountUpdated(ctx, s.Session, w.Table, chunk)
		mayHaveExisted := err != nil || existed > 0
		if mayHaveExisted {
			w.notLocked = inserted.after
			return err
		}
	}
	return nil
}
