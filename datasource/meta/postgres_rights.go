package meta

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
)

const postgresRightsQuery = `SELECT current_user::text, has_table_privilege(t.oid, 'DELETE')::text, has_any_column_privilege(t.oid, 'UPDATE')::text,
	has_table_privilege(t.oid, 'SELECT')::text,
	COALESCE((SELECT string_agg(quote_ident(a.attname), ', ' ORDER BY a.attnum) FROM pg_catalog.pg_attribute AS a
		WHERE a.attrelid = t.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '' AND NOT has_column_privilege(t.oid, a.attnum, 'INSERT')), '')::text
	FROM (SELECT to_regclass($1)::oid AS oid) AS t`

// postgresRightsHazards implements [Rights] for PostgreSQL. It returns a hazard (a
// reason to refuse a kind of statement) for each privilege that a rollback would
// need and that the user lacks. For example, undoing a DELETE needs the INSERT
// privilege, and undoing an INSERT needs the DELETE privilege.
func postgresRightsHazards(ctx context.Context, conn Queryer, n tableName) (hazards []schema.Hazard, err error) {
	table := schema.PostgreSQL.QuoteTable(n.schema, n.table)
	rows, err := conn.Query(ctx, postgresRightsQuery, table)
	if err != nil {
		return nil, err
	}
	if rows[0][3] == nil { // has_table_privilege returns NULL if the table does not exist
		return nil, fmt.Errorf("%w: %s", ErrNoTable, table)
	}
	r := catalogueRow{values: rows[0]}
	user := r.text(0)
	mayDelete := r.text(1) == "true"
	mayLock := r.text(2) == "true"
	mayRead := r.text(3) == "true"
	notInsertable := r.text(4)
	if !mayRead { // reading system columns needs the privilege on the whole table
		hazards = append(hazards, missingRightHazard(user, "SELECT", table, "any change", schema.Hazard{Insert: true, Update: true, Delete: true}))
	}
	if !mayDelete {
		hazards = append(hazards, missingRightHazard(user, "DELETE", table, afterInsert, schema.Hazard{Insert: true}))
	}
	if notInsertable != "" {
		hazards = append(hazards, missingRightHazard(user, "INSERT ("+notInsertable+")", table, afterDelete, schema.Hazard{Delete: true}))
	}
	if !mayLock { // SELECT … FOR UPDATE needs it
		hazards = append(hazards, missingRightHazard(user, "UPDATE", table, "an INSERT or DELETE, to lock the rows,", schema.Hazard{Insert: true, Delete: true}))
	}
	return hazards, r.err
}

// deniesSystemColumns recognizes, among the results of Rights, the hazard for a missing SELECT on a whole PostgreSQL
// table. No other privilege is needed for all kinds of change.
func deniesSystemColumns(h schema.Hazard) bool { return h.Insert && h.Update && h.Delete }

// Sequences returns a hazard if the connection's user may not use a sequence that a column default of the given
// PostgreSQL table calls.
func Sequences(ctx context.Context, conn Queryer, table string) ([]schema.Hazard, error) {
	rows, err := conn.Query(ctx, `SELECT current_user::text, s.oid::regclass::text
		FROM pg_catalog.pg_attrdef AS a JOIN pg_catalog.pg_depend AS d ON d.classid = 'pg_attrdef'::regclass AND d.objid = a.oid
		JOIN pg_catalog.pg_class AS s ON s.oid = d.refobjid AND d.refclassid = 'pg_class'::regclass
		WHERE a.adrelid = to_regclass($1)::oid AND CASE s.relkind WHEN 'S' THEN NOT has_sequence_privilege(s.oid, 'USAGE, UPDATE') ELSE false END`, table)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, nil
	}
	r := catalogueRow{values: rows[0]}
	user, sequence := r.text(0), r.text(1)
	hazard := missingRightHazard(user, "USAGE", "SEQUENCE "+sequence, "any change", schema.Hazard{Insert: true, Update: true, Delete: true})
	return []schema.Hazard{hazard}, r.err
}
