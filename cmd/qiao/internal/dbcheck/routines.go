package dbcheck

import (
	"context"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// listOpaqueRoutines holds each dialect's query for the routines that AT cannot analyze: all procedures, and functions
// that may write and whose source the user cannot read.
var listOpaqueRoutines = map[schema.Dialect]string{
	schema.MySQL: `SELECT routine_name, routine_type FROM information_schema.routines WHERE routine_schema = DATABASE()
		AND (routine_type = 'PROCEDURE' OR routine_definition IS NULL AND sql_data_access = 'CONTAINS SQL') ORDER BY 1`,
	schema.PostgreSQL: `SELECT DISTINCT p.proname::text, 'PROCEDURE' FROM pg_catalog.pg_proc AS p WHERE p.prokind = 'p' AND NOT EXISTS
		(SELECT 1 FROM pg_catalog.pg_depend AS e WHERE e.classid = p.tableoid AND e.objid = p.oid AND e.deptype = 'e') ORDER BY 1`,
}

// refusedRoutines returns findings for the stored functions and procedures that AT refuses to call, or may refuse to
// call.
func refusedRoutines(ctx context.Context, conn meta.Queryer, d schema.Dialect) (findings []Finding, err error) {
	functions, err := meta.RefusedFunctions(ctx, conn, d)
	if err != nil {
		return nil, err
	}
	if listOpaqueRoutines[d] == "" { // SQLite has no stored routines
		return nil, nil
	}
	// If this query fails, the functions above are still reported, together with the error.
	rows, err := conn.Query(ctx, listOpaqueRoutines[d])
	opaque := map[string][]string{}
	for _, row := range rows {
		name, routineType := columnString(row[0]), columnString(row[1])
		opaque[routineType] = append(opaque[routineType], name)
	}
	add := func(found string, names []string) {
		const shown = 10
		if len(names) > shown {
			names = append(names[:shown], fmt.Sprintf("and %d more", len(names)-shown))
		}
		if len(names) > 0 {
			findings = append(findings, Finding{
				Found:  found + ": " + strings.Join(names, ", "),
				Remedy: "if global transactions write through them, run their statements from the program, or open the database with XA",
			})
		}
	}
	add("AT refuses calls of functions that may change rows", functions)
	add("AT refuses calls of procedures", opaque["PROCEDURE"])
	add("AT may refuse calls of functions whose text this user cannot read", opaque["FUNCTION"])
	return findings, err
}
