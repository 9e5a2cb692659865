// Package migration recognizes schema migrations by their SQL, so that strict mode does not stop them halfway.
package migration

import (
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

var (
	ddlVerbs  = []string{"CREATE", "ALTER", "DROP", "RENAME"}
	temporary = regexp.MustCompile(`(?i)^\w+\s+(OR\s+REPLACE\s+)?(GLOBAL\s+|LOCAL\s+)?TEMP(ORARY)?\s`)
	// repeatable matches DDL that can run again. A request handler may send it before each write.
	repeatable = regexp.MustCompile(`(?i)^[^(]*\b(IF\s+(NOT\s+)?EXISTS|OR\s+REPLACE)\b`)
	// versionTable matches the usual names of the table that lists the applied migrations.
	versionTable = regexp.MustCompile(`(?i)(^|\.|schema_|db_)versions?$|migration|schema_(history|revisions)$`)
)

// DDL is a set of kinds of schema statements, such as the kinds that a local transaction has run.
type DDL uint8

const (
	// Temporary DDL concerns temporary tables.
	Temporary DDL = 1 << iota
	// Lasting DDL changes the schema.
	Lasting
	// OneTime DDL is lasting, and would fail if it ran again. It makes its local transaction a migration.
	OneTime
)

// Has reports whether the set includes kind.
func (d DDL) Has(kind DDL) bool { return d&kind != 0 }

// Classify returns the kinds of DDL in a text. earlier holds the kinds that its local transaction has run before.
func Classify(dialect schema.Dialect, text string, earlier DDL) (found DDL) {
	isDDL := func(statement string) bool { return slices.Contains(ddlVerbs, sqlparse.Verb(dialect, statement)) }
	mayBeScript := strings.Contains(strings.TrimRight(text, "; \t\r\n"), ";")
	if !isDDL(text) && !mayBeScript {
		return 0
	}
	statements, err := sqlparse.Split(dialect, 0, text)
	if err != nil {
		statements = []string{text}
	}
	for _, statement := range statements {
		switch {
		case !isDDL(statement):
		case temporary.MatchString(statement):
			found |= Temporary
		case repeatable.MatchString(statement), (earlier | found).Has(Temporary): // It may index or drop the temporary table.
			found |= Lasting
		default:
			found |= Lasting | OneTime
		}
	}
	return found
}

// RecordsVersion reports whether all tables are named like a list of applied migrations, such as schema_migrations.
func RecordsVersion(tables []string) bool {
	return !slices.ContainsFunc(tables, func(table string) bool { return !versionTable.MatchString(table) })
}
