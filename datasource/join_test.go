package datasource_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
)

func TestTheFirstStatementChoosesTheMode(t *testing.T) {
	const update = "UPDATE other SET n = n + 1"
	onShops(t, func(s *shop) {
		stmt, err := s.db.Prepare(update)
		require.NoError(s, err)
		defer stmt.Close()
		for _, exec := range []func(context.Context, *sql.Tx) (sql.Result, error){
			func(ctx context.Context, tx *sql.Tx) (sql.Result, error) { return tx.ExecContext(ctx, update) },
			func(ctx context.Context, tx *sql.Tx) (sql.Result, error) { return tx.Stmt(stmt).ExecContext(ctx) },
		} {
			global, end := s.begin()
			tx, err := s.db.Begin()
			require.NoError(s, err)
			_, err = exec(datasource.AllowLocal(s.Context()), tx)
			require.NoError(s, err)
			_, err = exec(datasource.WithXA(global), tx)
			require.ErrorIs(s, err, datasource.ErrMismatch, "too late to join")
			require.NoError(s, tx.Rollback())

			for _, mode := range []context.Context{global, datasource.WithXA(global)} {
				tx, err := s.db.Begin()
				require.NoError(s, err)
				ctx, cancel := context.WithCancel(mode)
				_, err = exec(ctx, tx)
				cancel()
				require.NoError(s, err)
				_, err = tx.Exec(update)
				require.NoError(s, err)
				require.NoError(s, tx.Commit())
				require.Equal(s, 12, s.number("SELECT n FROM other"), "only AT's changes show before the end")
			}
			end(false)
			require.Equal(s, 10, s.number("SELECT n FROM other"))
		}
	})
}
