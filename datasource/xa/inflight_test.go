package xa_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// decider is a fake coordinator that runs phase two when the transaction manager commits or rolls back.
type decider struct {
	tm.Coordinator
	e *env
}

func (d decider) Begin(context.Context, string, time.Duration) (string, error) {
	_, x := d.e.beginGlobal()
	return x, nil
}

func (d decider) Commit(_ context.Context, x string) (protocol.GlobalStatus, error) {
	d.e.commit(x)
	return protocol.StatusCommitted, nil
}

func (d decider) Rollback(_ context.Context, x string) (protocol.GlobalStatus, error) {
	d.e.rollback(x)
	return protocol.StatusRollbacked, nil
}

// The transaction's function debits an account and returns, while a local transaction with the credit is still open.
// Both changes commit if that local transaction is ended with tm.Go. Otherwise neither does.
func TestRunAwaitsABranch(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		transfer := func(handOver func(context.Context, *sql.Tx) error) error {
			return tm.New(decider{e: e}).Run(t.Context(), tm.Options{Name: "transfer"}, func(ctx context.Context) error {
				e.change(ctx, 1, -10)
				tx, err := e.db.BeginTx(context.WithoutCancel(ctx), nil)
				require.NoError(t, err)
				_, err = tx.ExecContext(ctx, credit)
				require.NoError(t, err)
				return handOver(ctx, tx)
			})
		}

		var late *sql.Tx
		err := transfer(func(_ context.Context, tx *sql.Tx) error {
			late = tx
			return nil
		})
		require.ErrorContains(t, err, "an XA branch on")
		require.Error(t, late.Commit())
		assert.Equal(t, "100 100 100", e.balances())

		require.NoError(t, transfer(func(ctx context.Context, tx *sql.Tx) error {
			returning := make(chan struct{})
			defer close(returning)
			return tm.Go(ctx, func(context.Context) error {
				<-returning
				return tx.Commit()
			})
		}))
		assert.Equal(t, "90 110 100", e.balances())
	})
}

func TestWhatACommitAwaits(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		e.exec(t.Context(), "CREATE FUNCTION spend() RETURNS INT "+map[bool]string{false: "DETERMINISTIC"}[e.server == "PostgreSQL"]+" RETURN 1")
		expired, cancel := context.WithCancel(t.Context())
		cancel()
		queries := map[string]bool{
			credit: true, "SELECT spend()": true, "SAVEPOINT a": false,
			"SELECT COUNT(*) FROM account WHERE id IN (1, 2) AND (balance > 0)": false,
			"SELECT id FROM account FOR UPDATE":                                 false,
		}
		if e.server == "MariaDB" {
			queries["SET STATEMENT max_statement_time = 9 FOR "+credit] = true
		}
		for query, awaited := range queries {
			ctx, x := e.beginGlobal()
			group := inflight.Open(x)
			defer group.Close()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.Exec(query)
			require.NoError(t, err)
			_, err = group.Seal(expired, time.Now().Add(testTimeout))
			if assert.Equal(t, awaited, err != nil, query) && !awaited {
				_, err = tx.Exec(credit)
				assert.ErrorIs(t, err, rm.ErrNotActive)
			}
			require.NoError(t, tx.Rollback())
			assert.ErrorIs(t, <-e.start(ctx, credit), rm.ErrNotActive)
			assert.Len(t, e.tc.branchesOf(x), 1, "a late write registers no branch")
		}

		for cause, end := range map[string]func(c driver.Conn, x string){
			"connection was closed": func(c driver.Conn, _ string) { _ = c.Close() },
			"rolling back":          func(_ driver.Conn, x string) { e.rollback(x) },
		} {
			ctx, x := e.beginGlobal()
			group := inflight.Open(x)
			defer group.Close()
			c, err := e.connector.Connect(ctx)
			require.NoError(t, err)
			defer c.Close()
			_, err = c.(modernConn).BeginTx(ctx, driver.TxOptions{})
			require.NoError(t, err)
			_, err = c.(modernConn).ExecContext(ctx, credit, nil)
			require.NoError(t, err)
			group.Watch()
			end(c, x)
			failure, err := group.Seal(expired, time.Now().Add(testTimeout))
			require.NoError(t, err)
			assert.ErrorContains(t, failure, cause)
		}
	})
}

// Only the database can detect that a view calls a function that writes.
func TestAQueryThatTheDatabaseFindsToWriteIsAWrite(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		body := "DETERMINISTIC BEGIN " + credit + "; RETURN 1; END"
		if e.server == "PostgreSQL" {
			body = "LANGUAGE sql AS '" + credit + " RETURNING 1'"
		}
		e.exec(t.Context(), "CREATE FUNCTION spend() RETURNS INT "+body)
		e.exec(t.Context(), "CREATE VIEW spent AS SELECT spend() AS n")
		ctx, x := e.beginGlobal()
		group := inflight.Open(x)
		defer group.Close()
		_, err := group.Seal(t.Context(), time.Now().Add(testTimeout))
		require.NoError(t, err)
		assert.ErrorIs(t, e.db.QueryRowContext(ctx, "SELECT n FROM spent").Scan(new(int)), rm.ErrNotActive)
	})
}
