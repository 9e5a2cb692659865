package datasource_test

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
)

func TestOldUndoRecordsAreNotDeletedSilently(t *testing.T) {
	const day = 24 * time.Hour
	for driver, database := range map[string]func(testing.TB) string{"sqlite": testenv.SQLite, "pgx": testenv.PostgreSQL, "mysql": testenv.MariaDB} {
		t.Run(driver, func(t *testing.T) {
			cfg := datasource.Config{Driver: driver, DSN: database(t)}
			prepared(t, driver, cfg.DSN)
			// purge returns the warnings, and the number of rows that are left.
			purge := func(without client.Safeguard) (warnings string, left int) {
				var log syncbuf.Buffer
				c := new(coordinator)
				cfg.Without, cfg.Log = without, slog.New(slog.NewTextHandler(&log, nil))
				db, err := datasource.Open(t.Context(), c, cfg)
				require.NoError(t, err)
				defer db.Close()
				local := datasource.AllowLocal(t.Context())
				_, err = db.ExecContext(local, "DELETE FROM undo_log")
				require.NoError(t, err)
				for _, r := range []struct {
					xid          string
					days, status int
				}{{"new", 0, 0}, {"recent", 3, 0}, {"old", 9, 0}, {"ancient", 99, 0}, {"marker", 9, 1}} {
					_, err := db.ExecContext(local, fmt.Sprintf("INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified) "+
						"VALUES (1, '%s', '', '', %d, '%s', '%[3]s')", r.xid, r.status, time.Now().Add(-time.Duration(r.days)*day).UTC().Format(time.DateTime)))
					require.NoError(t, err)
				}
				require.NoError(t, c.resources[0].(rm.UndoCleaner).DeleteUndo(t.Context(), 7*day))
				require.NoError(t, db.QueryRow("SELECT COUNT(*) FROM undo_log").Scan(&left))
				return log.String(), left
			}

			warnings, left := purge(client.KeptUndoRecords)
			require.Equal(t, 2, left)
			require.Regexp(t, `deleting old undo records.* transactions=2 xids="(old ancient|ancient old)"`, warnings)
			require.Regexp(t, `qiao doctor.* deleted_after_days=7 transactions=1 xids=recent`, warnings)

			warnings, left = purge(0)
			require.Equal(t, 3, left)
			require.Regexp(t, `deleting old undo records.* transactions=1 xids=ancient`, warnings)
			require.Regexp(t, `qiao doctor.* deleted_after_days=97 transactions=2`, warnings)
		})
	}
}
