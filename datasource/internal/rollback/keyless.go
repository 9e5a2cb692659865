package rollback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// A table without a primary key has to be scanned to find inserted rows. These constants limit one scan: the number of
// rows that it looks for, their number of values and their size, and the size of the prefilter's IN list.
const (
	maxScanRows    = 100
	maxScanValues  = 5000
	maxScanBytes   = 256 << 10
	maxFilterBytes = 512 << 10
)

// identicalRows represents identical rows that a statement inserted into a table without a key.
type identicalRows struct {
	row   image.Row
	id    string // see exactID
	count int64  // the number of these rows that remain to be deleted
}

// undoKeyless undoes an INSERT into a table without a primary key. The step s holds
// the inserted rows in s.After. For each inserted row, it deletes one row with
// exactly the same values. Identical rows cannot be distinguished, so it does not
// matter who inserted the row that is deleted.
//
// A missing row counts as dirty, which stops the rollback, because another writer
// may have updated it rather than deleted it.
func (tx *transaction) undoKeyless(ctx context.Context, s *step) error {
	if len(s.After.Rows) == 0 {
		return nil
	}
	if keys := s.table.Cascades(nil); len(keys) > 0 { // the foreign keys that act on a delete
		return fmt.Errorf("undo an INSERT into table %s, which had no key: a newer foreign key might change rows of table %s with it; "+
			"the rollback waits until that has no ON DELETE action", s.table.Name, keys[0].Table)
	}
	if slices.ContainsFunc(s.After.Rows, func(row image.Row) bool { return len(row) == 0 }) {
		return schemaMismatchError(s, "has lost all columns by which its inserted rows are found", "take that migration back")
	}
	effectsErr := tx.checkEffects(s)
	sessionErr := tx.applySession(ctx, s.Entry)
	if err := cmp.Or(effectsErr, sessionErr); err != nil {
		return err
	}

	// Try the cheapest method first. Each method returns the rows that it has left for the next.
	tx.written.add(s)
	rest, err := tx.deleteInBulk(ctx, s.table, groupIdenticalRows(s.After.Rows))
	if err != nil {
		return fmt.Errorf("undo an INSERT into table %s: %w", s.table.Name, err)
	}
	rowsPerScan := min(maxScanRows, maxScanValues/len(s.After.Rows[0]))
	for _, batch := range splitIntoScans(rest, rowsPerScan) {
		shared, err := tx.deleteUnshared(ctx, s.table, batch)
		if err != nil {
			return fmt.Errorf("undo an INSERT into table %s: %w", s.table.Name, err)
		}
		for _, c := range shared {
			if err := tx.deleteCopies(ctx, s.table, c); err != nil {
				return fmt.Errorf("undo an INSERT into table %s: %w", s.table.Name, err)
			}
		}
	}
	return nil
}

// exactID returns a string that is equal for two rows if their values have the same types and the same spelling.
func exactID(row image.Row) string {
	var id []byte
	for _, f := range row {
		switch v := f.Value.(type) { // Normalize the types that may be decoded from an undo record as a different type.
		case image.Moment:
			f.Value = v.Local
		case image.Time:
			f.Value = string(v)
		case image.Year:
			f.Value = image.Date(fmt.Sprintf("%04d-01-01", int16(v)))
		}
		id = fmt.Appendf(id, "%T %#[1]v,", f.Value) // the value's type and its Go syntax
	}
	return string(id)
}

// groupIdenticalRows groups identical rows and counts them. The result starts with the last row.
func groupIdenticalRows(rows []image.Row) (all []*identicalRows) {
	seen := map[string]*identicalRows{}
	for _, row := range slices.Backward(rows) {
		id := exactID(row)
		if seen[id] == nil {
			seen[id] = &identicalRows{row: row, id: id}
			all = append(all, seen[id])
		}
		seen[id].count++
	}
	return all
}

// splitIntoScans splits rows into batches for one table scan each. A batch has at most limit rows, and about maxScanBytes bytes at
// most.
func splitIntoScans(rows []*identicalRows, limit int) (batches [][]*identicalRows) {
	size := 0
	for _, c := range rows {
		last := len(batches) - 1
		size += len(c.id)
		if last < 0 || len(batches[last]) >= limit || size > maxScanBytes {
			batches = append(batches, nil)
			last++
			size = len(c.id)
		}
		batches[last] = append(batches[last], c)
	}
	return batches
}

// deleteUnshared deletes several distinct rows with one statement, to save table scans. It can do so for rows of which
// the table has exactly as many copies as the branch inserted. It returns the remaining rows, which the caller must
// delete individually.
func (tx *transaction) deleteUnshared(ctx context.Context, table *schema.Table, batch []*identicalRows) (rest []*identicalRows, err error) {
	if len(batch) <= 2 { // Counting and deleting take two scans, which would save nothing.
		return batch, nil
	}

	// Count the table's copies of each row in one scan.
	name := table.Quoted(tx.Dialect.ID())
	counts, args := tx.whereRows(table, batch, nil)
	where, args := tx.whereAny(table, batch, args)
	for i, condition := range counts {
		counts[i] = "COUNT(CASE WHEN " + condition + " THEN 1 END)"
	}
	found, err := tx.Session.Query(ctx, "SELECT "+strings.Join(counts, ", ")+" FROM "+name+" WHERE "+where, args...)
	if err != nil {
		return nil, err
	}

	var unshared []*identicalRows
	var expected int64
	for i, c := range batch {
		if n, err := dialect.Int(found[0][i]); err == nil && n == c.count {
			unshared = append(unshared, c)
			expected += n
		} else {
			rest = append(rest, c)
		}
	}
	if len(unshared) == 0 {
		return rest, nil
	}
	where, args = tx.whereAny(table, unshared, nil)
	return rest, tx.deleteExactly(ctx, table, expected, where, args)
}

// deleteExactly deletes the rows that match the condition. If their number is not n, it returns an error, so that the
// rollback is retried.
func (tx *transaction) deleteExactly(ctx context.Context, table *schema.Table, n int64, where string, args []any) error {
	deleted, err := tx.Session.Exec(ctx, "DELETE FROM "+table.Quoted(tx.Dialect.ID())+" WHERE "+where, args...)
	if err != nil {
		return err
	}
	if deleted < n && table.Policies {
		return hiddenRowsError(table)
	}
	if deleted != n {
		return errors.New("others have just inserted or deleted equal rows")
	}
	return nil
}

// whereAny returns a condition that matches any row of the batch, and appends its arguments to args.
func (tx *transaction) whereAny(table *schema.Table, batch []*identicalRows, args []any) (string, []any) {
	filter, args := tx.prefilter(table, batch, args)
	conditions, args := tx.whereRows(table, batch, args)
	return filter + " AND (" + strings.Join(conditions, " OR ") + ")", args
}

// prefilter returns an IN condition on the integer, UUID or VARCHAR column that has the most distinct values in the
// batch, or "1 = 1" if there is none. An IN list rules out most rows of the table quickly, whereas the database
// evaluates conditions joined by OR one by one.
func (tx *transaction) prefilter(table *schema.Table, batch []*identicalRows, args []any) (string, []any) {
	d := tx.Dialect.ID()
	filter := "1 = 1"
	var column schema.Column
	var values []any
	for i, f := range batch[0].row {
		c, _ := table.Column(f.Name)
		if distinct := simpleValues(c, batch, i); len(distinct) > len(values) {
			column = c
			values = distinct
		}
	}
	if len(values) > 0 {
		places := make([]string, len(values))
		for i, v := range values {
			args = append(args, image.Arg(d, column, v))
			places[i] = image.Placeholder(d, column, len(args))
		}
		filter = d.Quote(column.Name) + " IN (" + strings.Join(places, ", ") + ")"
	}
	return filter, args
}

// simpleValues returns the distinct values of the i-th field of the rows. It returns nil if an IN list is not certain
// to match all these values, or would be too long.
func simpleValues(column schema.Column, batch []*identicalRows, i int) (distinct []any) {
	seen := map[any]bool{}
	size := 0
	for _, c := range batch {
		v := c.row[i].Value
		switch v.(type) {
		case int32, int64, uint64, image.UUID:
		case string:
			if column.JDBCType != schema.JDBCVarChar {
				return nil
			}
		default:
			return nil
		}
		if !seen[v] {
			seen[v] = true
			distinct = append(distinct, v)
			size += image.Size(v)
		}
		if size > maxFilterBytes {
			return nil
		}
	}
	return distinct
}

// whereRows returns one condition for each row of the batch, and appends their arguments to args.
func (tx *transaction) whereRows(table *schema.Table, batch []*identicalRows, args []any) (conditions []string, _ []any) {
	for _, c := range batch {
		where, more := image.WhereRow(tx.Dialect.ID(), table, c.row, len(args)+1)
		conditions = append(conditions, where)
		args = append(args, more...)
	}
	return conditions, args
}

// deleteCopies deletes c.count rows with the values of c.row. It returns a DirtyError if the table has fewer, or if
// newer columns make it unclear which rows to delete.
func (tx *transaction) deleteCopies(ctx context.Context, table *schema.Table, c *identicalRows) error {
	where, args := image.WhereRow(tx.Dialect.ID(), table, c.row, 1)
	addedColumns := slices.DeleteFunc(image.Columns(table), func(column schema.Column) bool {
		_, recorded := c.row.Field(column.Name)
		return recorded || column.Generated
	})
	if len(addedColumns) > 0 { // Rows that were identical may differ in columns that a migration has added since.
		rows, err := tx.Session.Query(ctx, "SELECT "+tx.Dialect.SelectList("", addedColumns)+" FROM "+table.Quoted(tx.Dialect.ID())+
			" WHERE "+where+tx.Dialect.ForUpdate(dialect.LockRow, ""), args...)
		if err != nil {
			return err
		}
		differsFromFirst := func(row []any) bool { return !slices.EqualFunc(row, rows[0], image.Equal) }
		if int64(len(rows)) > c.count && slices.ContainsFunc(rows, differsFromFirst) {
			return c.dirtyError(table, fmt.Sprintf("%d, which differ in newer columns", len(rows)))
		}
	}
	deleted, err := tx.Session.Exec(ctx, tx.Dialect.DeleteSome(table, where, c.count), args...)
	if err != nil {
		return err
	}
	if deleted < c.count && table.Policies {
		return hiddenRowsError(table)
	}
	if deleted != c.count {
		return c.dirtyError(table, fmt.Sprint(deleted))
	}
	return nil
}

// dirtyError returns the DirtyError for these rows. found describes the matching rows that the table has instead.
func (c *identicalRows) dirtyError(table *schema.Table, found string) error {
	values := make([]string, len(c.row))
	for i, f := range c.row {
		values[i] = f.Name + "=NULL"
		if f.Value != nil {
			values[i] = fmt.Sprintf("%s=%.64q", f.Name, image.KeyText(f.Value))
		}
	}
	return &DirtyError{Difference: image.Difference{
		Table: table.FullName(), Key: strings.Join(values, " "), Expected: fmt.Sprintf("%d with these values", c.count), Found: found,
	}}
}
