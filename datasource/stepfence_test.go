package datasource_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// A fenced saga step is undone only by its compensation. The step must not become an AT or XA branch, and strict mode
// must accept its writes, with or without a global transaction.
func TestFencedStepsOnADataSource(t *testing.T) {
	for name, c := range map[string]struct {
		cfg datasource.Config
		dsn func(testing.TB) string
	}{
		"SQLite":     {datasource.Config{Driver: "sqlite"}, testenv.SQLite},
		"PostgreSQL": {datasource.Config{Driver: "pgx"}, testenv.PostgreSQL},
		"MySQL":      {datasource.Config{Driver: "mysql"}, testenv.MySQL},
		"MariaDB":    {datasource.Config{Driver: "mysql"}, testenv.MariaDB},
		"MariaDB XA": {datasource.Config{Driver: "mysql", Mode: datasource.XA}, testenv.MariaDB},
	} {
		t.Run(name, func(t *testing.T) {
			c.cfg.DSN = c.dsn(t)
			s, _ := openCounter(t, c.cfg)
			require.NoError(t, fence.CreateTable(t.Context(), s.db, c.cfg.Driver))
			newFence := fence.New
			if c.cfg.Driver == "pgx" {
				newFence = fence.NewPostgreSQL
			}
			f, err := newFence(s.db, "")
			require.NoError(t, err)
			run := func(statement string) func(context.Context, *sql.Tx) error {
				return func(ctx context.Context, tx *sql.Tx) error {
					_, err := tx.ExecContext(ctx, statement)
					return err
				}
			}
			global, end := s.begin()
			contexts := map[string]context.Context{"local": t.Context(), "global": global, "saga": xid.WithBranchType(global, xid.TypeSaga)}
			for key, ctx := range contexts {
				for range 2 {
					require.NoError(t, f.Step(ctx, key, "count", run(increment)), key)
				}
			}
			end(false)
			require.Equal(t, 3, s.number("SELECT n FROM counter"))
			for key, ctx := range contexts {
				for range 2 {
					require.NoError(t, f.Compensate(ctx, key, run("UPDATE counter SET n = n - 1")), key)
				}
				require.ErrorIs(t, f.Step(ctx, key, "count", run(increment)), fence.ErrSuspended, key)
			}
			require.Zero(t, s.number("SELECT n FROM counter"))
		})
	}
}
