package mysql

import (
	"fmt"
	"regexp"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// Before an INSERT … ON DUPLICATE KEY UPDATE, AT saves the existing rows that the
// statement will update. Searching for them under lock would take gap locks for
// missing rows, which cause deadlocks. So AT saves only the rows that it expects,
// and adds a guard to the UPDATE clause. The guard is an assignment that changes
// nothing, but fails the statement if it would update any other row.

// typesUnchangedByIF matches the types whose values pass through IF() unchanged.
var typesUnchangedByIF = regexp.MustCompile(`^((tiny|small|medium|big)?int|decimal|(var)?(char|binary)|uuid|date)\b`)

// guardColumn returns a key column that can be assigned to itself, or "".
func guardColumn(table *schema.Table) string {
	for _, name := range table.PrimaryKey {
		if c, _ := table.Column(name); !c.Generated && typesUnchangedByIF.MatchString(c.DatabaseType) {
			return name
		}
	}
	return ""
}

func (*Dialect) CanGuard(table *schema.Table) bool { return guardColumn(table) != "" }

func (*Dialect) ForShare() string { return " LOCK IN SHARE MODE" }

// FailUnless returns the guard that accepts only the rows with the given primary
// keys. For the key 5, it is:
//
//	id = IF(18446744073709551615 + IF(id = 5, 0, 1) > 0, id, id)
//
// For any other row, this adds 1 to the largest unsigned integer. The overflow is an
// error in every sql_mode.
func (d *Dialect) FailUnless(qualifier string, table *schema.Table, keys [][]any) dialect.Statement {
	column := d.Quote(qualifier) + "." + d.Quote(guardColumn(table))
	// Without keys, no row is expected. The condition is then always false, but must not be a constant. The server
	// would evaluate a constant, and fail, even if no row conflicts.
	isExpectedRow := "LENGTH(" + column + ") < 0"
	var args []any
	if len(keys) > 0 {
		isExpectedRow, args = d.WhereKeys(qualifier, table, keys)
	}
	return dialect.Statement{SQL: fmt.Sprintf("%s = IF(18446744073709551615 + IF(%s, 0, 1) > 0, %[1]s, %[1]s)", column, isExpectedRow), Args: args}
}
