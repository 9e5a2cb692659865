package upgrade

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// undoCase is a database, a table with values of many types, and a local transaction.
type undoCase struct {
	driver string
	dsn    func(*testing.T) string
	before []string
	change []string
}

var undoCases = map[string]undoCase{
	"mariadb": {
		driver: "mysql", dsn: func(t *testing.T) string { return testenv.MariaDB(t) },
		before: []string{
			`CREATE TABLE item (id BIGINT PRIMARY KEY AUTO_INCREMENT, name VARCHAR(50), price DECIMAL(20,4), weight DOUBLE,
				made DATETIME(6), sold DATE, at TIME, flags BIT(5), kind ENUM('a','b'), picture BLOB, note TEXT)`,
			`INSERT INTO item VALUES (9007199254740993, '帽子 🙂', 12345678901234.5678, 0.1, '2026-12-21 08:22:01.000001', '2026-12-21', '23:59:59', 5, 'a', x'00ff', NULL),
				(2, '', 0, -0.5, NULL, NULL, NULL, 0, 'b', '', 'O''Neil')`,
		},
		change: []string{
			`UPDATE item SET name = 'hat', price = price + 1, picture = x'01', kind = 'b' WHERE id = 9007199254740993`,
			`DELETE FROM item WHERE id = 2`,
			`INSERT INTO item (id, name) VALUES (3, 'new')`,
		},
	},
	"postgresql": {
		driver: "pgx", dsn: func(t *testing.T) string { return testenv.PostgreSQL(t) },
		before: []string{
			`CREATE TABLE item (id BIGINT PRIMARY KEY, name VARCHAR(50), price NUMERIC(20,4), weight DOUBLE PRECISION,
				made TIMESTAMPTZ, sold DATE, sure BOOLEAN, key UUID, picture BYTEA, note TEXT)`,
			`INSERT INTO item VALUES (9007199254740993, '帽子 🙂', 12345678901234.5678, 0.1, '2026-12-21 08:22:01.000001+08', '2026-12-21', true,
				'7b0c2f4e-30a3-4f0b-9a5c-3c8f3a2f7d11', '\x00ff', NULL),
				(2, '', 0, -0.5, NULL, NULL, NULL, NULL, '', 'O''Neil')`,
		},
		change: []string{
			`UPDATE item SET name = 'hat', price = price + 1, picture = '\x01', sure = false WHERE id = 9007199254740993`,
			`DELETE FROM item WHERE id = 2`,
			`INSERT INTO item (id, name) VALUES (3, 'new')`,
		},
	},
	"sqlite": {
		driver: "sqlite", dsn: func(t *testing.T) string { return filepath.Join(t.TempDir(), "shop.db") },
		before: []string{
			`CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, price REAL, picture BLOB, note TEXT)`,
			`INSERT INTO item VALUES (9007199254740993, '帽子 🙂', 0.1, x'00ff', NULL), (2, '', 0, x'', 'O''Neil')`,
		},
		change: []string{
			`UPDATE item SET name = 'hat', price = price + 1, picture = x'01' WHERE id = 9007199254740993`,
			`DELETE FROM item WHERE id = 2`,
			`INSERT INTO item (id, name) VALUES (3, 'new')`,
		},
	},
}

// debitCase produces the kind of undo record that format 3 added.
var debitCase = undoCase{
	driver: "sqlite", dsn: undoCases["sqlite"].dsn,
	before: []string{`CREATE TABLE item (id INTEGER PRIMARY KEY, n INT, updated_at TEXT)`, `INSERT INTO item VALUES (1, 10, 'then')`},
	change: []string{`UPDATE item SET n = n - 3, updated_at = 'now' WHERE id = 1`},
}

func TestDebitRecordsAreUnderstood(t *testing.T) {
	if *write != "" {
		writeUndo(t, debitCase, filepath.Join("testdata", *write, "undo-debit.json"))
	}
	c := debitCase // the row gets another value, as if other transactions had debited it
	c.before = []string{c.before[0], `INSERT INTO item VALUES (1, 5, 'now')`}
	for _, format := range formats(t)[2:] {
		content, err := os.ReadFile(filepath.Join(format, "undo-debit.json"))
		require.NoError(t, err)
		var records []undoRecord
		require.NoError(t, json.Unmarshal(content, &records))
		rollBack(t, c, records)
	}
}

// undoRecord is a row of the undo log.
type undoRecord struct {
	Branch       int64
	XID, Context string
	Rollback     []byte
}

// A service of an earlier release changed rows, and was then replaced by this version. The rollback that follows must
// restore the rows.
func TestUndoRecordsAreUnderstood(t *testing.T) {
	for name, c := range undoCases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if *write != "" {
				writeUndo(t, c, filepath.Join("testdata", *write, "undo-"+name+".json"))
			}
			for _, format := range formats(t) {
				content, err := os.ReadFile(filepath.Join(format, "undo-"+name+".json"))
				require.NoError(t, err)
				var records []undoRecord
				require.NoError(t, json.Unmarshal(content, &records))
				require.NotEmpty(t, records)
				rollBack(t, c, records)
			}
		})
	}
}

// rollBack repeats the change outside of a global transaction, and then undoes it with the stored records.
func rollBack(t *testing.T, c undoCase, records []undoRecord) {
	t.Helper()
	resource, db := open(t, c)
	before := table(t, db)
	local := datasource.AllowLocal(t.Context())
	execute(local, t, db, c.change)
	require.NotEqual(t, before, table(t, db))
	for _, r := range records {
		insert := `INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified)
			VALUES (?, ?, ?, ?, 0, '2026-12-21 08:22:01', '2026-12-21 08:22:01')`
		if c.driver == "pgx" {
			insert = strings.Replace(insert, "(?, ?, ?, ?", "($1, $2, $3, $4", 1)
		}
		_, err := db.ExecContext(local, insert, r.Branch, r.XID, r.Context, r.Rollback)
		require.NoError(t, err)
	}
	status, err := resource.Rollback(t.Context(), rm.Branch{
		XID: records[0].XID, ID: records[0].Branch, Type: protocol.TypeAT, ResourceID: resource.ID(),
	})
	require.NoError(t, err)
	require.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
	require.Equal(t, before, table(t, db))
}

// writeUndo makes the change in a global transaction, and saves its undo records to file.
func writeUndo(t *testing.T, c undoCase, file string) {
	t.Helper()
	_, db := open(t, c)
	execute(xid.NewContext(t.Context(), "127.0.0.1:8091:1"), t, db, c.change)
	rows, err := db.QueryContext(t.Context(), "SELECT branch_id, xid, context, rollback_info FROM undo_log ORDER BY branch_id")
	require.NoError(t, err)
	defer func() { require.NoError(t, rows.Close()) }()
	var records []undoRecord
	for rows.Next() {
		var r undoRecord
		require.NoError(t, rows.Scan(&r.Branch, &r.XID, &r.Context, &r.Rollback))
		records = append(records, r)
	}
	require.NoError(t, rows.Err())
	text, err := json.MarshalIndent(records, "", "  ")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, append(text, '\n'), 0o644))
}

// open returns a new database with the table, wrapped for AT.
func open(t *testing.T, c undoCase) (rm.Resource, *sql.DB) {
	t.Helper()
	dsn := c.dsn(t)
	plain, err := sql.Open(c.driver, dsn)
	require.NoError(t, err)
	defer func() { require.NoError(t, plain.Close()) }()
	dialect, err := datasource.DialectOf(c.driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, dialect))
	for _, statement := range c.before {
		_, err := plain.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
	var coordinator onlyBranch
	db, err := datasource.Open(t.Context(), &coordinator, datasource.Config{Driver: c.driver, DSN: dsn, Counters: "item.n"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return coordinator.resource, db
}

// execute runs the statements in one local transaction.
func execute(ctx context.Context, t *testing.T, db *sql.DB, statements []string) {
	t.Helper()
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(t, err)
	for _, statement := range statements {
		_, err := tx.ExecContext(ctx, statement)
		require.NoError(t, err, statement)
	}
	require.NoError(t, tx.Commit())
}

// table returns the rows of the item table as text.
func table(t *testing.T, db *sql.DB) []string {
	t.Helper()
	rows, err := db.QueryContext(t.Context(), "SELECT * FROM item ORDER BY id")
	require.NoError(t, err)
	defer func() { require.NoError(t, rows.Close()) }()
	columns, err := rows.Columns()
	require.NoError(t, err)
	var found []string
	for rows.Next() {
		values := make([]any, len(columns))
		for i := range values {
			values[i] = new(any)
		}
		require.NoError(t, rows.Scan(values...))
		var line strings.Builder
		for i, column := range columns {
			fmt.Fprintf(&line, "%s=%#v ", column, *values[i].(*any))
		}
		found = append(found, line.String())
	}
	require.NoError(t, rows.Err())
	return found
}

// onlyBranch is a coordinator that gives every branch the id 1.
type onlyBranch struct{ resource rm.Resource }

func (c *onlyBranch) RegisterResource(_ context.Context, r rm.Resource) error {
	c.resource = r
	return nil
}
func (*onlyBranch) RegisterBranch(context.Context, rm.Registration) (int64, error) { return 1, nil }
func (*onlyBranch) SharesLocks(context.Context) bool                               { return true }
func (*onlyBranch) ReportBranch(context.Context, rm.Report) error                  { return nil }
func (*onlyBranch) CheckLocks(context.Context, string, protocol.BranchType, string, string) error {
	return nil
}
