package datasource_test

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
)

func TestOldUndoRecordsAreKeptAndReported(t *testing.T) {
	const day = 24 * time.Hour
	for driver, database := range map[string]func(testing.TB) string{"sqlite": testenv.SQLite, "pgx": testenv.PostgreSQL, "mysql": testenv.MariaDB} {
		t.Run(driver, func(t *testing.T) {
			cfg := datasource.Config{Driver: driver, DSN: database(t)}
			prepared(t, driver, cfg.DSN)
			var log syncbuf.Buffer
			cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
			c := new(coordinator)
			db, err := datasource.Open(t.Context(), c, cfg)
			require.NoError(t, err)
			defer db.Close()
			for _, r := range []struct {
				xid          string
				days, status int
			}{{"new", 0, 0}, {"recent", 3, 0}, {"ancient", 999, 0}, {"recent marker", 3, 1}, {"old marker", 9, 1}} {
				_, err := db.ExecContext(datasource.AllowLocal(t.Context()), fmt.Sprintf(
					"INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified) VALUES (1, '%s', '', '', %d, '%s', '%[3]s')",
					r.xid, r.status, time.Now().Add(-time.Duration(r.days)*day).UTC().Format(time.DateTime)))
				require.NoError(t, err)
			}

			require.NoError(t, c.resources[0].(rm.UndoCleaner).DeleteUndo(t.Context(), 7*day))
			var left, oldMarkers int
			require.NoError(t, db.QueryRow("SELECT COUNT(*), COUNT(CASE WHEN xid = 'old marker' THEN 1 END) FROM undo_log").Scan(&left, &oldMarkers))
			require.Equal(t, 4, left)
			require.Zero(t, oldMarkers)
			require.Regexp(t, `qiao doctor.* transactions=2 xids="(recent ancient|ancient recent)"`, log.String())
		})
	}
}
