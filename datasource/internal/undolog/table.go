package undolog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	tables "github.com/qiao-tx/qiao/script/client/at/db"
	"github.com/qiao-tx/qiao/script/ddl"
)

// Advice for error messages about an unusable undo_log table.
const (
	addColumnsAdvice = "the table undo_log is there, but lacks columns: add them as `qiao undo-table --print` shows them; " +
		"or, if it is empty, drop it and run `qiao undo-table`"
	// A server may deny access whether the table exists or not.
	grantPrivilegesAdvice = "grant the user of the data source SELECT, INSERT, UPDATE and DELETE on undo_log, if it is there; " +
		"otherwise " + dialect.CreateTables
)

// probeTable succeeds if the table exists. probeColumns succeeds only if it also has all required columns.
const (
	probeTable   = "SELECT 1 FROM undo_log WHERE 1 = 0"
	probeColumns = "SELECT " + dialect.UndoColumns + " FROM undo_log WHERE 1 = 0"
)

// DDL returns the script that creates AT's tables where they are missing.
func DDL(d schema.Dialect) (string, error) {
	script, err := tables.Scripts.ReadFile(strings.ToLower(d.String()) + ".sql")
	if err != nil {
		return "", fmt.Errorf("no undo table is known for %v", d)
	}
	return string(script), nil
}

// Create runs the script from DDL. It returns dialect.ErrNoUndoTable if the table already exists but lacks columns.
func Create(ctx context.Context, db *sql.DB, d schema.Dialect) error {
	script, err := DDL(d)
	if err != nil {
		return err
	}
	createErr := ddl.Run(ctx, db, script)
	columnsErr := ddl.Ask(ctx, db, probeColumns)
	if columnsErr != nil && ddl.Ask(ctx, db, probeTable) == nil { // the table exists, but lacks columns
		return unusableTableError(columnsErr, addColumnsAdvice)
	}
	if createErr != nil {
		return fmt.Errorf("create the undo table: %w", createErr)
	}
	return nil
}

// openTable checks that undo_log is usable. If it is not, the error says how to fix that.
func openTable(ctx context.Context, s dialect.Session, d dialect.Dialect) (dialect.UndoTable, error) {
	_, err := s.Query(ctx, probeColumns)
	if err == nil {
		return d.OpenUndoTable(ctx, s)
	}
	if d.Classify(err).Is(dialect.Denied) {
		return nil, unusableTableError(err, grantPrivilegesAdvice)
	}
	if _, tableErr := s.Query(ctx, probeTable); tableErr == nil {
		return nil, unusableTableError(err, addColumnsAdvice)
	}
	return nil, unusableTableError(err, dialect.CreateTables)
}

// Explain adds advice to an error that says that undo_log does not exist, and returns other errors unchanged. The table
// can disappear when a migration tool drops the tables that it does not know.
func Explain(err error) error {
	if errors.Is(err, meta.ErrNoTable) || sqlerr.NoTable(err) {
		return unusableTableError(err, dialect.CreateTables)
	}
	return err
}

func unusableTableError(cause error, remedy string) error {
	return fmt.Errorf("%w: %w; %s", dialect.ErrNoUndoTable, cause, remedy)
}
