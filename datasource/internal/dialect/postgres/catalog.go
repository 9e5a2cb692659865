package postgres

import (
	"context"
	"regexp"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// IsTemporary reports whether a name refers to a temporary table of the session.
func (d *Dialect) IsTemporary(ctx context.Context, s dialect.Session, schemaName, table string) (bool, error) {
	rows, err := s.Query(ctx, "SELECT 1 FROM pg_catalog.pg_class WHERE oid = to_regclass($1)::oid AND relpersistence = 't'",
		d.QuoteTable(schemaName, table))
	return len(rows) > 0, err
}

// setStatement matches SET and RESET in a function's body.
var setStatement = regexp.MustCompile(`(?i)\b(RE)?SET\s`)

// Function inspects the stored functions that call may refer to, because AT cannot
// undo changes that a function makes. A property is set if any overload has it. If a
// body could write only through dynamic SQL (EXECUTE), the function is Dynamic
// instead of Writes. Such a function may also change session settings (Sets).
func (*Dialect) Function(ctx context.Context, q meta.Queryer, _ dialect.Scratch, call sqlparse.Call) (dialect.Function, error) {
	f := dialect.Function{Remedy: "if it only reads, declare it STABLE", Sets: call.Name == "set_config"}
	overloads, err := meta.Functions(ctx, q, schema.PostgreSQL, call.Schema, call.Name)
	for _, overload := range overloads {
		writes, calls := sqlparse.Body(schema.PostgreSQL, overload.Body)
		body := sqlparse.ProceduralOf(overload.Body)
		f.Writes = f.Writes || overload.Writes || (writes && !body.OnlyExecutes)
		f.Dynamic = f.Dynamic || (writes && body.OnlyExecutes)
		f.Catches = f.Catches || body.Catches
		f.Calls = append(f.Calls, calls...)
		f.Sets = f.Sets || f.Dynamic || setStatement.MatchString(overload.Body)
	}
	return f, err
}

var _ dialect.ReadOnlyRunner = (*Dialect)(nil)

// ReadOnly returns the statement that forbids writes until the latest savepoint ends.
func (*Dialect) ReadOnly() string { return "SET LOCAL transaction_read_only = on" }
