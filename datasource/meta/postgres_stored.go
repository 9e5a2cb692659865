package meta

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/schema"
)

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

func readAnyPostgresView(ctx context.Context, conn Queryer, n tableName) ([][]any, error) {
	return conn.Query(ctx, `SELECT pg_catalog.pg_get_viewdef(oid)::text,
		COALESCE(reloptions && '{security_invoker=true,security_invoker=on,security_invoker=1}', false)::text FROM pg_catalog.pg_class
		WHERE oid = to_regclass($1)::oid AND relkind = 'v'`, schema.PostgreSQL.QuoteTable(n.schema, n.table))
}
