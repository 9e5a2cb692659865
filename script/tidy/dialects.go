package tidy

import (
	"go/ast"
	"regexp"
	"strings"
)

// mayNameDatabases matches the files under datasource/ that may refer to a specific database: the files written for one
// database, and the files that dispatch to them.
var mayNameDatabases = regexp.MustCompile(
	`mysql|postgres|sqlite|/(xa|pgx)/|/(dialects?|database|datasource)\.go$|/sqlparse/parse\.go$`)

// checkDialects reports uses of schema.MySQL, schema.PostgreSQL and schema.SQLite in the other files under datasource/.
// Database-specific behaviour belongs in dialect.Dialect, not in conditionals spread over AT mode.
func (t *checker) checkDialects(file sourceFile) {
	if !strings.HasPrefix(file.name, "datasource/") || mayNameDatabases.MatchString(file.name) {
		return
	}
	ast.Inspect(file.ast, func(n ast.Node) bool {
		e, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		namesDatabase := isSelector(e, "schema", "MySQL") || isSelector(e, "schema", "PostgreSQL") || isSelector(e, "schema", "SQLite")
		if namesDatabase {
			t.report(file.name, t.line(n.Pos()), "dialects", "it names a database: ask dialect.Dialect for the behaviour instead")
		}
		return true
	})
}
