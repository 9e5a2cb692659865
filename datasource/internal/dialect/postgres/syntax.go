package postgres

import (
	"hash/crc32"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func (*Dialect) Parse(query string, _ sqlparse.Mode) (*sqlparse.Statement, error) {
	return sqlparse.Parse(schema.PostgreSQL, query)
}

func (*Dialect) LastStatementFunction(name string, afterUndoRecord bool) string {
	if name == "lastval" && afterUndoRecord {
		return "RETURNING, or currval"
	}
	return ""
}

func (*Dialect) CheckSchema(_, _ string) error { return nil }
func (*Dialect) Begin() string                 { return "BEGIN ISOLATION LEVEL READ COMMITTED" }
func (*Dialect) NoLimit() string               { return "" }

func (d *Dialect) ForUpdate(lock dialect.Lock, of string) string {
	if of != "" {
		of = " OF " + d.Quote(of)
	}
	if lock == dialect.LockValues {
		return " FOR NO KEY UPDATE" + of
	}
	return " FOR UPDATE" + of
}

// UnionAll uses subqueries, because no rows can be locked directly below a UNION.
func (*Dialect) UnionAll(queries []string) string {
	return "SELECT * FROM (" + strings.Join(queries, ") AS part UNION ALL SELECT * FROM (") + ") AS part"
}

// AnyOf takes no locks. Pgpool-II sends it to the primary because the function is volatile.
func (d *Dialect) AnyOf(queries []string) string {
	return d.UnionAll(queries) + " UNION ALL SELECT -1 WHERE pg_catalog.pg_is_in_recovery()"
}

func (*Dialect) WhereRefers(parent *schema.Table, key schema.Reference, values [][]any, first int) (string, []any) {
	return image.WhereKeys(schema.PostgreSQL, dialect.Referrer(parent, key), values, first)
}

// SelectList varies with the types of the columns. A driver would otherwise use a statement that it prepared before a
// migration, which the server refuses.
func (d *Dialect) SelectList(qualifier string, columns []schema.Column) string {
	types := make([]byte, 0, 16*len(columns))
	for _, c := range columns {
		types = append(types, c.Cast...)
	}
	return "/* " + strconv.FormatUint(uint64(crc32.ChecksumIEEE(types)), 36) + " */ " + d.Codec.SelectList(qualifier, columns)
}
