package mysql

import (
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func (d *Dialect) Parse(query string, mode sqlparse.Mode) (*sqlparse.Statement, error) {
	return d.parser.Parse(query, mode)
}

// CheckSchema refuses a table outside of the data source's database. Its rows would need a branch of the other database's
// resource, whose id and rollbacks only a data source of that database can provide; see datasource/at/DESIGN.md.
func (d *Dialect) CheckSchema(schemaName, table string) error {
	if schemaName == "" || d.isOwnDatabase(schemaName) {
		return nil
	}
	return sqlparse.Refuse(fmt.Sprintf("the table %s.%s is not in the connection's database %s, and only a data source of %[1]s "+
		"knows the resource id under which its rows are locked, and receives their rollback after a restart", schemaName, table, d.database),
		"use a data source of that database in the same global transaction")
}

// LastStatementFunction returns an alternative to suggest for an SQL function that
// reports on the previous statement, or "" if the function may be used. ROW_COUNT
// never may: after each change AT sends a query of its own, to read the changed
// rows.
func (*Dialect) LastStatementFunction(name string, _ bool) string {
	if name == "row_count" {
		return "RowsAffected of its result"
	}
	return ""
}

func (*Dialect) Begin() string                         { return "START TRANSACTION" }
func (*Dialect) ForUpdate(dialect.Lock, string) string { return " FOR UPDATE" }

func (*Dialect) BeginSnapshot() []string {
	return []string{"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "START TRANSACTION WITH CONSISTENT SNAPSHOT"}
}

// NoLimit returns a LIMIT clause that overrides sql_select_limit.
func (*Dialect) NoLimit() string { return " LIMIT 9223372036854775807" }

func (d *Dialect) UnionAll(queries []string) string {
	if len(queries) == 1 { // For a single query, MySQL 8.0 would replace its LIMIT with the outer LIMIT, and lock no rows.
		return queries[0]
	}
	return "(" + strings.Join(queries, ") UNION ALL (") + ")" + d.NoLimit()
}

// AnyOf combines queries into one that sees the latest committed rows. It adds FOR
// UPDATE to each query, because a plain read would see the transaction's snapshot.
func (d *Dialect) AnyOf(queries []string) string {
	locking := make([]string, len(queries))
	for i, query := range queries {
		locking[i] = query + " FOR UPDATE"
	}
	return d.UnionAll(locking)
}

// WhereRefers returns a condition that matches the rows whose foreign key has one of
// the values, and its arguments.
func (*Dialect) WhereRefers(parent *schema.Table, key schema.Reference, values [][]any, first int) (string, []any) {
	return image.WhereKeys(schema.MySQL, dialect.Referrer(parent, key), values, first)
}
