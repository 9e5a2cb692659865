// Package dbcheck inspects a service's database for qiao doctor. It only reads, and needs no privilege that the
// service lacks.
package dbcheck

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// Finding is something that may be a problem, and what to do about it.
type Finding struct{ Found, Remedy string }

// listTables asks for the tables that statements can name without a schema. Partitions are left to their parents.
var listTables = map[schema.Dialect]string{
	schema.MySQL: `SELECT table_name FROM information_schema.tables
		WHERE table_schema = DATABASE() AND table_type IN ('BASE TABLE', 'SYSTEM VERSIONED') ORDER BY 1`,
	schema.PostgreSQL: `SELECT c.relname::text FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
		WHERE c.relkind IN ('r', 'p', 'f') AND NOT c.relispartition AND n.nspname = ANY (current_schemas(false))
		AND pg_catalog.pg_table_is_visible(c.oid) ORDER BY 1`,
	schema.SQLite: `SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*' ORDER BY 1`,
}

// Tables lists the changes of tables that AT refuses, and says if this user cannot see triggers. With an error it
// returns what it has found until then.
func Tables(ctx context.Context, db *sql.DB, d schema.Dialect) (findings []Finding, err error) {
	conn, catalogue := queryer{db}, meta.New(d)
	rows, err := conn.Query(ctx, listTables[d])
	if err != nil {
		return nil, fmt.Errorf("list the tables: %w", err)
	}
	var names []string
	for _, row := range rows {
		if name := text(row[0]); name != "undo_log" && name != "qiao_resource" {
			names = append(names, name)
		}
	}
	if d == schema.MySQL {
		if findings, err = hiddenTriggers(ctx, conn, names); err != nil {
			return nil, fmt.Errorf("read the user's privileges: %w", err)
		}
	}
	for _, name := range names {
		table, err := catalogue.Table(ctx, conn, "", name)
		switch {
		case err == nil:
			findings = append(findings, refusals(table)...)
		case ctx.Err() != nil:
			return findings, err
		case errors.Is(err, meta.ErrNoPrimaryKey):
			findings = append(findings, Finding{"AT refuses all changes of " + name + ": it has no primary key",
				"add one, or change the table outside global transactions"})
		case !errors.Is(err, meta.ErrNoTable):
			findings = append(findings, Finding{"AT cannot use " + name, err.Error()})
		}
	}
	return findings, nil
}

// refusals has a finding for each hazard of a table.
func refusals(table *schema.Table) (findings []Finding) {
	for _, h := range table.Hazards {
		var statements []string
		if h.Insert {
			statements = append(statements, "INSERT")
		}
		if h.Update && h.Column != "" {
			statements = append(statements, "UPDATE of "+h.Column)
		} else if h.Update {
			statements = append(statements, "UPDATE")
		}
		if h.Delete {
			statements = append(statements, "DELETE")
		}
		found := fmt.Sprintf("AT refuses %s on %s: %s", strings.Join(statements, ", "), table.Name, h.Reason)
		findings = append(findings, Finding{found, h.Remedy})
	}
	return slices.Compact(findings)
}

// queryer is a pool as a meta.Queryer.
type queryer struct{ db *sql.DB }

func (q queryer) Query(ctx context.Context, query string, args ...any) (all [][]any, err error) {
	rows, err := q.db.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	for rows.Next() {
		values, into := make([]any, len(columns)), make([]any, len(columns))
		for i := range values {
			into[i] = &values[i]
		}
		if err := rows.Scan(into...); err != nil {
			return nil, err
		}
		all = append(all, values)
	}
	return all, rows.Err()
}

// text converts a string or bytes.
func text(value any) string { return fmt.Sprintf("%s", value) }
