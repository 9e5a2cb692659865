package answer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// A statement's result may depend on rows that it identifies by unique values but
// does not change. Each such value is called a "name". To ask the coordinator about
// these rows, AT needs their primary keys.
//
// A statement may name thousands of rows, as in "WHERE code IN (…)". One SELECT for
// each row would cost far more than the statement itself, so this file finds their
// primary keys with a few queries.

// valuesPerList bounds the values in one query, far below the servers' limit of 65,535 arguments.
const valuesPerList = 5000

// errCannotList means that the names cannot be looked up as a list, so the rows must be searched for one by one.
var errCannotList = errors.New("the names do not form a list")

// findListed returns the primary keys of the rows that have the names in d. stored
// holds each name's values as the database stores them, or nil if no row can have
// the name. It returns errCannotList if the names are too few to need a list, or do
// not suit one.
func (d *dependency) findListed(ctx context.Context, read reader, stored []image.Row) (image.Image, error) {
	table := d.target.Table
	session := d.step.Session
	index, values := d.asList(stored)
	columns := rowread.KeyColumns(table)
	if len(values) <= strategy.SearchesPerQuery || len(columns) == 0 {
		return image.Image{}, errCannotList
	}
	runQuery := read.query
	if read.lockingClause(ctx) != "" {
		// The optimizer may scan the table for a long list, and a locking read would
		// then lock all of it. Read without locks on a side connection instead,
		// which is one of AT's own. That connection may have another time zone.
		if slices.ContainsFunc(d.names, func(name plan.Conflict) bool { return name.DependsOnTimeZone(table) }) {
			return image.Image{}, errCannotList
		}
		runQuery = read.queryOnSideConnection
	}
	perQuery := valuesPerList / len(index.PrimaryKey)
	if session.Caps.Embedded {
		perQuery = session.Caps.MaxKeys
	}
	var found image.Image
	for chunk := range slices.Chunk(values, perQuery) {
		where, args := image.WhereListed(session.Dialect.ID(), index, chunk)
		text := fmt.Sprintf("SELECT %s FROM %s WHERE %s%s",
			session.Dialect.SelectList("", columns), table.Quoted(session.Dialect.ID()), where, session.Dialect.NoLimit())
		resultRows, err := runQuery(ctx, dialect.Statement{SQL: text, Args: args})
		if errors.Is(err, errRowsUnreadable) {
			return found, errCannotList
		}
		if err != nil {
			return found, err
		}
		rows, err := d.step.Reader.Decode(table, columns, resultRows, 0 /* offset */)
		if err != nil {
			return found, err
		}
		found.Rows = append(found.Rows, rows.Rows...)
	}
	return found, nil
}

// asList converts the names to arguments for image.WhereListed. It returns their values, and a copy of the table whose
// primary key is the names' unique index. It returns no values unless all names belong to the same index, and that
// index is on plain, whole columns. At least one name must be a unique value other
// than the primary key.
func (d *dependency) asList(stored []image.Row) (index *schema.Table, values [][]any) {
	first := slices.IndexFunc(d.names, func(name plan.Conflict) bool { return !name.Primary })
	columns := d.names[first].Columns
	index = &schema.Table{Name: d.target.Table.Name, Schema: d.target.Table.Schema, Columns: d.target.Table.Columns}
	for _, c := range columns {
		if c.Folds != "" || c.Prefix > 0 || c.Collation != "" {
			return nil, nil
		}
		index.PrimaryKey = append(index.PrimaryKey, c.Name)
	}
	for i, name := range d.names {
		if name.Primary || stored[i] == nil {
			continue
		}
		if !slices.Equal(name.Columns, columns) {
			return nil, nil
		}
		value := make([]any, len(columns))
		for j, field := range stored[i] {
			if field.Value == nil {
				return nil, nil
			}
			value[j] = field.KeyValue()
		}
		values = append(values, value)
	}
	return index, values
}
