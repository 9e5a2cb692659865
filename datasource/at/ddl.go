package at

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
	tables "github.com/qiao-tx/qiao/script/client/at/db"
	"github.com/qiao-tx/qiao/script/ddl"
)

// UndoTableDDL is the script of script/client/at/db that creates the tables AT needs. It changes nothing where the
// tables are.
func UndoTableDDL(d schema.Dialect) (string, error) {
	name := map[schema.Dialect]string{schema.MySQL: "mysql.sql", schema.SQLite: "sqlite.sql", schema.PostgreSQL: "postgresql.sql"}[d]
	if name == "" {
		return "", fmt.Errorf("no undo table is known for %v", d)
	}
	script, err := tables.Scripts.ReadFile(name)
	return string(script), err
}

// CreateUndoTable creates the tables where they are missing. An undo table that is there stays as it is; the error is
// ErrNoUndoTable if it lacks columns.
func CreateUndoTable(ctx context.Context, db *sql.DB, d schema.Dialect) error {
	script, err := UndoTableDDL(d)
	if err != nil {
		return err
	}
	created := ddl.Run(ctx, db, script)
	ask := func(question string) error { return ddl.Ask(ctx, db, question) }
	if err := readUndoTable(ask); err != nil && ask(undoTableThere) == nil {
		return err
	}
	if created != nil {
		return fmt.Errorf("create the undo table: %w", created)
	}
	return nil
}
