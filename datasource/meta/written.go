package meta

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// These queries return the bodies of the functions and procedures with a given name. A body is "" if AT cannot read it.
const (
	mysqlRoutineBodies = `SELECT COALESCE(routine_definition, '') FROM information_schema.routines
		WHERE routine_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND routine_name = ?`
	postgresRoutineBodies = `SELECT CASE WHEN l.lanname IN ('sql', 'plpgsql') THEN ` + postgresBody + ` ELSE '' END
		FROM pg_catalog.pg_proc AS p JOIN pg_catalog.pg_language AS l ON l.oid = p.prolang
		WHERE p.oid >= 16384 AND p.provolatile = 'v' AND l.lanname NOT IN ('internal', 'c') AND p.proname = $2
		AND p.pronamespace IN (SELECT oid FROM pg_catalog.pg_namespace WHERE $1::text IN ('', nspname::text))`
)

// WrittenTables returns the names, without schemas, of the tables that a text writes by itself or through the routines that
// it calls. known is false if the text may write any table. It follows neither triggers nor foreign keys.
func WrittenTables(ctx context.Context, conn Queryer, d schema.Dialect, text string) (tables []string, known bool, _ error) {
	tables, calls, known := sqlparse.TablesWrittenBy(d, text)
	query := catalogues[d].routineBodiesQuery
	for i := 0; i < len(calls) && known && query != ""; i++ { // calls grows as the loop finds further calls
		if slices.Contains(calls[:i], calls[i]) {
			continue
		}
		rows, err := conn.Query(ctx, query, calls[i].Schema, calls[i].Name)
		if err != nil {
			return nil, false, err
		}
		for _, row := range rows {
			body := (&catalogueRow{values: row}).text(0)
			moreTables, moreCalls, complete := sqlparse.TablesWrittenBy(d, body)
			if catalogues[d].resolvesInOwnSchema {
				qualify(moreCalls, calls[i].Schema)
			}
			tables = append(tables, moreTables...)
			calls = append(calls, moreCalls...)
			known = known && complete && body != ""
		}
	}
	return tables, known, nil
}
