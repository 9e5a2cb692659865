package at_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/rm"
)

func TestALocalTransactionJoinsAtItsFirstStatement(t *testing.T) {
	const update = "UPDATE stock SET n = n + 1 WHERE id = 1"
	type first func(context.Context, *sql.Tx) (any, error)
	cases := map[string]first{
		"write": func(ctx context.Context, tx *sql.Tx) (any, error) { return tx.ExecContext(ctx, update) },
		"read": func(ctx context.Context, tx *sql.Tx) (any, error) {
			return nil, tx.QueryRowContext(ctx, "SELECT n FROM stock WHERE id = 1").Scan(new(int))
		},
		"prepare": func(ctx context.Context, tx *sql.Tx) (any, error) { return tx.PrepareContext(ctx, update) },
		"prepared": func(ctx context.Context, tx *sql.Tx) (any, error) {
			stmt, err := tx.Prepare(update)
			if err != nil {
				return nil, err
			}
			return stmt.ExecContext(ctx)
		},
	}
	onEachDialect(t, shortLockWaits, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		each(t, e, cases, func(t *testing.T, _ string, run first) {
			transact := func(ctx context.Context) error {
				tx, err := e.db.Begin()
				require.NoError(t, err)
				ctx, cancel := context.WithCancel(ctx)
				_, err = run(ctx, tx)
				cancel()
				require.NoError(t, err)
				_, err = tx.Exec(update)
				require.NoError(t, err)
				return tx.Commit()
			}
			ctx, x := e.global()
			require.NoError(t, transact(ctx))
			require.ErrorIs(t, transact(at.WithGlobalLocks(t.Context())), rm.ErrLockConflict)
			e.tc.rollback(x)
			require.Equal(t, before, e.dump(allStock))
		})
	})
}

// A statement's arguments are converted before its local transaction joins the global transaction, but must still get
// the XID. An outbox message without its XID would be sent too early.
func TestTheFirstStatementGetsItsOwnXID(t *testing.T) {
	for _, locks := range []bool{false, true} {
		e := onSQLite(t, settings{config: func(c *at.Config) { c.GlobalLocks = locks }},
			"CREATE TABLE message (id INTEGER PRIMARY KEY, xid TEXT)")
		ctx, x := e.global()
		tx, err := e.db.Begin()
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "INSERT INTO message VALUES (1, ?)", wrap.OwnXID(ctx))
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
		require.Equal(t, x+"\n", e.dump("SELECT xid FROM message"))
		e.tc.rollback(x)
		require.Empty(t, e.dump("SELECT xid FROM message"))
	}
}

func TestNothingRunsAfterAFailedJoin(t *testing.T) {
	e := onSQLite(t, settings{config: func(c *at.Config) { c.BusyWait = time.Millisecond }}, stock...)
	before := e.dump(allStock)
	ctx, _ := e.global()
	writer, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	tx, err := e.db.Begin()
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "DELETE FROM stock")
	require.ErrorContains(t, err, "the SQLite file")
	require.NoError(t, writer.Rollback())
	_, err = tx.Exec("DELETE FROM stock")
	require.ErrorIs(t, err, at.ErrMustRollBack)
	require.ErrorIs(t, tx.Commit(), at.ErrMustRollBack)
	require.Equal(t, before, e.dump(allStock))
}
