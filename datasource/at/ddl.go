package at

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// UndoTableDDL returns the SQL script, from script/client/at/db, that creates the tables AT needs. The script leaves
// existing tables unchanged.
func UndoTableDDL(d schema.Dialect) (string, error) {
	return undolog.DDL(d)
}

// CreateUndoTable creates the tables that AT needs, if they are missing. It leaves an existing undo table unchanged,
// and returns ErrNoUndoTable if that table lacks columns.
func CreateUndoTable(ctx context.Context, db *sql.DB, d schema.Dialect) error {
	return undolog.Create(ctx, db, d)
}
