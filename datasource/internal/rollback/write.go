package rollback

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// An inverse statement undoes a change: an INSERT for a DELETE, a DELETE for an
// INSERT, and an UPDATE to the old values. A step of a rollback is one statement's
// change to one table.
//
// These are the limits for one inverse statement on databases where each value is a
// separate argument. A single row may exceed them.
const (
	maxRows        = 300
	maxUpdatedRows = 150
	maxArgs        = 30_000
	maxBytes       = 256 << 10
)

// maxDeferredBytes is the maximum size of the rows of a write that is queued in a batch. Larger writes may need
// dialect.Restoration.Write.
const maxDeferredBytes = 32 << 10

// blockedRows holds rows of a step that cannot be restored yet, because they violate a constraint.
type blockedRows struct {
	step      *step
	rows      []image.Row
	violation error // the most recent violation
}

// write runs the inverse statements for the given rows of a step.
//
// The order of the rows can matter, because they may reference each other or take over each other's unique values. The
// database found a valid order for the original change, so one exists for the undo too, usually the reverse. write
// therefore retries rows that violate a constraint as long as other rows succeed. It returns the rows that are still
// blocked.
func (tx *transaction) write(ctx context.Context, s *step, rows []image.Row) (blocked blockedRows, err error) {
	if err := tx.applySession(ctx, s.Entry); err != nil {
		return blocked, err
	}
	tx.written.add(s) // Earlier reads of these rows are outdated from now on.

	// Each pass writes the rows that the previous pass left blocked, in the opposite order.
	count := 0
	pending := slices.Clone(rows)
	for len(pending) > 0 {
		slices.Reverse(pending)
		blocked = blockedRows{step: s}
		for _, batch := range tx.splitIntoBatches(s, pending) {
			if err := tx.writeOrBisect(ctx, batch, &blocked, &count); err != nil {
				return blockedRows{}, err
			}
		}
		if len(blocked.rows) == len(pending) {
			break // This pass has made no progress.
		}
		pending = blocked.rows
	}
	return blocked, tx.checkCount(ctx, s, rows, blocked.rows, count)
}

// splitIntoBatches splits rows into groups that each fit into one inverse statement.
func (tx *transaction) splitIntoBatches(s *step, rows []image.Row) (batches [][]image.Row) {
	if tx.restoration.OneStatement {
		return [][]image.Row{rows}
	}
	limit := maxRows
	if s.Kind == sqlparse.Update {
		limit = maxUpdatedRows
	}
	if s.move != nil { // MySQL would choose a row's other values by the key that it has just assigned.
		limit = 1
	}
	argsPerRow := (len(s.table.PrimaryKey) + 1) * len(rows[0]) // an UPDATE repeats the key for each value
	limit = max(min(limit, maxArgs/argsPerRow), 1)

	first := 0 // the index of the current batch's first row
	size := 0  // the size of the current batch in bytes
	for i, row := range rows {
		n := sizeOf(row)
		if i > first && (i-first == limit || size+n > maxBytes) {
			batches = append(batches, rows[first:i])
			first = i
			size = 0
		}
		size += n
	}
	return append(batches, rows[first:])
}

func sizeOf(rows ...image.Row) (size int) {
	for _, row := range rows {
		for _, f := range row {
			size += image.Size(f.Value)
		}
	}
	return size
}

// writeOrBisect writes rows with one statement. If that violates a constraint, it recursively writes each half. It adds single
// rows that violate a constraint to blocked, and adds the numbers of affected rows to count.
func (tx *transaction) writeOrBisect(ctx context.Context, rows []image.Row, blocked *blockedRows, count *int) error {
	s := blocked.step
	st, err := s.inverse(tx.Dialect.ID(), rows)
	if err != nil {
		return err
	}
	if st.SQL == "" { // There is nothing to write, so the rows count as restored.
		*count += len(rows)
		return nil
	}
	err = tx.guardHiddenChildren(ctx, s, len(rows), func() error {
		n, err := tx.execInverse(ctx, s.table, rows, dialect.Statement(st))
		*count += int(n)
		return err
	})
	if err == nil {
		s.noteWritten(rows)
		return nil
	}
	err = fmt.Errorf("undo a change of table %s: %w", s.table.Name, err)
	switch {
	// An optimistic attempt has set no savepoint, so it cannot continue after a violation.
	case tx.optimistic || !tx.Dialect.Classify(err).Is(dialect.Constraint):
		return err
	case len(rows) == 1:
		blocked.rows = append(blocked.rows, rows[0])
		blocked.violation = err
		return nil
	}
	if err := tx.writeOrBisect(ctx, rows[:len(rows)/2], blocked, count); err != nil {
		return err
	}
	return tx.writeOrBisect(ctx, rows[len(rows)/2:], blocked, count)
}

// execInverse runs an inverse statement and returns the number of affected rows. On databases where an error aborts the
// transaction, it uses a savepoint so that the transaction survives a failure, unless the attempt is optimistic.
func (tx *transaction) execInverse(ctx context.Context, table *schema.Table, rows []image.Row, st dialect.Statement) (n int64, err error) {
	if !tx.optimistic && tx.Dialect.Capabilities().ErrorAborts {
		if err := tx.exec(ctx, "SAVEPOINT qiao"); err != nil {
			return 0, err
		}
		defer func() {
			end := "RELEASE SAVEPOINT qiao"
			if err != nil {
				end = "ROLLBACK TO SAVEPOINT qiao"
			}
			err = errors.Join(tx.exec(ctx, end), err)
		}()
	}
	if tx.batch != nil && sizeOf(rows...) <= maxDeferredBytes {
		return dialect.ExecExpecting(ctx, tx.batch, st, int64(len(rows)))
	}
	if tx.restoration.Write != nil {
		return tx.restoration.Write(ctx, tx.Session, table, rows, st)
	}
	return tx.Session.Exec(ctx, st.SQL, st.Args...)
}
