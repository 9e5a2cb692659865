package meta

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Only a VOLATILE function can write by itself. AT reads its body if it is SQL or PL/pgSQL. A compiled VOLATILE function
// must be known to be harmless: from the lists below, or because its extension has declared it PARALLEL SAFE, which the
// server allows only for functions that do not write.

// harmlessBuiltin matches the server's own VOLATILE functions that leave nothing for a rollback to undo. Sequences count
// as harmless, because no rollback returns their numbers.
var harmlessBuiltin = regexp.MustCompile(`^(` + strings.Join(strings.Fields(`
	nextval currval lastval setval pg_sequence_last_value
	random random_normal setseed array_sample array_shuffle bernoulli system gen_random_uuid uuidv\d clock_timestamp timeofday
	set_config current_query pg_sleep\w* pg_(try_)?advisory_\w+ pg_export_snapshot
	lo_get lo_open lo_close loread lo_lseek(64)? lo_tell(64)?
	ts_rewrite ts_stat (query|cursor)_to_xml\w*
	pg_\w+_size pg_\w+_status txid_status pg_\w*blocking_pids pg_\w+_actual_version pg_partition_\w+ pg_prepared_xact
	pg_(get|is|ls|last|show|read|current|control|xact)_\w+ pg_stat_(get_\w+|file|have_stats|clear_snapshot|force_next_flush)
	pg_notification_queue_usage pg_jit_available`), "|") + `)$`)

// harmlessExtensions lists extensions whose compiled functions only compute, although not all are declared PARALLEL SAFE.
var harmlessExtensions = strings.Fields(`uuid-ossp pgcrypto pg_trgm tablefunc intarray hstore ltree fuzzystrmatch unaccent isn xml2 sslinfo
	tsm_system_rows tsm_system_time pg_uuidv7 pgx_ulid vector postgis postgis_raster postgis_sfcgal pgrouting`)

// postgresFunctionsQuery lists the functions with a given name. Its columns say whether the function is VOLATILE, built in,
// and PARALLEL SAFE. Its language, extension and body follow.
const postgresFunctionsQuery = `SELECT (p.provolatile = 'v')::int, (p.oid < 16384)::int, (p.proparallel = 's')::int, l.lanname::text,
		(SELECT x.extname::text FROM pg_catalog.pg_depend AS e JOIN pg_catalog.pg_extension AS x ON x.oid = e.refobjid
			WHERE e.classid = p.tableoid AND e.objid = p.oid AND e.deptype = 'e'), ` + postgresBody + `
		FROM pg_catalog.pg_proc AS p JOIN pg_catalog.pg_namespace AS n ON n.oid = p.pronamespace JOIN pg_catalog.pg_language AS l ON l.oid = p.prolang
		WHERE p.prokind = 'f' AND $1::text IN ('', n.nspname::text) AND p.proname = $2::text`

// readPostgresFunction implements catalogue.readFunction.
func readPostgresFunction(ctx context.Context, conn Queryer, call sqlparse.Call) (Function, error) {
	f := Function{Sets: call.Name == "set_config"}
	rows, err := conn.Query(ctx, postgresFunctionsQuery, call.Schema, call.Name)
	for _, row := range rows {
		r := catalogueRow{values: row}
		volatile, builtin, parallelSafe := r.number(0) == 1, r.number(1) == 1, r.number(2) == 1
		language, extension, body := r.text(3), r.text(4), r.text(5)
		readable := language == "sql" || language == "plpgsql"
		switch {
		case r.err != nil:
			return f, r.err
		case !volatile:
			if readable && !builtin && extension == "" { // The server lets it call a function that writes.
				f.addIndirect(schema.PostgreSQL, body)
				f.Catches = f.Catches || sqlparse.ProceduralOf(body).Catches
			}
		case builtin:
			if !harmlessBuiltin.MatchString(call.Name) {
				f.External = call.Name
			}
		case language == "c" || language == "internal":
			if !parallelSafe && !slices.Contains(harmlessExtensions, extension) {
				f.External = call.Name
			}
		case readable:
			f.addPostgresBody(call.Name, body)
		default:
			f.Writer = call.Name
		}
	}
	return f, err
}

// setStatement matches SET and RESET in a function's body.
var setStatement = regexp.MustCompile(`(?i)\b(RE)?SET\s`)

// quotedNotify matches a notification in the text that a function passes to EXECUTE.
var quotedNotify = regexp.MustCompile(`(?i)['$]\s*NOTIFY\s|\bpg_notify\s*\(`)

// addPostgresBody adds the properties of a VOLATILE function in SQL or PL/pgSQL.
func (f *Function) addPostgresBody(name, body string) {
	procedural := sqlparse.ProceduralOf(body)
	writes := f.addBody(schema.PostgreSQL, body)
	switch {
	case procedural.ChangesSchema, writes && !procedural.OnlyExecutes:
		f.Writer = name
	case writes:
		f.Dynamic = name
		if quotedNotify.MatchString(body) { // The read-only mode in which AT runs dynamic SQL allows notifications.
			f.Calls = append(f.Calls, sqlparse.Call{Name: "pg_notify"})
		}
	}
	f.Catches = f.Catches || procedural.Catches
	f.Sets = f.Sets || writes || setStatement.MatchString(body)
}

// postgresRelationQuery returns the texts that the server runs when a statement reads a relation: the query of a view, and
// the conditions of a table's policies. The first column is 1 for a view.
//
// A qualified name is looked up by hand. to_regclass fails for a schema that the user may reach only through a view or function.
const postgresRelationQuery = `WITH named (oid) AS (SELECT CASE WHEN $1::text = '' THEN to_regclass(quote_ident($2::text))::oid
		ELSE (SELECT c.oid FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
			WHERE n.nspname = $1::text::name AND c.relname = $2::text::name) END)
	SELECT 1, pg_catalog.pg_get_viewdef(oid)::text FROM named JOIN pg_catalog.pg_class USING (oid) WHERE relkind = 'v' AND oid >= 16384
	UNION ALL SELECT 0, pg_catalog.pg_get_expr(polqual, polrelid)::text FROM named JOIN pg_catalog.pg_policy ON polrelid = named.oid
		WHERE polcmd IN ('r', '*') AND row_security_active(polrelid)`

// readPostgresRelation implements catalogue.readRelation.
func readPostgresRelation(ctx context.Context, conn Queryer, call sqlparse.Call) (f Function, _ error) {
	rows, err := conn.Query(ctx, postgresRelationQuery, call.Schema, call.Name)
	for _, row := range rows {
		r := catalogueRow{values: row}
		f.View = r.number(0) == 1
		if !f.addIndirect(schema.PostgreSQL, r.text(1)) {
			f.Writer = call.Name
		}
		err = cmp.Or(err, r.err)
	}
	return f, err
}

// postgresExpressionsQuery lists the expressions that the server evaluates when a statement changes a table, including those
// of its partitions and of its columns' domains. Each row has the column whose default the expression is, or "", then a
// description, and the expression.
const postgresExpressionsQuery = `WITH RECURSIVE tree (oid) AS (
		SELECT $1::text::oid UNION SELECT inhrelid FROM tree JOIN pg_catalog.pg_inherits ON inhparent = tree.oid),
	types (name, own, oid) AS (
		SELECT attname, atthasdef, atttypid FROM pg_catalog.pg_attribute WHERE attrelid = $1::text::oid AND attnum > 0 AND atttypid >= 16384
		UNION SELECT name, true, typbasetype FROM types JOIN pg_catalog.pg_type USING (oid) WHERE typtype = 'd')
	SELECT attname::text, 'the default of the column ' || attname, pg_get_expr(adbin, adrelid) FROM pg_catalog.pg_attrdef
		JOIN pg_catalog.pg_attribute ON attrelid = adrelid AND attnum = adnum WHERE adrelid = $1::text::oid AND attgenerated = ''
	UNION SELECT name::text, 'the default of the column ' || name, pg_get_expr(typdefaultbin, 0) FROM types JOIN pg_catalog.pg_type USING (oid)
		WHERE NOT own AND typdefaultbin IS NOT NULL
	UNION SELECT '', 'the constraint ' || conname, pg_get_expr(conbin, conrelid) FROM tree JOIN pg_catalog.pg_constraint ON conrelid = tree.oid
		WHERE contype = 'c'
	UNION SELECT '', 'the constraint ' || conname, pg_get_expr(conbin, 0) FROM types JOIN pg_catalog.pg_constraint ON contypid = types.oid
		WHERE contype = 'c'
	UNION SELECT '', 'the policy ' || polname, concat(pg_get_expr(polqual, polrelid), ', ', pg_get_expr(polwithcheck, polrelid))
		FROM pg_catalog.pg_policy WHERE polrelid = $1::text::oid AND row_security_active(polrelid)
	ORDER BY 2`

// expressionHazards returns a hazard for each default, constraint and policy of a table that calls a function whose work a
// rollback would not undo. It also sets t.Readers. Only PostgreSQL lets these call stored functions.
func (c *Cache) expressionHazards(ctx context.Context, conn Queryer, t *schema.Table) (hazards []schema.Hazard, _ error) {
	if c.catalogue.expressionsQuery == "" {
		return nil, nil
	}
	rows, err := conn.Query(ctx, c.catalogue.expressionsQuery, postgresOID(t))
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	implicit, err := ReadImplicitCalls(ctx, conn, c.dialect)
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		r := catalogueRow{values: row}
		column, description := r.text(0), r.text(1)
		var f Function
		f.addIndirect(c.dialect, r.text(2))
		calls := slices.DeleteFunc(f.indirect, func(call sqlparse.Call) bool { // This saves a query for most tables.
			return call == sqlparse.Call{Name: "nextval"} || call == sqlparse.Call{Name: "gen_random_uuid"}
		})
		if err := cmp.Or(r.err, c.follow(ctx, conn, &f, calls, nil)); err != nil {
			return nil, err
		}
		readers, err := Readers(ctx, conn, c.dialect, slices.Concat(calls, implicit.In(sqlparse.Skeleton(c.dialect, 0, r.text(2)))))
		if err != nil {
			return nil, err
		}
		for _, call := range readers {
			t.Readers = append(t.Readers, schema.Reader{Schema: call.Schema, Function: call.Name, Column: column})
		}
		culprit := cmp.Or(f.Writer, f.External, f.Dynamic)
		if culprit == "" {
			continue
		}
		isDefault := column != ""
		h := schema.Hazard{
			Insert: true, Update: true, Delete: !isDefault, Column: column, Default: isDefault,
			Reason: fmt.Sprintf("%s calls the function %s, whose work a rollback would not undo", description, culprit),
			Remedy: "do that work in the program, or, " + c.catalogue.readOnlyRemedy + "; " + trustRemedy(culprit),
		}
		if isDefault {
			h.Remedy = "use a sequence, or pass the column's value; " + trustRemedy(culprit)
		}
		hazards = append(hazards, h)
	}
	return hazards, nil
}
