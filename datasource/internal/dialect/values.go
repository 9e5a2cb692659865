package dialect

import (
	"database/sql/driver"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// Values converts names and values between SQL, the driver and row images. An image
// is a copy of rows that AT saves for a rollback. The functions of the same names in
// package image have the details.
type Values interface {
	// ID selects the database's grammar, catalogue reader and codecs in packages sqlparse, meta, image and undo.
	ID() schema.Dialect
	Quote(identifier string) string
	QuoteTable(schemaName, table string) string
	// SelectList returns the SQL that reads the columns exactly, and FromRow
	// converts one row of its result.
	SelectList(qualifier string, columns []schema.Column) string
	FromRow(table *schema.Table, columns []schema.Column, values []any) (image.Row, error)
	// WhereKeys returns a condition that matches the rows with the given primary
	// keys, and its arguments.
	WhereKeys(qualifier string, table *schema.Table, keys [][]any) (string, []any)
	// Typed converts a value that the driver has returned for c to the form that
	// images hold. Stored does the same for a value that a program writes into c.
	Typed(c schema.Column, value any) (any, error)
	Stored(c schema.Column, value any) (any, error)
}

// Codec implements Values with one of the codecs of package image.
type Codec struct{ schema.Dialect }

func (c Codec) ID() schema.Dialect { return c.Dialect }

func (c Codec) SelectList(qualifier string, columns []schema.Column) string {
	return image.SelectList(c.Dialect, qualifier, columns)
}

func (c Codec) FromRow(table *schema.Table, columns []schema.Column, values []any) (image.Row, error) {
	return image.FromRow(c.Dialect, table, columns, values)
}

func (c Codec) WhereKeys(qualifier string, table *schema.Table, keys [][]any) (string, []any) {
	return image.WhereKeysOf(c.Dialect, qualifier, table, keys, 1 /* first */)
}

func (c Codec) Typed(column schema.Column, value any) (any, error) {
	return image.Typed(c.Dialect, column, value)
}

func (c Codec) Stored(column schema.Column, value any) (any, error) {
	return image.Stored(c.Dialect, column, value)
}

// Plain converts an argument to a basic driver type if it can, and otherwise returns it unchanged. It is needed because
// some drivers leave pointers and Valuers unconverted.
func Plain(arg any) any {
	if plain, err := driver.DefaultParameterConverter.ConvertValue(arg); err == nil {
		return plain
	}
	return arg
}

// Referrer builds a stand-in for the table that has the foreign key, with the foreign key's columns as its primary key.
// This lets image.WhereKeys build a condition on those columns.
func Referrer(parent *schema.Table, key schema.Reference) *schema.Table {
	t := &schema.Table{Name: key.Table, Schema: key.Schema, PrimaryKey: key.Columns}
	for i, to := range key.To {
		c, _ := parent.Column(to)
		c.Name = key.Columns[i]
		t.Columns = append(t.Columns, c)
	}
	return t
}
