package postgres

import (
	"context"
	"fmt"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// undoTable implements dialect.UndoTable for the undo_log that a new connection finds. It qualifies the name with the
// schema, because the application's connections may change their search_path.
type undoTable struct{ schema, quotedName, insertSQL string }

func (d *Dialect) OpenUndoTable(ctx context.Context, s dialect.Session) (dialect.UndoTable, error) {
	name, err := dialect.QueryText(ctx, s, `SELECT n.nspname::text FROM pg_catalog.pg_class AS c
		JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace WHERE c.oid = to_regclass('undo_log')::oid`)
	if err != nil {
		return nil, fmt.Errorf("find the schema of undo_log: %w", err)
	}
	quoted := d.QuoteTable(name, "undo_log")
	insert := "INSERT INTO " + quoted + " (" + dialect.UndoColumns + ") VALUES ($1, $2, $3, $4, $5, now(), now())"
	table := undoTable{name, quoted, insert}
	missing, err := table.MissingPrivileges(ctx, s)
	// The first change reports an error or a missing privilege, so neither is returned here.
	d.internal.canWriteUndoLog = err == nil && len(missing) == 0
	return table, nil
}

func (t undoTable) Name() string { return t.quotedName }

// MaxContent returns 0, which means that an undo record is never split across rows.
func (undoTable) MaxContent() int { return 0 }

func (t undoTable) Insert(_ context.Context, _ dialect.Session, values []any) (dialect.Statement, error) {
	return dialect.Statement{SQL: t.insertSQL, Args: values}, nil
}

// forceCustomPlan is an always-true condition that keeps the server from caching a generic plan, because it looks
// expensive unless $1 is known. undo_log is empty after each vacuum. A generic plan made at that time would keep
// scanning the table while it fills with dead rows.
const forceCustomPlan = "($1::text IS NOT NULL OR (SELECT count(*) FROM generate_series(1, 1000000)) > 0)"

// Where passes several keys as two arrays, so that a connection need not prepare a statement for each number of keys.
// Planning is most of the cost, so XIDs and branch IDs are paired with array_positions instead of a subquery.
func (undoTable) Where(keys []dialect.UndoKey) (string, []any) {
	values := dialect.UndoArgs(keys)
	if len(keys) == 1 {
		return "xid = $1::text AND branch_id = $2::bigint AND " + forceCustomPlan, values
	}
	// Only RowSet's arguments are used: the text of an array of the XIDs ($1), and
	// of an array of the branch IDs ($2).
	_, arrays := image.RowSet(make([]schema.Column, 2), len(keys), 1, func(row, column int) any { return values[2*row+column] })
	indexed := "xid = ANY ($1::text::text[])"
	if len(keys) <= 4 { // Only for few keys, because the index is searched for each combination of XID and branch ID.
		indexed += " AND branch_id = ANY ($2::text::bigint[])"
	}
	// A row matches if its XID and its branch ID occur at the same position of the
	// two arrays.
	return indexed + " AND " + forceCustomPlan +
		" AND array_positions($1::text::text[], xid::text) && array_positions($2::text::bigint[], branch_id::bigint)", arrays
}

func (undoTable) OlderThan() string {
	return "log_created <= LOCALTIMESTAMP - CAST($1 AS bigint) * INTERVAL '1 second'"
}

func (t undoTable) Purge(where string, limit int) string {
	return "DELETE FROM " + t.quotedName + " WHERE id IN (SELECT id FROM " + t.quotedName + " WHERE " + where + " LIMIT " + strconv.Itoa(limit) + ")"
}

func (t undoTable) MissingPrivileges(ctx context.Context, q meta.Queryer) ([]schema.Hazard, error) {
	missing, err := meta.Rights(ctx, q, schema.PostgreSQL, t.schema, "undo_log")
	if err != nil {
		return missing, err
	}
	if len(missing) > 0 {
		return missing, nil
	}
	return meta.Sequences(ctx, q, t.quotedName)
}
