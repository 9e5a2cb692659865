package mysql

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// probeTimeLimits lifts the server's limit on the time of statements for AT's own sessions. A rollback that it interrupts
// would never finish.
func (d *Dialect) probeTimeLimits(ctx context.Context, s dialect.Session) {
	d.timesSelects = d.trySetting(ctx, s, "max_execution_time = 0")
	d.trySetting(ctx, s, "max_statement_time = 0") // MariaDB's, which is for writes too
}

// trySetting reports whether the server has a setting, which AT's own sessions then get.
func (d *Dialect) trySetting(ctx context.Context, s dialect.Session, setting string) bool {
	_, err := s.Exec(ctx, "SET "+setting)
	if err == nil {
		d.settings += ", " + setting
	}
	return err == nil
}

var _ dialect.SelectTimer = (*Dialect)(nil)

// Untimed allows 24 days, because 0 would stand for the session's max_execution_time.
func (d *Dialect) Untimed(query string, mode sqlparse.Mode) string {
	if !d.timesSelects {
		return query
	}
	return sqlparse.WithHint(mode, query, "MAX_EXECUTION_TIME(2147483647)")
}
