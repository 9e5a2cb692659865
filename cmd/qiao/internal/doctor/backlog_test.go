package doctor

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// A database without outbox or saga tables must produce no finding. Each database reports a missing table with a
// different error, so the test uses real databases.
func TestBacklogsOfRealDatabases(t *testing.T) {
	for driver, newDatabase := range map[string]func(testing.TB) string{"mysql": testenv.MariaDB, "pgx": testenv.PostgreSQL} {
		t.Run(driver, func(t *testing.T) {
			ctx := t.Context()
			db, err := sql.Open(driver, newDatabase(t))
			require.NoError(t, err)
			defer db.Close()
			d := doctor{Config: Config{Driver: driver}}
			d.checkOutbox(ctx, db)
			d.checkSagaLog(ctx, db)
			require.Empty(t, d.findings)

			require.NoError(t, datasource.CreateUndoTable(ctx, db, dialects[driver]))
			require.NoError(t, outbox.CreateTables(ctx, db, driver))
			require.NoError(t, sagalog.CreateTables(ctx, db))
			d.checkOutbox(ctx, db)
			d.checkSagaLog(ctx, db)
			require.Len(t, d.findings, 2)
			for _, f := range d.findings {
				require.True(t, f.OK && f.Remedy == "", f.Found)
			}
		})
	}
}
