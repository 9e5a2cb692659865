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

// Two kinds of writer need their rows locked before the statement: a DELETE that cascades, to find the referring rows,
// and an upsert on partitions, to tell updated rows from new ones.

var errNotLocked = errors.New("it chooses other rows each time that it runs; " + sqlparse.RemedyReadFirst)

// lock adds to the locked rows those that the last attempt missed, and those that a DELETE would choose now.
func (w *cteWriter) lock(ctx context.Context, s *Step) error {
	rows, err := s.Reader.ForChange(w.Table, w.Updated()).Current(ctx, w.Table, w.missed)
	w.locked.Rows = append(w.locked.Rows, rows.Rows...)
	w.missed.Rows = nil
	columns := image.Columns(w.Table)
	if query, ok := s.Foresee(w.Target, columns); ok && err == nil {
		var values [][]any
		values, err = s.Reader.Session.Query(ctx, query.SQL, query.Args...)
		if err == nil {
			rows, err = s.Reader.Decode(w.Table, columns, values, 0)
			w.locked.Rows = append(w.locked.Rows, rows.Rows...)
		}
	}
	if err != nil {
		return fmt.Errorf("before image of table %s: %w", w.Table.Name, wrap.Unanswered(err))
	}
	w.locked, err = distinct(w.Table, w.locked)
	if err == nil && len(w.Cascades()) > 0 {
		w.cascade, err = findCascade(ctx, s, w.Target, w.locked)
	}
	return err
}

// checkLocked returns errNotLocked if a writer has missed rows.
func checkLocked(ctx context.Context, s *Step, writers []*cteWriter) (missed error) {
	for _, w := range writers {
		var err error
		if w.cascade != nil {
			w.missed, err = without(w.Table, w.changes[sqlparse.Delete].before, w.locked)
		} else if w.UpsertsPartitions() {
			err = w.sortUpserted(ctx, s)
		}
		if err != nil {
			return err
		}
		if len(w.missed.Rows) > 0 {
			missed = fmt.Errorf("table %s: %w", w.Table.Name, errNotLocked)
		}
	}
	return missed
}

// sortUpserted takes the locked rows out of those that seem inserted. The rest are missed unless all of them are new.
func (w *cteWriter) sortUpserted(ctx context.Context, s *Step) (err error) {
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
	for chunk := range slices.Chunk(keys, s.caps.MaxKeys) {
		if n, err := s.returner().CountUpdated(ctx, s.Session, w.Table, chunk); err != nil || n > 0 {
			w.missed = inserted.after
			return err
		}
	}
	return err
}
