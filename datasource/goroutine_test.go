package datasource_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// The transaction's function debits an account and returns, while a goroutine has not yet ended the local transaction
// that credits the other account. Run must wait for that local transaction.
func TestRunAwaitsTheCreditOfAGoroutine(t *testing.T) {
	onShops(t, func(s *shop) {
		transfer := func(end func(*sql.Tx) error) error {
			ended := make(chan error, 1)
			x := ""
			err := s.tm.Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
				x = xid.FromContext(ctx)
				s.exec(ctx, "UPDATE item SET n = n - 10 WHERE id = 1")
				credit, err := s.db.BeginTx(ctx, nil)
				require.NoError(s, err)
				tm.AddHook(ctx, tm.Hook{BeforeCommit: func(context.Context, tm.Info) {
					go func() { ended <- end(credit) }()
				}})
				_, err = credit.ExecContext(ctx, "UPDATE other SET n = n + 10")
				require.NoError(s, err)
				return nil
			})
			require.NoError(s, <-ended)
			_, waitErr := s.tm.Wait(s.Context(), x)
			require.NoError(s, waitErr)
			return err
		}
		balances := func() []int {
			return []int{s.number("SELECT n FROM item WHERE id = 1"), s.number("SELECT n FROM other")}
		}
		require.ErrorContains(s, transfer((*sql.Tx).Rollback), "still running at the commit, and failed: it was rolled back")
		require.Equal(s, []int{10, 10}, balances())
		require.NoError(s, transfer((*sql.Tx).Commit))
		require.Equal(s, []int{0, 20}, balances())
	})
}

func TestRunDoesNotAwaitReads(t *testing.T) {
	onShops(t, func(s *shop) {
		require.NoError(s, s.tm.Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
			rows, err := s.db.QueryContext(ctx, "SELECT n FROM item")
			require.NoError(s, err)
			s.Cleanup(func() { _ = rows.Close() })
			tx, err := s.db.BeginTx(ctx, nil)
			require.NoError(s, err)
			s.Cleanup(func() { _ = tx.Rollback() })
			return tx.QueryRowContext(ctx, "SELECT n FROM other FOR UPDATE").Scan(new(int))
		}))
	})
}
