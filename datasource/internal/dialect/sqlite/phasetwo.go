package sqlite

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

func (*Dialect) SessionSetup(bool) string { return "" }

func (*Dialect) Restoration() dialect.Restoration {
	return dialect.Restoration{DeferConstraints: "PRAGMA defer_foreign_keys = 1"}
}

// RowTag returns an expression that stands in for the key of a table without one:
// the row ID. SQLite has three names for the row ID, and a column of the same name
// hides each. RowTag picks a name that is not hidden, or returns "NULL" if all three
// are.
func (*Dialect) RowTag(table *schema.Table) string {
	id := "NULL"
	for _, name := range []string{"oid", "_rowid_", "rowid"} {
		if _, hidden := table.Column(name); !hidden {
			id = name
		}
	}
	return id
}

// DeleteSome returns a statement that deletes at most n of the rows that match
// where. For example: DELETE FROM t WHERE rowid IN (SELECT rowid FROM t WHERE …
// LIMIT n).
func (d *Dialect) DeleteSome(table *schema.Table, where string, n int64) string {
	id := d.RowTag(table)
	return fmt.Sprintf("DELETE FROM %s WHERE %s IN (SELECT %[2]s FROM %[1]s WHERE %[3]s LIMIT %[4]d)", table.Quoted(schema.SQLite), id, where, n)
}

func (*Dialect) OpenUndoTable(context.Context, dialect.Session) (dialect.UndoTable, error) {
	return undoTable{}, nil
}

// undoTable implements dialect.UndoTable: it builds the statements for the table undo_log.
type undoTable struct{}

func (undoTable) Name() string    { return "undo_log" }
func (undoTable) MaxContent() int { return 0 }

// Insert returns the statement that inserts an undo record. The record takes last_insert_rowid() as its row ID, so the
// insert leaves that value unchanged. If an existing record has this row ID, Insert first moves that record to an
// unused one. This is safe because nothing refers to the row IDs of undo records.
func (undoTable) Insert(ctx context.Context, s dialect.Session, values []any) (dialect.Statement, error) {
	const now = "strftime('%Y-%m-%d %H:%M:%f', 'now')"
	_, err := s.Exec(ctx, "UPDATE undo_log SET rowid = (SELECT MIN(rowid) FROM undo_log) - 1 WHERE rowid = last_insert_rowid()")
	return dialect.Statement{Args: values, SQL: "INSERT INTO undo_log (rowid, " + dialect.UndoColumns + ")" +
		" VALUES (last_insert_rowid(), ?, ?, ?, ?, ?, " + now + ", " + now + ")"}, err
}

// Where returns a condition that matches the undo records with the given keys. It uses a VALUES list instead of OR,
// because SQLite accepts at most a thousand OR terms. The list is wrapped in a SELECT, without which SQLite would scan
// the table.
func (undoTable) Where(keys []dialect.UndoKey) (string, []any) {
	if len(keys) == 1 {
		return "xid = ? AND branch_id = ?", dialect.UndoArgs(keys)
	}
	rows := "(?, ?)" + strings.Repeat(", (?, ?)", len(keys)-1)
	return "(xid, branch_id) IN (SELECT * FROM (VALUES " + rows + "))", dialect.UndoArgs(keys)
}

func (undoTable) OlderThan() string {
	return "log_created <= strftime('%Y-%m-%d %H:%M:%f', 'now', '-' || ? || ' seconds')"
}

func (undoTable) Purge(where string, limit int) string {
	return "DELETE FROM undo_log WHERE rowid IN (SELECT rowid FROM undo_log WHERE " + where + " LIMIT " + strconv.Itoa(limit) + ")"
}

func (undoTable) MissingPrivileges(context.Context, meta.Queryer) ([]schema.Hazard, error) {
	return nil, nil
}
