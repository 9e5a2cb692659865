package meta

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// PostgreSQL can call a function although the text does not have "name(…)". This file finds such implicit calls.

// postgresImplicitQuery lists the user-defined functions that can be called implicitly and are not IMMUTABLE. With each it returns
// a marker, which is a part of the sqlparse.Skeleton of every text with such a call. The marker is empty if no text reveals the
// call: for an implicit cast, and for an operator that also stands behind a keyword, such as IN or LIKE.
const postgresImplicitQuery = `WITH RECURSIVE own AS (SELECT p.*` + postgresOwnFunctions + ` AND p.provolatile <> 'i'),
	users (fn, classid, objid) AS (SELECT own.oid, classid, objid FROM own
		JOIN pg_catalog.pg_depend ON refclassid = 'pg_catalog.pg_proc'::regclass AND refobjid = own.oid
		UNION SELECT fn, d.classid, d.objid FROM users JOIN pg_catalog.pg_depend AS d ON d.refclassid = users.classid AND d.refobjid = users.objid
			WHERE users.classid = 'pg_catalog.pg_operator'::regclass),
	types (fn, oid) AS (
		SELECT fn, CASE typcategory WHEN 'A' THEN typelem ELSE t.oid END FROM users
			JOIN pg_catalog.pg_cast AS c ON c.tableoid = classid AND c.oid = objid JOIN pg_catalog.pg_type AS t ON t.oid = casttarget
		UNION SELECT fn, contypid FROM users JOIN pg_catalog.pg_constraint AS c ON c.tableoid = classid AND c.oid = objid WHERE contypid <> 0
		UNION SELECT fn, t.oid FROM types JOIN pg_catalog.pg_type AS t ON t.typbasetype = types.oid),
	markers (fn, marker) AS (
		SELECT fn, CASE WHEN oprname ~ '^([<>]?=|<>?|>|!?~(~[*]?)?)$' THEN '' ELSE oprname::text END FROM users
			JOIN pg_catalog.pg_operator AS o ON o.tableoid = classid AND o.oid = objid
		UNION SELECT fn, '' FROM users JOIN pg_catalog.pg_cast AS c ON c.tableoid = classid AND c.oid = objid WHERE castcontext <> 'e'
		UNION SELECT fn, unnest(CASE WHEN t.oid < 16384 THEN ARRAY['::', ' cast '] ELSE ARRAY[' ' || typname || ' '] END) FROM types
			JOIN pg_catalog.pg_type AS t USING (oid)
		UNION SELECT fn, ' ' || proname || ' ' FROM users JOIN pg_catalog.pg_proc AS p ON p.tableoid = classid AND p.oid = objid
		UNION SELECT own.oid, CASE WHEN typtype IN ('c', 'p') THEN '. ' ELSE '). ' END || proname || ' ' FROM own
			JOIN pg_catalog.pg_type AS t ON t.oid = proargtypes[0] WHERE pronargs - pronargdefaults <= 1)
	SELECT marker, nspname::text, proname::text FROM markers JOIN own ON own.oid = fn
		JOIN pg_catalog.pg_namespace AS n ON n.oid = pronamespace ORDER BY 2, 3`

// ImplicitCalls lists the functions that a text may call through an operator, a cast, a domain, an aggregate, the default of an
// argument, or the notation row.function.
type ImplicitCalls []implicitCall

type implicitCall struct {
	sqlparse.Call
	marker string
}

// CallsImplicitly reports whether a kind of database can have ImplicitCalls.
func CallsImplicitly(d schema.Dialect) bool { return catalogues[d].implicitQuery != "" }

// ReadImplicitCalls reads the ImplicitCalls of a database.
func ReadImplicitCalls(ctx context.Context, conn Queryer, d schema.Dialect) (all ImplicitCalls, _ error) {
	if !CallsImplicitly(d) {
		return nil, nil
	}
	rows, err := conn.Query(ctx, catalogues[d].implicitQuery)
	for _, row := range rows {
		r := catalogueRow{values: row}
		all = append(all, implicitCall{sqlparse.Call{Schema: r.text(1), Name: r.text(2)}, r.text(0)})
		err = cmp.Or(err, r.err)
	}
	return all, err
}

// In returns the calls that a text with the given sqlparse.Skeleton may make.
func (all ImplicitCalls) In(skeleton string) (calls []sqlparse.Call) {
	for _, call := range all {
		if strings.Contains(skeleton, call.marker) {
			calls = append(calls, call.Call)
		}
	}
	return slices.Compact(calls)
}
