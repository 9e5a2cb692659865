package sqlite

import (
	"context"
	"database/sql"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func (*Dialect) QuoteMode(context.Context, dialect.Session) (sqlparse.Mode, error) { return 0, nil }
func (*Dialect) SearchPath(context.Context, dialect.Session) (string, error)       { return "", nil }

// PhantomLevel always returns "". SQLite allows one writer at a time, so no other transaction can insert a phantom row.
func (*Dialect) PhantomLevel(context.Context, dialect.Session, sql.IsolationLevel) (string, error) {
	return "", nil
}

func (*Dialect) ForeignKeysAct(ctx context.Context, s dialect.Session) (bool, error) {
	on, err := s.Query(ctx, "SELECT 1 FROM pragma_foreign_keys WHERE foreign_keys = 1")
	return len(on) > 0, err
}

// ScriptArgs reports whether each statement of a multi-statement text takes its arguments from the start of the list.
// Drivers differ in this, so it runs two statements with a single argument and sees whether that works.
func (*Dialect) ScriptArgs(ctx context.Context, s dialect.Session, withArgs bool) (bool, error) {
	if !withArgs {
		return false, nil
	}
	_, err := s.Exec(ctx, "SELECT ?; SELECT ?", int64(0))
	return err == nil, ctx.Err()
}

func (*Dialect) IsTemporary(ctx context.Context, s dialect.Session, schemaName, table string) (bool, error) {
	if schemaName != "" && !strings.EqualFold(schemaName, "temp") {
		return false, nil
	}
	rows, err := s.Query(ctx, "SELECT 1 FROM temp.sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE", table)
	return len(rows) > 0, err
}

// Function returns the zero value, because SQLite has no stored functions.
func (*Dialect) Function(context.Context, meta.Queryer, dialect.Scratch, sqlparse.Call) (dialect.Function, error) {
	return dialect.Function{}, nil
}
