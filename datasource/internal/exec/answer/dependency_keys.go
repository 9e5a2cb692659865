package answer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// A dependency lists rows that a statement has identified but not changed, and on
// which its result depends. An example is row 7 after UPDATE stock SET n = 0 WHERE
// id = 7 AND n > 0 has matched nothing. Each primary key or unique value by which
// the statement identifies such a row is a "name" (plan.Conflict). The result
// depends either on the rows' existence or also on their content.
//
// This file converts the names to the keys of global locks, so that the coordinator
// can be asked whether another transaction holds the rows.

// lockKeys returns the global locks that another transaction would hold if it had changed the dependency's rows. It
// omits the locks of the local transaction's own changes, because the registration checks them.
func (d *dependency) lockKeys(ctx context.Context, read reader) (image.Locks, error) {
	table := d.target.Table
	locks := d.step.Session.Source.EmptyLocks
	rows, err := d.storedNames(ctx, read)
	if err != nil {
		return locks, err
	}
	for i, row := range rows {
		if row != nil {
			err = cmp.Or(err, addNameLock(&locks, table, d.names[i], row))
		}
	}
	if err != nil {
		return locks, err
	}
	existing, err := d.existingRows(ctx, read, rows)
	if err != nil {
		return locks.Without(&d.step.Journal.Locks), err
	}
	if len(table.PrimaryKey) > 0 {
		err = locks.Add(table, existing)
	}
	return locks.Without(&d.step.Journal.Locks), err
}

// addNameLock adds the lock of one primary key or unique value to locks. row holds its stored values.
func addNameLock(locks *image.Locks, table *schema.Table, name plan.Conflict, row image.Row) error {
	if name.Primary {
		return locks.Add(table, image.Image{Rows: []image.Row{row}})
	}
	return locks.AddValue(table, name.Columns, row)
}

// existingRows returns the primary keys of the existing rows that the statement names by a unique value. The lock of a
// unique value covers only its existence, so a dependency on the row's content needs the primary key's lock as well.
func (d *dependency) existingRows(ctx context.Context, read reader, stored []image.Row) (image.Image, error) {
	searches := slices.DeleteFunc(d.searchableNames(stored), func(name plan.Conflict) bool { return name.Primary })
	if d.aspect == existence || len(searches) == 0 || len(d.existingKeys.Rows) >= d.countNamedRows() {
		return d.existingKeys, nil
	}
	found, err := d.findListed(ctx, read, stored)
	if errors.Is(err, errCannotList) {
		found, _, err = d.search(ctx, read, searches)
	}
	found.Rows = append(found.Rows, d.existingKeys.Rows...)
	return found, err
}

// searchableNames returns d.names with their stored values, converted to arguments that every driver accepts. It omits
// names that no row can have. stored is the result of storedNames.
func (d *dependency) searchableNames(stored []image.Row) (names []plan.Conflict) {
	for i, name := range d.names {
		name.Values = nil
		for _, f := range stored[i] {
			c, _ := d.target.Table.Column(f.Name)
			name.Values = append(name.Values, image.Arg(d.step.Session.Dialect.ID(), c, f.Value))
		}
		if name.Values != nil {
			names = append(names, name)
		}
	}
	return names
}

// search looks up the rows with the given names. It returns their primary keys, and the set of plan.Conflict.Row
// numbers for which a row exists.
func (d *dependency) search(ctx context.Context, read reader, names []plan.Conflict) (found image.Image, existsByRow map[int]bool, err error) {
	s := d.step
	table := d.target.Table
	columns := rowread.KeyColumns(table)
	list := "1"
	if len(columns) > 0 {
		list = s.Session.Dialect.SelectList("", columns)
	}
	existsByRow = map[int]bool{}
	for chunk := range slices.Chunk(names, strategy.SearchesPerQuery) {
		values, err := read.query(ctx, strategy.SearchQuery(s.Session.Dialect, table, chunk, list, read.lockingClause(ctx)))
		if err != nil {
			return found, nil, err
		}
		rows, err := s.Reader.Decode(table, columns, values, 1 /* offset */)
		if err != nil {
			return found, nil, err
		}
		found.Rows = append(found.Rows, rows.Rows...)
		for _, row := range values {
			n, _ := dialect.Int(row[0]) // the first column is the index of the name that has found this row
			existsByRow[chunk[n].Row] = true
		}
	}
	return found, existsByRow, nil
}

// impossibleValue marks a field whose given value the column cannot hold.
type impossibleValue struct{}

// storedNames returns the values of each name in the form that images store, because lock keys are built from that
// form. An element is nil if no row can have the name. The database is asked only about values whose stored form is
// uncertain.
func (d *dependency) storedNames(ctx context.Context, read reader) ([]image.Row, error) {
	rows := make([]image.Row, len(d.names))
	var uncertain []*image.Field
	for i, name := range d.names {
		rows[i] = make(image.Row, len(name.Columns))
		for j, u := range name.Columns {
			c, _ := d.target.Table.Column(u.Name + u.Folds) // Only one is set. Folds is the column of an index on lower(column) or upper(column).
			value, certain, err := plan.StoredKey(d.step.Session.Dialect, c, name.Values[j])
			if !certain {
				value = name.Values[j]
				uncertain = append(uncertain, &rows[i][j])
			} else if err != nil {
				value = impossibleValue{}
			}
			rows[i][j] = image.Field{Name: c.Name, Type: c.JDBCType, Key: name.Primary, Value: value}
		}
	}
	for chunk := range slices.Chunk(uncertain, strategy.ExpressionsPerQuery) {
		if err := d.convertOnServer(ctx, read, chunk); err != nil {
			return nil, err
		}
	}
	for i, row := range rows {
		if slices.ContainsFunc(row, func(f image.Field) bool { return f.Value == impossibleValue{} }) {
			rows[i] = nil
		}
	}
	return rows, nil
}

// convertOnServer asks the database how it would store the values of fields, and replaces each value with the result. A value
// that its column cannot hold becomes impossibleValue.
func (d *dependency) convertOnServer(ctx context.Context, read reader, fields []*image.Field) error {
	syntax := d.step.Session.Dialect
	table := d.target.Table
	columns := make([]schema.Column, len(fields))
	list := make([]string, len(fields))
	var args []any
	for i, f := range fields {
		columns[i], _ = table.Column(f.Name)
		expression := syntax.ConvertKey(columns[i], f.Value, len(args)+1)
		list[i] = expression.SQL
		args = append(args, expression.Args...)
	}

	values, err := read.queryWithoutAbort(ctx, dialect.Statement{SQL: "SELECT " + strings.Join(list, ", "), Args: args})
	switch {
	case sqlerr.BadValue(err) && !sqlerr.BadValue(d.failure):
		// Some key is invalid. If the statement itself failed on a bad value, it depends on no row. Otherwise the valid
		// keys must still be checked.
		return d.convertByBisection(ctx, read, fields)
	case errors.Is(err, errRowsUnreadable):
		return err
	case err != nil: // The driver may be unable to encode an argument for this query. That must not fail the statement.
		return cmp.Or(ctx.Err(), unreadable(err))
	case len(values) == 0:
		return errRowsUnreadable
	}
	for i, f := range fields {
		row, err := syntax.FromRow(table, columns[i:i+1], values[0][i:i+1])
		if err != nil || row[0].Value == nil || d.namesOtherRow(columns[i], f.Value, row[0].Value) {
			f.Value = impossibleValue{}
		} else {
			f.Value = row[0].Value
		}
	}
	return nil
}

// convertByBisection bisects fields of which the database has rejected at least one, so that the valid keys are still checked.
func (d *dependency) convertByBisection(ctx context.Context, read reader, fields []*image.Field) error {
	if len(fields) == 1 {
		fields[0].Value = impossibleValue{}
		return nil
	}
	half := len(fields) / 2
	if err := d.convertOnServer(ctx, read, fields[:half]); err != nil {
		return err
	}
	return d.convertOnServer(ctx, read, fields[half:])
}
