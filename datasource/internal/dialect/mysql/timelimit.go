package mysql

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// probeTimeLimits disables the server's statement timeouts for AT's internal sessions. A rollback that always ran into
// a timeout would never finish.
func (d *Dialect) probeTimeLimits(ctx context.Context, s dialect.Session) {
	d.hasMaxExecutionTime = d.trySetting(ctx, s, "max_execution_time = 0")
	d.trySetting(ctx, s, "max_statement_time = 0") // MariaDB's timeout, which also applies to writes
}

// trySetting runs SET with the given assignment, and reports whether the server accepted it. If so, all of AT's
// internal sessions get the setting.
func (d *Dialect) trySetting(ctx context.Context, s dialect.Session, setting string) bool {
	_, err := s.Exec(ctx, "SET "+setting)
	if err == nil {
		d.extraSettings += ", " + setting
	}
	return err == nil
}

var _ dialect.SelectTimer = (*Dialect)(nil)

// Untimed adds a hint that sets the query's timeout to 24 days. A hint of 0 would not work, because it stands for the
// session's max_execution_time.
func (d *Dialect) Untimed(query string, mode sqlparse.Mode) string {
	if !d.hasMaxExecutionTime {
		return query
	}
	return sqlparse.WithHint(mode, query, "MAX_EXECUTION_TIME(2147483647)")
}
