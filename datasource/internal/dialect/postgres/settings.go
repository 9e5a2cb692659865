package postgres

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func (*Dialect) QuoteMode(context.Context, dialect.Session) (sqlparse.Mode, error) { return 0, nil }
func (*Dialect) ForeignKeysAct(context.Context, dialect.Session) (bool, error)     { return true, nil }

// PhantomLevel always returns "". A statement returns each row that it changed, so AT cannot miss a row at any
// isolation level.
func (*Dialect) PhantomLevel(context.Context, dialect.Session, sql.IsolationLevel) (string, error) {
	return "", nil
}

func (*Dialect) ScriptArgs(_ context.Context, _ dialect.Session, withArgs bool) (bool, error) {
	if withArgs {
		return false, sqlparse.Refuse("several statements in one text with arguments, which PostgreSQL does not prepare", "run them one by one")
	}
	return false, nil
}

func (*Dialect) Isolation(ctx context.Context, s dialect.Session) (string, error) {
	return dialect.QueryText(ctx, s, "SELECT current_setting('transaction_isolation')")
}
