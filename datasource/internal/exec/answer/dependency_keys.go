package answer

import (
	"cmp"
	"context"
	"database/sql/driver"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// lockKeys returns the global locks that a transaction holds which has changed the rows. It leaves out those of the local
// transaction's own changes, which its registration checks.
func (d *dependency) lockKeys(ctx context.Context, read reader) (image.Locks, error) {
	table := d.target.Table
	locks := d.step.Session.Source.EmptyLocks
	rows, err := d.storedNames(ctx, read)
	if err != nil {
		return locks, err
	}
	for i, row := range rows {
		if row != nil {
			err = cmp.Or(err, addName(&locks, table, d.names[i], row))
		}
	}
	if err != nil {
		return locks, err
	}
	existing, err := d.existingRows(ctx, read, rows)
	if err == nil && len(table.PrimaryKey) > 0 {
		err = locks.Add(table, existing)
	}
	return locks.Without(&d.step.Journal.Locks), err
}

func addName(locks *image.Locks, table *schema.Table, name plan.Conflict, row image.Row) error {
	if name.Primary {
		return locks.Add(table, image.Image{Rows: []image.Row{row}})
	}
	return locks.AddValue(table, name.Columns, row)
}

// existingRows returns the primary keys behind unique values. The lock of a value covers only its existence.
func (d *dependency) existingRows(ctx context.Context, read reader, stored []image.Row) (image.Image, error) {
	searches := slices.DeleteFunc(d.searches(stored), func(name plan.Conflict) bool { return name.Primary })
	if d.on == existence || len(searches) == 0 || len(d.met.Rows) >= d.namedRows() {
		return d.met, nil
	}
	found, _, err := d.search(ctx, read, searches)
	found.Rows = append(found.Rows, d.met.Rows...)
	return found, err
}

// searches returns the names that a row can have, with arguments that every driver takes.
func (d *dependency) searches(stored []image.Row) (all []plan.Conflict) {
	for i, name := range d.names {
		name.Values = nil
		for _, f := range stored[i] {
			c, _ := d.target.Table.Column(f.Name)
			name.Values = append(name.Values, image.Arg(d.step.Session.Dialect.ID(), c, f.Value))
		}
		if name.Values != nil {
			all = append(all, name)
		}
	}
	return all
}

// search returns the keys of the rows that have some of the names, and the numbers of the named rows that exist.
func (d *dependency) search(ctx context.Context, read reader, names []plan.Conflict) (found image.Image, exist map[int]bool, err error) {
	s := d.step
	table := d.target.Table
	columns := rowread.KeyColumns(table)
	list := "1"
	if len(columns) > 0 {
		list = s.Session.Dialect.SelectList("", columns)
	}
	exist = map[int]bool{}
	for chunk := range slices.Chunk(names, strategy.SearchesPerQuery) {
		values, err := read.query(ctx, strategy.SearchQuery(s.Session.Dialect, table, chunk, list, read.lock(ctx)))
		if err != nil {
			return found, nil, err
		}
		rows, err := s.Reader.Decode(table, columns, values, 1)
		if err != nil {
			return found, nil, err
		}
		found.Rows = append(found.Rows, rows.Rows...)
		for _, row := range values {
			n, _ := dialect.Int(row[0])
			exist[chunk[n].Row] = true
		}
	}
	return found, exist, nil
}

// storedNames returns the values of each name as images have them, or nil if no row can have them.
func (d *dependency) storedNames(ctx context.Context, read reader) ([]image.Row, error) {
	s := d.step
	rows := make([]image.Row, len(d.names))
	var doubtful []*image.Field
	for i, name := range d.names {
		rows[i] = make(image.Row, len(name.Columns))
		for j, u := range name.Columns {
			c, _ := d.target.Table.Column(u.Name + u.Folds)
			rows[i][j] = image.Field{Name: c.Name, Type: c.JDBCType, Key: name.Primary, Value: dialect.Plain(name.Values[j])}
			if needsConversion(s, c, rows[i][j].Value) {
				doubtful = append(doubtful, &rows[i][j])
			}
		}
	}
	for chunk := range slices.Chunk(doubtful, strategy.ExpressionsPerQuery) {
		if err := d.convert(ctx, read, chunk); err != nil {
			return nil, err
		}
	}
	for i, row := range rows {
		for j, f := range row {
			c, _ := d.target.Table.Column(f.Name)
			var err error
			row[j].Value, err = plan.Stored(s.Session.Dialect, c, f.Value)
			if err != nil {
				rows[i] = nil
			}
		}
	}
	return rows, nil
}

// needsConversion reports whether the driver and the server decide what a column makes of a value.
func needsConversion(s *strategy.Step, c schema.Column, value any) bool {
	if _, isTime := value.(time.Time); isTime || value == nil {
		return isTime
	}
	plain := []string{"int2", "int4", "int8", "numeric", "bool", "text", "varchar", "citext", "uuid"}
	return s.Session.Caps.ReturnsImages && !(driver.IsValue(value) && slices.Contains(plain, c.DatabaseType))
}

// convert replaces the values of fields by what the server makes of them.
func (d *dependency) convert(ctx context.Context, read reader, fields []*image.Field) error {
	id := d.step.Session.Dialect.ID()
	var query dialect.Statement
	list := make([]string, len(fields))
	for i, f := range fields {
		c, _ := d.target.Table.Column(f.Name)
		list[i] = strings.Replace(image.SelectArgument(id, c), id.Placeholder(1), id.Placeholder(i+1), 1)
		query.Args = append(query.Args, f.Value)
	}
	query.SQL = "SELECT " + strings.Join(list, ", ")
	values, err := read.try(ctx, query)
	if err == nil && len(values) == 0 {
		err = errNoReader
	}
	for i := 0; i < len(fields) && err == nil; i++ {
		fields[i].Value = values[0][i]
	}
	return err
}
