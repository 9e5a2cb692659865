package postgres

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// IsTemporary reports whether a name refers to a temporary table of the session.
func (d *Dialect) IsTemporary(ctx context.Context, s dialect.Session, schemaName, table string) (bool, error) {
	rows, err := s.Query(ctx, "SELECT 1 FROM pg_catalog.pg_class WHERE oid = to_regclass($1)::oid AND relpersistence = 't'",
		d.QuoteTable(schemaName, table))
	return len(rows) > 0, err
}

// Function inspects the functions or the view that call may refer to, because AT cannot undo the changes that they make.
func (d *Dialect) Function(ctx context.Context, q meta.Queryer, _ dialect.Scratch, call sqlparse.Call) (dialect.Function, error) {
	f, err := d.Tables().Inspect(ctx, q, call, nil)
	return dialect.Function{Function: f}, err
}

var _ dialect.ReadOnlyRunner = (*Dialect)(nil)

// ReadOnly returns the statement that forbids writes until the latest savepoint ends.
func (*Dialect) ReadOnly() string { return "SET LOCAL transaction_read_only = on" }
