package meta

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// IsSystem reports whether a name refers to a table or view of the server's system catalogue.
func IsSystem(ctx context.Context, conn Queryer, d schema.Dialect, schemaName, table string) (bool, error) {
	return catalogues[d].isSystem(ctx, conn, schemaName, table)
}

func isMySQLSystemTable(_ context.Context, _ Queryer, schemaName, _ string) (bool, error) {
	return slices.Contains([]string{"information_schema", "performance_schema", "mysql", "sys"}, strings.ToLower(schemaName)), nil
}

func isPostgresSystemTable(ctx context.Context, conn Queryer, schemaName, table string) (bool, error) {
	if schemaName != "" || !strings.HasPrefix(table, "pg_") {
		return schemaName == "pg_catalog" || schemaName == "information_schema", nil
	}
	// User tables may also have the prefix pg_, so look the name up.
	rows, err := conn.Query(ctx, "SELECT 1 FROM pg_catalog.pg_class WHERE relname = $1 AND relnamespace = 'pg_catalog'::regnamespace", table)
	return len(rows) > 0, err
}

func isSQLiteSystemTable(ctx context.Context, conn Queryer, _, table string) (bool, error) {
	table = strings.ToLower(table)
	if !strings.HasPrefix(table, "pragma_") {
		return strings.HasPrefix(table, "sqlite_"), nil
	}
	rows, err := conn.Query(ctx, "SELECT 1 FROM sqlite_master WHERE name = ? COLLATE NOCASE", table)
	return len(rows) == 0, err // The name is a system table unless the user has created a table with that name.
}

// These queries return the bodies of the stored functions with a given name. A hidden body is returned as "".
const (
	mysqlAllBodies = `SELECT COALESCE(routine_definition, '') FROM information_schema.routines WHERE routine_type = 'FUNCTION'
		AND routine_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND routine_name = ?`
	postgresAllBodies = `SELECT ` + postgresBody + postgresOwnFunctions + ` AND p.proname = $2
		AND p.pronamespace IN (SELECT oid FROM pg_catalog.pg_namespace WHERE $1::text IN ('', nspname::text))`

	// These variants omit functions that are declared not to read tables.
	mysqlBodies    = mysqlAllBodies + ` AND sql_data_access <> 'NO SQL'`
	postgresBodies = postgresAllBodies + ` AND p.provolatile <> 'i'`
)

// mayQuery matches a function body that may read tables. It also matches the empty text of a hidden body.
var mayQuery = regexp.MustCompile(`(?is)^$|\b(SELECT|PERFORM)\b.*\bFROM\b|\b(EXECUTE|CALL|TABLE)\b`)

// FunctionReads reports whether a stored function may read tables, either directly or by calling other functions.
func FunctionReads(ctx context.Context, conn Queryer, d schema.Dialect, call sqlparse.Call) (bool, error) {
	query := catalogues[d].bodiesQuery
	if query == "" {
		return false, nil
	}
	calls := []sqlparse.Call{call} // grows as the loop finds further calls
	for i := 0; i < len(calls); i++ {
		rows, err := conn.Query(ctx, query, calls[i].Schema, calls[i].Name)
		if err != nil {
			return false, err
		}
		for _, row := range rows {
			r := catalogueRow{values: row}
			if mayQuery.MatchString(r.text(0)) {
				return true, r.err
			}
			_, inner := sqlparse.Body(d, r.text(0))
			// Queue the calls in the body, except those that are already in the list.
			calls = append(calls, slices.DeleteFunc(inner, func(c sqlparse.Call) bool { return slices.Contains(calls, c) })...)
		}
	}
	return false, nil
}
