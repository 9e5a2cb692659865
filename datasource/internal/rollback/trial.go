package rollback

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// Change is an undo entry that phase one has just recorded, together with its table.
type Change struct {
	undo.Entry
	Table *schema.Table
	// Deltas lists the assignments with which the statement adds to a column.
	Deltas []sqlparse.Delta
}

// Try tests during phase one whether changes can be undone, which triggers or row-level security might prevent. It
// undoes the changes on the session that made them, and checks the result as a real rollback does. The caller must then
// roll back to a savepoint.
//
// probed is the number of row updates that Try has made in addition to undoing the changes.
func Try(ctx context.Context, d dialect.Dialect, s dialect.Session, changes []Change) (probed int, err error) {
	tx := &transaction{Reader: rowread.Reader{Dialect: d, Session: s}, restoration: d.Restoration(), trial: true, outside: new(outsideWriters)}
	tx.restoration.Write = nil // Write may change the settings of the application's session
	for _, c := range changes {
		if c.Extension != undo.Keyless || c.Table.Policies {
			// Keyless inserts need a trial only under policies: the planner refuses them if their undo would fire a
			// trigger.
			tx.steps = append(tx.steps, &step{Entry: c.Entry, table: c.Table})
		}
	}
	err = tx.undoSteps(ctx)
	return tx.extraUpdates, err
}

// compareUnstamped returns the first difference between the expected and the found
// rows of a step (one statement's change), like compare. But it ignores columns that
// a hidden or trusted trigger sets to the current time. It finds such a column by
// experiment, and marks it as Stamped in the step's copy of the table. Ignoring the
// column cannot lose anyone's change, since the trigger replaces any value that is
// assigned to it.
func (tx *transaction) compareUnstamped(ctx context.Context, s *step, expected, found image.Image) (*image.Difference, error) {
	for {
		difference, err := tx.compare(s, expected, found)
		if difference == nil {
			return nil, err
		}
		triggerMayStamp := slices.ContainsFunc(s.table.Triggers, func(r schema.Trigger) bool { return r.Hidden || r.Trusted })
		if !triggerMayStamp {
			return difference, err
		}
		i := timeColumn(s.table, difference)
		if i < 0 {
			return difference, nil
		}
		replaced, err := tx.triggerReplaces(ctx, s.table, difference.Column, expected, found)
		if err != nil {
			return difference, err
		}
		if !replaced {
			return difference, nil
		}

		// Mark the column in a copy of the table, and compare again.
		table := *s.table
		table.Columns = slices.Clone(table.Columns)
		table.Columns[i].Stamped = true
		s.table = &table
	}
}

// timeColumn returns the index of the column in which d was found if that column holds a time, and -1 otherwise. An
// integer counts as a time if it is within a day of the current Unix time, in seconds or milliseconds.
func timeColumn(table *schema.Table, d *image.Difference) int {
	const day = 24 * time.Hour
	n, _ := strconv.ParseInt(d.Found, 10, 64)
	isNearNow := time.Since(time.Unix(n, 0)).Abs() < day || time.Since(time.UnixMilli(n)).Abs() < day
	return slices.IndexFunc(table.Columns, func(c schema.Column) bool { return c.Name == d.Column && (c.HoldsTime() || isNearNow) })
}

// compareRestored reads rows that have just been written back, and compares them like compareUnstamped.
//
// A hidden trigger may set a time column only on INSERT, or only when other columns change. Phase one cannot refuse
// such a statement, but a separate UPDATE of the column restores its value. compareRestored tries that once for each
// time column that differs.
func (tx *transaction) compareRestored(ctx context.Context, s *step, expected, written image.Image) (*image.Difference, error) {
	hasUnseenTrigger := slices.ContainsFunc(s.table.Triggers, func(r schema.Trigger) bool { return r.Name == schema.Unseen })
	repaired := map[string]bool{} // the columns that have had their separate UPDATE
	for {
		found, err := tx.Current(ctx, s.table, written)
		if err != nil {
			return nil, fmt.Errorf("read the restored rows of table %s: %w", s.table.Name, err)
		}
		difference, err := tx.compareUnstamped(ctx, s, expected, found)
		if err != nil {
			return difference, err
		}
		if difference == nil {
			return nil, nil
		}
		mayRepair := hasUnseenTrigger && !repaired[difference.Column] && timeColumn(s.table, difference) >= 0
		if !mayRepair {
			return difference, nil
		}

		repaired[difference.Column] = true
		update := *s
		update.Kind = sqlparse.Update
		tx.extraUpdates += len(expected.Rows)
		if _, err := tx.write(ctx, &update, onlyColumn(s.table, expected, difference.Column).Rows); err != nil {
			return nil, err
		}
	}
}

// onlyColumn reduces rows to their key, the given column, and the columns that the database changes automatically
// unless an UPDATE assigns them.
func onlyColumn(table *schema.Table, rows image.Image, column string) (narrow image.Image) {
	for _, row := range rows.Rows {
		narrow.Rows = append(narrow.Rows, slices.DeleteFunc(slices.Clone(row), func(f image.Field) bool {
			c, _ := table.Column(f.Name)
			return !f.Key && f.Name != column && !c.OnUpdate
		}))
	}
	return narrow
}

// triggerReplaces reports whether a trigger overwrites the value that an UPDATE assigns to a column. It writes the
// expected value to one row, reads the row back, and rolls back to a savepoint.
func (tx *transaction) triggerReplaces(ctx context.Context, table *schema.Table, column string, expected, found image.Image) (bool, error) {
	wanted, _, err := image.Altered(table, image.Untimed(table, onlyColumn(table, expected, column)), found)
	if err != nil || len(wanted.Rows) == 0 {
		return false, nil // In both cases, the rows differ in more than this column.
	}
	wanted.Rows = wanted.Rows[:1]
	update, err := undo.Inverse(tx.Dialect.ID(), table, sqlparse.Update, wanted.Rows)
	savepointErr := tx.exec(ctx, "SAVEPOINT qiao_stamp")
	if err := cmp.Or(err, savepointErr); err != nil {
		return false, err
	}

	tx.extraUpdates++
	var difference *image.Difference
	if _, updateErr := tx.Session.Exec(ctx, update.SQL, update.Args...); updateErr == nil {
		difference, err = tx.diffWithCurrent(ctx, table, wanted)
	}
	rollbackErr := tx.exec(ctx, "ROLLBACK TO SAVEPOINT qiao_stamp")
	return difference != nil, cmp.Or(err, rollbackErr)
}

// diffWithCurrent reads the rows with the keys of expected, and returns their first difference from expected, or
// nil.
func (tx *transaction) diffWithCurrent(ctx context.Context, table *schema.Table, expected image.Image) (*image.Difference, error) {
	found, err := tx.Current(ctx, table, expected)
	if err != nil {
		return nil, err
	}
	return image.Diff(table, expected, found)
}
