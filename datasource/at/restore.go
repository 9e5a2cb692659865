package at

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// restore undoes the statements of a record, the last first.
func (r *Resource) restore(ctx context.Context, s session, record, instants undo.Record, java bool) (err error) {
	if r.db.lenient != "" {
		if _, err := s.Exec(ctx, r.db.lenient); err != nil {
			return fmt.Errorf("defer the check of foreign keys: %w", err)
		}
	}
	if record.InUTC() {
		if _, err := s.Exec(ctx, "SET @qiao_time_zone = @@time_zone, time_zone = '+00:00'"); err != nil {
			return fmt.Errorf("set the session's time zone: %w", err)
		}
		defer func() {
			_, failed := s.Exec(ctx, "SET time_zone = @qiao_time_zone")
			err = errors.Join(err, failed)
		}()
	}
	var late []unwritten
	for i := len(record.Entries) - 1; i >= 0; i-- {
		waited := len(late) > 0
		err := r.undoEntry(ctx, s, record, instants, i, java, &late)
		if waited && errors.Is(err, ErrDirty) { // a row that is missing may be one of these
			if err := untie(ctx, late); err != nil {
				return err
			}
			waited, late = false, nil
			err = r.undoEntry(ctx, s, record, instants, i, java, &late)
		}
		if err != nil {
			return err
		}
		if waited {
			if late, err = writeLate(ctx, late); err != nil {
				return err
			}
		}
	}
	return untie(ctx, late)
}

// withRows is the image of an entry that has rows.
func withRows(e undo.Entry) image.Image {
	if e.Kind == sqlparse.Delete {
		return e.Before
	}
	return e.After
}

// tableOf is the table of an image, read again if the image has a column that is newer than
// what is known of the table.
func (r *Resource) tableOf(ctx context.Context, s session, schemaName, name string, img image.Image) (*schema.Table, error) {
	table, err := r.tables.Table(ctx, s, schemaName, name)
	if err != nil || len(img.Rows) == 0 {
		return table, err
	}
	for _, f := range img.Rows[0] {
		if _, known := table.Column(f.Name); !known {
			r.tables.Invalidate(schemaName, name)
			return r.tables.Table(ctx, s, schemaName, name)
		}
	}
	return table, nil
}

// withoutDropped leaves the columns out that the table has lost since the record was written, and returns the image that has rows.
func withoutDropped(table *schema.Table, e, inUTC *undo.Entry) (image.Image, error) {
	image.Kept(table, withRows(*e), &e.Before, &e.After, &inUTC.Before, &inUTC.After)
	shown := withRows(*e)
	for _, f := range slices.Concat(shown.Rows[:min(len(shown.Rows), 1)]...) {
		if _, found := table.Column(f.Name); !found {
			return shown, fmt.Errorf("table %s has lost the column %s since the undo record was written; if it was renamed, give it back its name until the transaction is rolled back", table.Name, f.Name)
		}
	}
	return shown, nil
}

// undoEntry puts the rows of one statement back, if they are as it left them.
// Rows that are as they were before are left alone. instants is the record with
// its moments in UTC. An entry of Java's shows rows as Java reads them. Rows that others
// must precede are added to late.
func (r *Resource) undoEntry(ctx context.Context, s session, record, instants undo.Record, i int, java bool, late *[]unwritten) error {
	e, inUTC := record.Entries[i], instants.Entries[i]
	diff := image.Diff
	if java && r.cfg.Dialect == schema.MySQL {
		diff = image.DiffAsJava
	}
	shown := withRows(e)
	schemaName, name := "", shown.Table
	if r.cfg.Dialect == schema.PostgreSQL {
		schemaName, name = recordedName(e.Table, shown.Table)
	}
	if err := see(ctx, s, e.Settings); err != nil {
		return err
	}
	table, err := r.tableOf(ctx, s, schemaName, name, shown)
	if err != nil {
		return err
	}
	if shown, err = withoutDropped(table, &e, &inUTC); err != nil {
		return err
	}
	again := func() (*schema.Table, error) {
		r.tables.Invalidate(schemaName, name)
		return r.tables.Table(ctx, s, schemaName, name)
	}
	if r.cfg.Dialect == schema.PostgreSQL {
		if table, err = retypeEntry(table, again, &e, inUTC); err != nil {
			return err
		}
		shown = withRows(e)
	}
	if same, err := image.Diff(table, e.Before, e.After); err != nil || same == nil {
		return err
	}
	if e.Kind == sqlparse.Update { // the records of Java hold whole rows
		if e.Before, err = image.Narrow(table, e.Before, e.After); err != nil {
			return err
		}
	}
	keys, err := keysOf(table, shown)
	if err != nil {
		return err
	}
	current, err := readKeys(ctx, s, r.cfg.Dialect, table, keys)
	if err != nil {
		r.tables.Invalidate(schemaName, name)
		return fmt.Errorf("read the current rows of table %s: %w", table.Name, err)
	}
	if left, err := asLeft(table, again, e, current, diff); err != nil || !left {
		return err
	}
	if err := r.sparesOthers(ctx, s, table, e, current, record.Entries, instants.Entries, i); err != nil {
		return err
	}
	rows := e.Before.Rows
	if e.Kind == sqlparse.Insert {
		rows = e.After.Rows
	}
	w := restoring{r, s, table, e.Kind}
	left, obstacle, err := w.back(ctx, rows)
	if err != nil { // a column may have got another type
		r.tables.Invalidate(schemaName, name)
	}
	if len(left) > 0 {
		*late = append(*late, unwritten{w, left, obstacle})
	}
	return err
}

// asLeft tells whether the rows are as a statement left them. If not, they are as it found them, or
// the error is ErrDirty. Before that the table's schema is read again, because a trigger that writes the time
// may be newer than what is known of the table.
func asLeft(table *schema.Table, again func() (*schema.Table, error), e undo.Entry, current image.Image,
	diff func(t *schema.Table, expected, found image.Image) (*image.Difference, error),
) (bool, error) {
	dirty, err := diff(table, image.Untimed(table, e.After), current)
	if err != nil || dirty == nil {
		return err == nil, err
	}
	if table, err = again(); err != nil {
		return false, err
	}
	e.After = image.Untimed(table, e.After)
	if dirty, err = diff(table, e.After, current); err != nil || dirty == nil {
		return err == nil, err
	}
	if undone, err := diff(table, image.Untimed(table, e.Before), current); err != nil || undone == nil {
		return false, err
	}
	return false, dirtyError(table, dirty, &e, current)
}

// restoring undoes what one statement did to the rows of a table.
type restoring struct {
	r     *Resource
	s     session
	table *schema.Table
	kind  sqlparse.Kind
}

// back writes the rows back, twice if they may refer to each other and change with those: some lose their references again while
// others get their former values.
func (w restoring) back(ctx context.Context, rows []image.Row) (left []image.Row, obstacle, err error) {
	left, obstacle, err = w.all(ctx, rows)
	if err == nil && len(left) == 0 && w.kind == sqlparse.Update && slices.ContainsFunc(w.table.References, func(k schema.Reference) bool {
		return k.OnUpdate != schema.NoAction && k.Table == w.table.Name && (k.Schema == "" || k.Schema == w.table.Schema)
	}) {
		return w.all(ctx, rows)
	}
	return left, obstacle, err
}

// Rows that one statement writes back at most, and the bytes of their values
// unless it is one row: PostgreSQL takes all in one statement, because it checks
// what they refer to at the end of it.
const (
	restoredRows  = 300
	updatedRows   = 150
	restoredArgs  = 30_000 // SQLite takes 32,766
	restoredBytes = 256 << 10
)

// all writes the rows back. They may depend on each other: a row refers to
// another, or takes the unique key that another has to give up first. The
// database found an order in which it could change them, so there is one to
// change them back; mostly it is the reverse. Rows that cannot be written yet
// are tried again when the others are there. Those for which that does not help are
// returned with the last violation.
func (w restoring) all(ctx context.Context, rows []image.Row) (left []image.Row, obstacle, err error) {
	rows = slices.Clone(rows)
	for len(rows) > 0 {
		slices.Reverse(rows)
		left, obstacle = nil, nil
		for _, batch := range w.batches(rows) {
			waiting, cause, err := w.some(ctx, batch)
			if err != nil {
				return nil, nil, err
			}
			if cause != nil {
				left, obstacle = append(left, waiting...), cause
			}
		}
		if len(left) == len(rows) {
			return left, fmt.Errorf("undo a change of table %s: %w", w.table.Name, obstacle), nil
		}
		rows = left
	}
	return nil, nil, nil
}

func (w restoring) batches(rows []image.Row) (batches [][]image.Row) {
	if w.r.cfg.Dialect == schema.PostgreSQL {
		return [][]image.Row{rows}
	}
	most := restoredRows
	if w.kind == sqlparse.Update {
		most = updatedRows
	}
	most = max(min(most, restoredArgs/((len(w.table.PrimaryKey)+1)*len(rows[0]))), 1) // an UPDATE names the key beside each value
	first, size := 0, 0
	for i, row := range rows {
		n := 0
		for _, f := range row {
			n += image.Size(f.Value)
		}
		if i > first && (i-first == most || size+n > restoredBytes) {
			batches, first, size = append(batches, rows[first:i]), i, 0
		}
		size += n
	}
	return append(batches, rows[first:])
}

// some writes rows back with one statement or, where that violates a
// constraint, in halves. It returns the rows that violate one by themselves,
// and the last violation.
func (w restoring) some(ctx context.Context, rows []image.Row) (left []image.Row, obstacle, err error) {
	statement, err := undo.Inverse(w.r.cfg.Dialect, w.table, w.kind, rows)
	if err != nil || statement.SQL == "" {
		return nil, nil, err
	}
	err = w.guardUnseen(ctx, len(rows), func() error { return w.r.db.attempt(ctx, w.s, statement.SQL, statement.Args) })
	if wrap.MySQLNumber(err) == mysqlTruncated && hasInvalid(w.table, rows) {
		err = w.invalid(ctx, statement)
	}
	switch {
	case err == nil:
		return nil, nil, nil
	case !w.r.db.constraint(err):
		return nil, nil, fmt.Errorf("undo a change of table %s: %w", w.table.Name, err)
	case len(rows) == 1:
		return rows, err, nil
	}
	for _, half := range [][]image.Row{rows[:len(rows)/2], rows[len(rows)/2:]} {
		waiting, cause, err := w.some(ctx, half)
		if err != nil {
			return nil, nil, err
		}
		if cause != nil {
			left, obstacle = append(left, waiting...), cause
		}
	}
	return left, obstacle, nil
}

// hasInvalid tells that a row has the empty text in an ENUM without that value: what MySQL stored for an invalid one when it was not
// strict.
func hasInvalid(table *schema.Table, rows []image.Row) bool {
	return slices.ContainsFunc(rows, func(row image.Row) bool {
		return slices.ContainsFunc(row, func(f image.Field) bool {
			c, _ := table.Column(f.Name)
			values, enum := strings.CutPrefix(c.DatabaseType, "enum(")
			return enum && f.Value == "" && !strings.Contains(","+strings.TrimSuffix(values, ")")+",", ",'',")
		})
	})
}

// invalid writes such rows.
func (w restoring) invalid(ctx context.Context, statement undo.Statement) error {
	if _, err := w.s.Exec(ctx, "SET sql_mode = "+mysqlInvalid); err != nil {
		return err
	}
	err := w.r.db.attempt(ctx, w.s, statement.SQL, statement.Args)
	if _, failed := w.s.Exec(ctx, "SET sql_mode = "+mysqlStrict); failed != nil {
		return errors.Join(err, failed)
	}
	return err
}
