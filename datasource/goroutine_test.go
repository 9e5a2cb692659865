package datasource_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// The transaction's function debits an account and returns, while the local transaction that credits the other account
// is still open. Run waits for that local transaction if it was started with tm.Go, and otherwise rolls back.
func TestRunAwaitsTheCreditOfAGoroutine(t *testing.T) {
	onShops(t, func(s *shop) {
		transfer := func(credit func(context.Context) error) error {
			x := ""
			err := s.tm.Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
				x = xid.FromContext(ctx)
				s.exec(ctx, "UPDATE item SET n = n - 10 WHERE id = 1")
				return credit(ctx)
			})
			_, waitErr := s.tm.Wait(s.Context(), x)
			require.NoError(s, waitErr)
			return err
		}
		beginCredit := func(ctx context.Context) *sql.Tx {
			tx, err := s.db.BeginTx(context.WithoutCancel(ctx), nil)
			require.NoError(s, err)
			_, err = tx.ExecContext(ctx, "UPDATE other SET n = n + 10")
			require.NoError(s, err)
			return tx
		}
		balances := func() []int {
			return []int{s.number("SELECT n FROM item WHERE id = 1"), s.number("SELECT n FROM other")}
		}

		var late *sql.Tx
		err := transfer(func(ctx context.Context) error {
			late = beginCredit(ctx)
			return nil
		})
		require.ErrorContains(s, err, "was still running when the function or handler returned")
		require.Error(s, late.Commit())
		require.Equal(s, []int{10, 10}, balances())

		require.NoError(s, transfer(func(ctx context.Context) error {
			tx := beginCredit(ctx)
			returning := make(chan struct{})
			defer close(returning)
			return tm.Go(ctx, func(context.Context) error {
				<-returning
				return tx.Commit()
			})
		}))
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
