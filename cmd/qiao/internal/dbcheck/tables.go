// Package dbcheck inspects a service's database for "qiao doctor". It only reads, and needs no privileges beyond the
// service's.
//
// There are five checks:
//   - [Tables] finds the statements that AT mode would refuse.
//   - [Durability] finds settings under which a commit can be lost.
//   - [OtherClusters] finds signs that a second cluster of coordinators uses the database.
//   - [LostRecords] finds undo records that no coordinator will process.
//   - [LostTries] finds TCC tries that no coordinator will confirm or cancel.
package dbcheck

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// Finding describes a possible problem (Found) and how to fix it (Remedy).
type Finding struct {
	Found, Remedy string
	// Table and Statements are set if AT refuses statements on a table. They name the table and the kinds of statement,
	// such as "DELETE".
	Table      string
	Statements []string
}

// listTables holds each dialect's query for the tables that a statement can name without a schema prefix. Partitions
// are omitted, because their parent tables cover them.
var listTables = map[schema.Dialect]string{
	schema.MySQL: `SELECT table_name FROM information_schema.tables
		WHERE table_schema = DATABASE() AND table_type IN ('BASE TABLE', 'SYSTEM VERSIONED') ORDER BY 1`,
	schema.PostgreSQL: `SELECT c.relname::text FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
		WHERE c.relkind IN ('r', 'p', 'f') AND NOT c.relispartition AND n.nspname = ANY (current_schemas(false))
		AND pg_catalog.pg_table_is_visible(c.oid) ORDER BY 1`,
	schema.SQLite: `SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*' ORDER BY 1`,
}

// Survey configures Tables.
type Survey struct {
	// TrustedTriggers is the service's datasource.Config.TrustedTriggers.
	TrustedTriggers string
	// Progress is called before each table. It is optional.
	Progress func(done, all int)
}

// Tables reports the statements that AT would refuse on the database's tables, and
// the parts of the schema that the database user cannot see. If it fails, it returns
// the findings so far along with the error.
//
// AT refuses a statement if its rollback could not restore all that the statement
// changes, for example because a trigger writes to another table. A schema.Hazard
// describes such a feature of a table, and the kinds of statement that it affects.
func Tables(ctx context.Context, db *sql.DB, d schema.Dialect, s Survey) (findings []Finding, err error) {
	// Use a single connection. If the user cannot see a table's triggers, they are
	// detected through the server's per-session counters, which show that a
	// statement opens other tables.
	session, err := db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = session.Close() }()
	// meta.Survey runs each expensive catalogue query once for all tables, and
	// serves later calls from memory.
	conn := meta.Survey(queryer{session})
	catalogue := meta.New(d)
	catalogue.AcceptTriggers(s.TrustedTriggers)
	rows, err := conn.Query(ctx, listTables[d])
	if err != nil {
		return nil, fmt.Errorf("list the tables: %w", err)
	}
	// Skip Qiao's own tables.
	rows = slices.DeleteFunc(rows, func(row []any) bool {
		return columnString(row[0]) == "undo_log" || columnString(row[0]) == "qiao_resource"
	})

	// Blind spots are triggers and foreign keys that the database may be hiding from
	// this user.
	spots, err := catalogue.BlindSpots(ctx, conn)
	if err != nil {
		return nil, fmt.Errorf("read the user's privileges: %w", err)
	}
	for _, spot := range spots {
		findings = append(findings, Finding{Found: spot.Reason, Remedy: spot.Remedy})
	}
	// An error in reading the routines does not stop the survey. It is returned at the end.
	routines, firstReadErr := refusedRoutines(ctx, conn, d)
	findings = append(findings, routines...)

	// A database may have thousands of tables, and the loop below needs each table
	// only once. So the catalogue's cache is cleared after every lookup, and does
	// not accumulate them. Only the child tables of foreign keys are kept, in
	// children, because they are needed repeatedly.
	children := map[[2]string]*schema.Table{}
	lookupChild := func(key schema.Reference) (_ *schema.Table, err error) {
		name := [2]string{key.Schema, key.Table}
		if children[name] == nil {
			children[name], err = catalogue.Lookup(ctx, conn, "", key.Schema, key.Table)
			catalogue.Clear()
		}
		return children[name], err
	}
	for i, row := range rows {
		if s.Progress != nil {
			s.Progress(i, len(rows))
		}
		name := columnString(row[0])
		table, err := catalogue.Lookup(ctx, conn, "", "", name)
		catalogue.Clear()
		switch {
		case err == nil:
			findings = append(findings, tableFindings(table)...)
			findings = append(findings, refusedCascades(table, lookupChild)...)
		case session.PingContext(ctx) != nil: // the connection is lost, so the table is not the cause
			return findings, err
		case !errors.Is(err, meta.ErrNoTable):
			findings = append(findings, refusalFinding("refuses", name, schema.Hazard{
				Insert: true, Update: true, Delete: true, Reason: err.Error(), Remedy: "change the table outside global transactions",
			}))
		}
	}
	return findings, firstReadErr
}

// tableFindings returns the findings for one table: a missing primary key, each of
// its hazards (features that make AT refuse statements), and each trigger that AT
// can evaluate only at run time.
func tableFindings(table *schema.Table) (findings []Finding) {
	if len(table.PrimaryKey) == 0 {
		findings = append(findings, refusalFinding("refuses", table.Name, schema.Hazard{
			Update: true, Delete: true, Reason: "it has no primary key", Remedy: "add one, or a unique index on NOT NULL columns",
		}))
	}
	for _, h := range table.Hazards {
		findings = append(findings, refusalFinding("refuses", table.Name, h))
	}
	for _, h := range table.Leftovers {
		if h.Trigger != schema.Unseen { // The blind spots report hidden foreign keys once for all tables.
			findings = append(findings, refusalFinding("may refuse", table.Name, h))
		}
	}
	for _, trigger := range table.Triggers {
		// A rollback undoes an INSERT with a DELETE, and a DELETE with an INSERT. A
		// trigger on either statement therefore affects both, and h.Insert always
		// equals h.Delete.
		h := schema.Hazard{Insert: trigger.Insert || trigger.Delete, Update: trigger.Update, Delete: trigger.Insert || trigger.Delete}
		switch {
		case trigger.Trusted || !h.Insert && !h.Update: // the trigger is trusted, or no statement fires it
			continue
		case trigger.Name == schema.Unseen: // a placeholder for triggers that this user cannot see
			h.Reason = "a trigger or foreign key that this user cannot see uses other tables; a statement is refused if that changes rows"
			h.Remedy = "run this again as the database's administrator; if a rollback need not undo those changes, add " +
				table.Name + ".* to Config.TrustedTriggers"
		case trigger.Local:
			// The trigger uses only its own row. AT tries the statement's rollback
			// within a savepoint, and accepts the statement if the rows come back
			// unchanged. A trigger that validates values or computes a column passes
			// this trial. A trigger that increments a version or forbids deletes
			// fails it.
			h.Reason = "a rollback fires the trigger " + trigger.Name + ", so a statement is refused if a trial of its rollback fails"
			h.Remedy = "derived columns and checks of values pass; move version counters and append-only guards into the program"
		default: // the trigger is already listed in table.Hazards
			continue
		}
		findings = append(findings, refusalFinding("may refuse", table.Name, h))
	}
	return slices.CompactFunc(findings, func(a, b Finding) bool { return a.Found == b.Found })
}

// refusedCascades returns a finding for each DELETE or UPDATE on table that foreign keys may cascade to a table which
// AT cannot protect. lookupChild returns the table that has a given foreign key.
func refusedCascades(table *schema.Table, lookupChild func(schema.Reference) (*schema.Table, error)) (findings []Finding) {
	check := func(h schema.Hazard, updated []string) {
		for _, r := range at.CascadeRefusals(table, updated, lookupChild) {
			h.Reason = "it cascades to " + r.Table + ", and is refused if that changes rows there"
			h.Remedy = r.Err.Error()
			findings = append(findings, refusalFinding("may refuse", table.Name, h))
		}
	}
	check(schema.Hazard{Delete: true}, nil) // no updated columns means a DELETE
	for _, c := range table.Columns {
		if !table.IsKey(c.Name) {
			check(schema.Hazard{Update: true, Column: c.Name}, []string{c.Name})
		}
	}
	return findings
}

// refusalFinding builds the finding for a hazard. verb is "refuses" or "may refuse".
func refusalFinding(verb, table string, h schema.Hazard) Finding {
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
	found := fmt.Sprintf("AT %s %s on %s: %s", verb, strings.Join(statements, ", "), table, h.Reason)
	return Finding{Found: found, Remedy: h.Remedy, Table: table, Statements: statements}
}

// queryer adapts a *sql.DB or a *sql.Conn to meta.Queryer.
type queryer struct {
	db interface {
		QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	}
}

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
		values := make([]any, len(columns))
		into := make([]any, len(columns))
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

// columnString converts a string or []byte column value to a string.
func columnString(value any) string { return fmt.Sprintf("%s", value) }
