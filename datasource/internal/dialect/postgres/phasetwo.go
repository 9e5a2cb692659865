package postgres

import (
	"context"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// SessionSetup returns a query that configures one of AT's internal sessions.
//
// It limits lock waits to 50 s, as MySQL does, unless the DSN sets a limit. A waiting rollback occupies one of only a
// few connections. It also disables statement_timeout and transaction_timeout, which would abort a large rollback on
// every attempt. transaction_timeout exists since PostgreSQL 17.
func (*Dialect) SessionSetup(bool) string {
	return `SELECT set_config('bytea_output', 'hex', false),
	set_config('lock_timeout', CASE current_setting('lock_timeout') WHEN '0' THEN '50s' ELSE current_setting('lock_timeout') END, false),
	set_config('statement_timeout', '0', false),
	CASE WHEN current_setting('transaction_timeout', true) IS NOT NULL THEN set_config('transaction_timeout', '0', false) END`
}

// Restoration returns the SQL and the hooks that a rollback needs to write rows back
// on PostgreSQL.
func (*Dialect) Restoration() dialect.Restoration {
	return dialect.Restoration{
		DeferConstraints: "SET CONSTRAINTS ALL DEFERRED",
		SkipTakenKey:     skipTakenKey,
		HidesRows:        "SELECT 1 WHERE pg_catalog.row_security_active($1::text)",
		OneStatement:     true, // foreign keys are checked at the end of the statement
		TableName:        recordedName,
		Retype:           image.Retyped,
		ChangedRows:      changedRows,
		ColumnSlots:      columnSlots,
		Zoned:            func(declared string) bool { return strings.Contains(declared, "with time zone") },
		// This query returns a row if the session's zone is not UTC, now or half a
		// year ago (for daylight saving time).
		LocalZone: "SELECT 1 WHERE extract(timezone FROM now()) <> 0 OR extract(timezone FROM now() - INTERVAL '6 months') <> 0",
	}
}

// skipTakenKey returns the clause that makes an INSERT skip a row whose primary key
// already exists.
func skipTakenKey(table *schema.Table) string {
	var key []string
	for _, name := range table.PrimaryKey {
		key = append(key, schema.PostgreSQL.Quote(name))
	}
	return " ON CONFLICT (" + strings.Join(key, ", ") + ") DO NOTHING"
}

// recordedName returns the schema and name of an undo entry's table. The entry names
// the table twice: entry is the name from the statement, and images is the name
// stored with the saved rows. If the statement did not name a schema, recordedName
// takes it from images, which includes it unless it is "public". If neither name has
// a schema, search_path finds the table, as it does for Java.
func recordedName(entry, images string) (schemaName, name string) {
	schemaName, name, err := sqlparse.TableName(schema.PostgreSQL, entry)
	if err != nil {
		return "", images
	}
	if prefix, found := strings.CutSuffix(images, "."+name); found && schemaName == "" {
		return prefix, name
	}
	return schemaName, name
}

// changedRows implements Restoration.ChangedRows with the transaction's statistics for a table and its partitions. The
// statistics need no privilege, include changes made by foreign keys, and only grow within a transaction.
func changedRows(ctx context.Context, s dialect.Session, schemaName, table string) (int64, error) {
	count, err := dialect.QueryText(ctx, s, `SELECT
		sum(pg_catalog.pg_stat_get_xact_tuples_deleted(p.oid) + pg_catalog.pg_stat_get_xact_tuples_updated(p.oid))::text
		FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace,
		LATERAL (SELECT c.oid UNION SELECT relid::oid FROM pg_catalog.pg_partition_tree(c.oid)) AS p (oid)
		WHERE n.nspname = $1::text AND c.relname = $2::text AND pg_catalog.current_setting('track_counts')::bool`, schemaName, table)
	if err != nil {
		return 0, fmt.Errorf("count the changed rows of table %s: %w", table, err)
	}
	if count == "" {
		return 0, fmt.Errorf("cannot tell whether foreign keys change hidden rows of table %s: "+
			"turn PostgreSQL's track_counts on, unless that table was just renamed or dropped", table)
	}
	return dialect.Int(count)
}

// RowTag returns an SQL expression that stands in for the key of a table without
// one. It is the row's physical location together with its xmin, because another row
// may reuse the location of a deleted row.
func (*Dialect) RowTag(*schema.Table) string { return "concat(tableoid, ctid, xmin)" }

// DeleteSome returns a statement that deletes at most n of the rows that match
// where. It locks the rows before the LIMIT is applied, so that rows which other
// transactions delete meanwhile do not count toward n. It also matches tableoid,
// because a ctid is unique only within one partition.
func (*Dialect) DeleteSome(table *schema.Table, where string, n int64) string {
	return fmt.Sprintf(`WITH chosen AS MATERIALIZED (SELECT tableoid AS part, ctid AS place FROM %s WHERE %s LIMIT %d FOR UPDATE)
		DELETE FROM %[1]s WHERE ctid = ANY (ARRAY(SELECT place FROM chosen)) AND (tableoid, ctid) IN (TABLE chosen)`,
		table.Quoted(schema.PostgreSQL), where, n)
}

// columnSlots lists, in order, all columns that a table has ever had. A dropped
// column appears as "".
func columnSlots(ctx context.Context, s dialect.Session, oid uint32) (names []string, err error) {
	rows, err := s.Query(ctx, `SELECT CASE WHEN NOT attisdropped THEN attname::text END FROM pg_catalog.pg_attribute
		WHERE attrelid = $1::text::oid AND attnum > 0 ORDER BY attnum`, fmt.Sprint(oid))
	for _, row := range rows {
		names = append(names, dialect.Text(row[0]))
	}
	return names, err
}
