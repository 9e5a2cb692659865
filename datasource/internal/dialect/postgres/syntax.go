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

// LastStatementFunction returns an alternative to suggest for an SQL function that
// reports on the previous statement, or "" if the function may be used. If
// afterUndoRecord is true, that statement may be AT's INSERT into undo_log, and
// lastval would return its ID.
func (*Dialect) LastStatementFunction(name string, afterUndoRecord bool) string {
	if name == "lastval" && afterUndoRecord {
		return "RETURNING, or currval"
	}
	return ""
}

func (*Dialect) CheckSchema(_, _ string) error { return nil }
func (*Dialect) Begin() string                 { return "BEGIN ISOLATION LEVEL READ COMMITTED" }
func (*Dialect) NoLimit() string               { return "" }

func (*Dialect) BeginSnapshot() []string {
	return []string{"BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT"}
}

func (d *Dialect) ForUpdate(lock dialect.Lock, of string) string {
	if of != "" {
		of = " OF " + d.Quote(of)
	}
	if lock == dialect.LockValues {
		return " FOR NO KEY UPDATE" + of
	}
	return " FOR UPDATE" + of
}

// UnionAll wraps each query in a subquery, because PostgreSQL does not allow a locking clause directly in an operand of
// UNION.
func (*Dialect) UnionAll(queries []string) string {
	return "SELECT * FROM (" + strings.Join(queries, ") AS part UNION ALL SELECT * FROM (") + ") AS part"
}

// AnyOf combines queries that each select a number, without taking locks. The result
// contains -1 if the query has run on a replica. Pgpool-II sends the query to the
// primary, because pg_is_in_recovery is a volatile function.
func (d *Dialect) AnyOf(queries []string) string {
	return d.UnionAll(queries) + " UNION ALL SELECT -1 WHERE pg_catalog.pg_is_in_recovery()"
}

// WhereRefers returns a condition that matches the rows whose foreign key has one of
// the values, and its arguments.
func (*Dialect) WhereRefers(parent *schema.Table, key schema.Reference, values [][]any, first int) (string, []any) {
	return image.WhereKeys(schema.PostgreSQL, dialect.Referrer(parent, key), values, first)
}

// SelectList prefixes the select list with a comment that holds a hash of the column types. After a migration changes a
// type, the SQL text therefore changes too. Otherwise a driver would reuse a statement that it prepared before the
// migration, and the server would reject it.
func (d *Dialect) SelectList(qualifier string, columns []schema.Column) string {
	types := make([]byte, 0, 16*len(columns))
	for _, c := range columns {
		types = append(types, c.Cast...)
	}
	return "/* " + strconv.FormatUint(uint64(crc32.ChecksumIEEE(types)), 36) + " */ " + d.Codec.SelectList(qualifier, columns)
}
