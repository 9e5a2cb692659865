package meta

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// postgresFunctionsQuery lists the stored functions with a given name that may
// change rows, which only VOLATILE functions can do. Its columns are the fields of
// Function: Writes (set for a language that AT cannot analyze), Hidden, Body and
// Presumed. Hidden and Presumed are always 0, because PostgreSQL shows every body.
const postgresFunctionsQuery = `SELECT CASE WHEN l.lanname IN ('sql', 'plpgsql') THEN 0 ELSE 1 END, 0, ` + postgresBody + `, 0
		FROM pg_catalog.pg_proc AS p JOIN pg_catalog.pg_namespace AS n ON n.oid = p.pronamespace JOIN pg_catalog.pg_language AS l ON l.oid = p.prolang
		WHERE p.provolatile = 'v' AND p.prokind = 'f' AND l.lanname NOT IN ('internal', 'c') AND n.nspname <> 'pg_catalog'
		AND $1::text IN ('', n.nspname::text) AND p.proname = $2::text`

const (
	// postgresBody is an expression for the body of the function p.
	postgresBody = `CASE WHEN p.prosrc <> '' THEN p.prosrc ELSE substring(pg_catalog.pg_get_functiondef(p.oid) FROM '(?:BEGIN ATOMIC|RETURN ).*') END`
	// postgresOwnFunctions selects the user-defined functions. It excludes trigger functions, and the functions of the
	// server and of extensions.
	postgresOwnFunctions = ` FROM pg_catalog.pg_proc AS p JOIN pg_catalog.pg_language AS l ON l.oid = p.prolang
		WHERE p.oid >= 16384 AND p.prokind = 'f' AND l.lanname NOT IN ('internal', 'c')
		AND p.prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype) AND NOT EXISTS (SELECT 1 FROM pg_catalog.pg_depend AS e
			WHERE e.classid = p.tableoid AND e.objid = p.oid AND e.deptype = 'e')`
	// postgresAllFunctionsQuery returns, for each user-defined function, its name,
	// whether it is allowed to write, whether it is in a language that AT cannot
	// analyze, and its body.
	postgresAllFunctionsQuery = `SELECT p.proname::text, (p.provolatile = 'v')::int, (l.lanname NOT IN ('sql', 'plpgsql'))::int, ` +
		postgresBody + postgresOwnFunctions
	// postgresCallersQuery lists the objects that depend on a function, such as
	// column defaults and views. Each row has the name of the relation that owns the
	// object or uses it as a column type, a description of the object, and a text
	// that contains the call. STABLE functions count as callers too: AT trusts them,
	// but the server lets them call a function that writes.
	postgresCallersQuery = `SELECT COALESCE(c.relname, f.proname, '')::text, pg_catalog.pg_describe_object(d.classid, d.objid, d.objsubid),
			'"' || replace(called.proname, '"', '""') || '"()'
		FROM (SELECT p.oid, p.proname` + postgresOwnFunctions + `) AS called
		JOIN pg_catalog.pg_depend AS d ON d.refclassid = 'pg_catalog.pg_proc'::regclass AND d.refobjid = called.oid
		LEFT JOIN pg_catalog.pg_proc AS f ON d.classid = f.tableoid AND f.oid = d.objid
		LEFT JOIN LATERAL (
			SELECT o.refobjid AS oid FROM pg_catalog.pg_depend AS o WHERE o.classid = d.classid AND o.objid = d.objid
				AND o.refclassid = 'pg_catalog.pg_class'::regclass AND o.deptype IN ('a', 'i')
			UNION SELECT o.objid FROM pg_catalog.pg_depend AS o WHERE o.refclassid = d.classid AND o.refobjid = d.objid
				AND o.classid = 'pg_catalog.pg_class'::regclass
		) AS owner ON true LEFT JOIN pg_catalog.pg_class AS c ON c.oid = owner.oid
		WHERE f.prokind IS DISTINCT FROM 'f' AND f.prokind IS DISTINCT FROM 'p'
		UNION SELECT p.proname::text, pg_catalog.pg_describe_object(p.tableoid, p.oid, 0), ` + postgresBody + postgresOwnFunctions + `
		AND p.provolatile <> 'v' ORDER BY 2`
)

func readPostgresView(ctx context.Context, conn Queryer, n tableName) ([][]any, error) {
	// 28 is the bit mask for INSERT, UPDATE and DELETE. Views with a trigger or an additional rule are excluded,
	// because these would replace the automatic update.
	return conn.Query(ctx, `SELECT pg_catalog.pg_get_viewdef(c.oid)::text FROM pg_catalog.pg_class AS c
		WHERE c.oid = to_regclass($1)::oid AND c.relkind = 'v' AND pg_catalog.pg_relation_is_updatable(c.oid, false) = 28
		AND NOT EXISTS (SELECT 1 FROM pg_catalog.pg_trigger AS t WHERE t.tgrelid = c.oid)
		AND NOT EXISTS (SELECT 1 FROM pg_catalog.pg_rewrite AS r WHERE r.ev_class = c.oid AND r.ev_type <> '1')`,
		schema.PostgreSQL.QuoteTable(n.schema, n.table))
}
