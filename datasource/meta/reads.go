package meta

import (
	"context"
	"slices"
	"strings"
	"sync"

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

// Reads describes the tables that a stored function may read, either directly or by calling other functions.
type Reads struct {
	// Relations lists the names in its queries that may be tables or views.
	Relations []sqlparse.Call
	// Anything is set if its body is hidden, or runs SQL that AT cannot see.
	Anything bool
	// Selects is set if it may run a SELECT statement or a cursor, rather than only subqueries.
	Selects bool
}

// Any reports whether the function may read a table.
func (r Reads) Any() bool { return r.Anything || len(r.Relations) > 0 }

// FunctionReads finds the tables that a call may read.
func FunctionReads(ctx context.Context, conn Queryer, d schema.Dialect, call sqlparse.Call) (reads Reads, _ error) {
	query := catalogues[d].bodiesQuery
	if query == "" {
		return reads, nil
	}
	readImplicit := sync.OnceValues(func() (ImplicitCalls, error) { return ReadImplicitCalls(ctx, conn, d) })
	calls := []sqlparse.Call{call} // grows as the loop finds further calls
	for i := 0; i < len(calls); i++ {
		rows, err := conn.Query(ctx, query, calls[i].Schema, calls[i].Name)
		if err != nil {
			return reads, err
		}
		for _, row := range rows {
			r := catalogueRow{values: row}
			body := r.text(0)
			if r.err != nil {
				return reads, r.err
			}
			relations, known := sqlparse.QueriedRelations(d, body)
			implicit, err := readImplicit()
			if err != nil {
				return reads, err
			}
			_, inner := sqlparse.Body(d, body)
			inner = append(inner, implicit.In(sqlparse.Skeleton(d, 0, body))...)
			if catalogues[d].resolvesInOwnSchema {
				qualify(relations, calls[i].Schema)
			}
			reads.Relations = append(reads.Relations, relations...)
			reads.Anything = reads.Anything || !known
			mentions := func(word string) bool { return sqlparse.Mentions(d, 0, body, word) }
			reads.Selects = reads.Selects || mentions("INTO") || mentions("FOR") // A cursor and MariaDB's loop both have FOR.
			// Queue the calls in the body, except those that are already in the list.
			calls = append(calls, slices.DeleteFunc(inner, func(c sqlparse.Call) bool { return slices.Contains(calls, c) })...)
		}
	}
	return reads, nil
}

// Readers returns the called functions that may read tables.
func Readers(ctx context.Context, conn Queryer, d schema.Dialect, calls []sqlparse.Call) (readers []sqlparse.Call, _ error) {
	for _, call := range calls {
		if call.Relation {
			continue
		}
		reads, err := FunctionReads(ctx, conn, d, call)
		if err != nil {
			return nil, err
		}
		if reads.Any() {
			readers = append(readers, call)
		}
	}
	return readers, nil
}

// Access says whether a session may use the schema of a relation.
type Access uint8

const (
	Usable Access = iota
	// HiddenTable is a table in a schema that the session may not use. It shares its rows with no other relation.
	HiddenTable
	// HiddenOther is any other relation in such a schema, for example a view or a partition.
	HiddenOther
)

// PostgresAccess returns the Access to a relation. Unlike a lookup, it does not fail for lack of a privilege.
func PostgresAccess(ctx context.Context, conn Queryer, schemaName, relation string) (Access, error) {
	rows, err := conn.Query(ctx, `SELECT COALESCE(NOT c.relispartition AND (c.relkind = 'p' OR c.relkind = 'r' AND NOT c.relhassubclass), false)::text
		FROM pg_catalog.pg_namespace AS n LEFT JOIN pg_catalog.pg_class AS c ON c.relnamespace = n.oid AND c.relname = $2::text::name
		WHERE n.nspname = $1::text::name AND NOT has_schema_privilege(n.oid, 'USAGE')`, schemaName, relation)
	switch {
	case err != nil || len(rows) == 0:
		return Usable, err
	case firstRow(rows).text(0) == "true":
		return HiddenTable, nil
	}
	return HiddenOther, nil
}
