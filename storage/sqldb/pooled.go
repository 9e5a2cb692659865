package sqldb

import (
	"context"
	"database/sql"
	"fmt"
	"time"
)

// isPooled detects a connection pooler that gives each SQL transaction a different database session, such as PgBouncer
// with pool_mode transaction.
//
// It sets a session variable on one connection, and opens a transaction on a second connection. Behind such a pooler,
// the second connection takes over the session, and the first no longer sees the variable. The timeout is needed
// because a pooler with only one session would block the check forever.
func isPooled(ctx context.Context, db *sql.DB, d *dialect, timeout time.Duration) (pooled bool, err error) {
	if d != postgresqlDialect {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := db.Conn(ctx)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	if _, err := conn.ExecContext(ctx, "SELECT set_config('qiao.session','mine',false)"); err != nil {
		return false, fmt.Errorf("set something in a session: %w", err)
	}
	other, err := db.BeginTx(ctx, nil)
	if err != nil {
		return false, err
	}
	defer func() { _ = other.Rollback() }() // nothing was written
	if _, err := other.ExecContext(ctx, "SELECT 1"); err != nil {
		return false, err
	}
	var found string
	err = conn.QueryRowContext(ctx, "SELECT COALESCE(current_setting('qiao.session',true),'')").Scan(&found)
	return found != "mine", err
}
