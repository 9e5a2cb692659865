package xa_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/rm"
)

func TestJoinAtTheFirstStatement(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		for i, end := range []func(string){e.rollback, e.commit} {
			ctx, x := e.beginGlobal()
			tx, err := e.db.Begin()
			require.NoError(t, err)
			either := []context.Context{ctx, t.Context()}
			prepared, err := tx.PrepareContext(either[i], credit)
			require.NoError(t, err)
			_, err = prepared.ExecContext(either[1-i])
			require.NoError(t, err)
			_, err = tx.Exec(credit)
			require.NoError(t, err)
			require.NoError(t, tx.Commit())
			require.Len(t, e.inDoubt(x), 1)
			assert.Equal(t, "100 100 100", e.balances())
			end(x)
		}

		ctx, x := e.beginGlobal()
		tx, err := e.db.BeginTx(t.Context(), &sql.TxOptions{ReadOnly: true})
		require.NoError(t, err)
		require.NoError(t, tx.QueryRowContext(ctx, "SELECT 1").Scan(new(int)))
		_, err = tx.ExecContext(ctx, credit)
		require.Error(t, err, "it keeps its options")
		require.NoError(t, tx.Rollback())
		require.Empty(t, e.tc.branchesOf(x))

		e.tc.refuse = rm.ErrNotActive
		tx, err = e.db.Begin()
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, credit)
		require.ErrorIs(t, err, rm.ErrNotActive)
		_, err = tx.Exec(credit)
		require.ErrorIs(t, err, xa.ErrMustRollBack, "it must not autocommit")
		require.ErrorIs(t, tx.Commit(), xa.ErrMustRollBack)
		assert.Equal(t, "100 120 100", e.balances())
		e.requireClean()
	})
}

func TestOneConnForSeveralTransactions(t *testing.T) {
	onMySQL(t, xa.Config{Hold: testTimeout}, func(t *testing.T, e *env) {
		conn, err := e.db.Conn(t.Context())
		require.NoError(t, err)
		_, err = conn.ExecContext(t.Context(), "SET @amount = 7")
		require.NoError(t, err)
		for _, end := range []func(string){e.commit, e.rollback, e.commit, e.commit} {
			ctx, x := e.beginGlobal()
			_, err = conn.ExecContext(ctx, "UPDATE account SET balance = balance + @amount WHERE id = ?", 1)
			require.NoError(t, err)
			end(x)
			e.exec(t.Context(), "SET @amount = 1000") // on another session
		}
		assert.Equal(t, "121 100 100", e.balances())

		ctx, x := e.beginGlobal()
		_, err = conn.ExecContext(ctx, credit)
		require.NoError(t, err)
		_, err = conn.ExecContext(ctx, "UPDATE account SET balance = @amount WHERE id = 3")
		require.ErrorIs(t, err, driver.ErrBadConn, "no other session has its variables")
		e.commit(x)
		assert.Equal(t, "121 110 100", e.balances())
	})
}

func TestCloseWhenTheDriverBlocks(t *testing.T) {
	e := openPostgres(t, xa.Config{})
	e.inner = closeHookConnector{e.inner, func(inner driver.Conn) error {
		<-t.Context().Done()
		return inner.Close()
	}}
	require.ErrorIs(t, e.reopen(xa.Config{}).db.Close(), context.DeadlineExceeded)
}

// Close does not wait for a statement or a phase-two request that is blocked in the database.
func TestCloseOnABlockedDatabase(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		own, f := e.breakable(xa.Config{Hold: testTimeout})
		ctx, x := own.beginGlobal()
		conn, err := own.db.Conn(ctx)
		require.NoError(t, err)
		prepared, err := conn.PrepareContext(ctx, credit)
		require.NoError(t, err)
		_, err = prepared.ExecContext(ctx)
		require.NoError(t, err)
		blocked := make(chan struct{})
		unblock := make(chan struct{})
		f.set(func(query string, run func() error) error {
			if strings.Contains(query, "COMMIT") {
				close(blocked)
				<-unblock
			}
			return run()
		})
		var phaseTwo sync.WaitGroup
		phaseTwo.Go(func() { _, _ = own.connector.Resource().Commit(t.Context(), own.onlyBranch(x)) })
		<-blocked
		waiting := own.start(t.Context(), credit)
		e.awaitLockWait()
		require.NoError(t, prepared.Close())
		require.NoError(t, conn.Close())
		require.NoError(t, own.db.Close())
		close(unblock)
		phaseTwo.Wait()
		require.NoError(t, <-waiting)
		assert.Equal(t, "100 120 100", e.balances())
	})
}

// If the context is cancelled just as a statement's result arrives, the driver closes the connection, and only the
// prepare notices. The error must still match the context's error.
func TestACancelledCallMatchesItsContext(t *testing.T) {
	type lender interface {
		Lend(context.Context, func(any) error) error
	}
	onMySQL(t, xa.Config{}, func(t *testing.T, e *env) {
		ctx, x := e.beginGlobal()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		conn, err := e.db.Conn(ctx)
		require.NoError(t, err)
		defer conn.Close()
		err = conn.Raw(func(c any) error {
			return c.(lender).Lend(ctx, func(inner any) error {
				cancel()
				return inner.(driver.Conn).Close()
			})
		})
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, driver.ErrBadConn, "database/sql would repeat the call")
		require.Empty(t, e.inDoubt(x))
	})
}
