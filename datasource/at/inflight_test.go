package at_test

import (
	"context"
	"database/sql/driver"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// tracked begins a global transaction whose writes are tracked. Its XID is unique in the process.
func (e *env) tracked() (context.Context, *inflight.Scope) {
	x := xid.New("127.0.0.1:8091", rand.Int64())
	group := inflight.Open(x)
	e.t.Cleanup(group.Close)
	return xid.NewContext(e.t.Context(), x), group
}

// seal seals the scope, and returns the error of a tracked write that has failed. No write may be running.
func (e *env) seal(group *inflight.Scope) error {
	e.t.Helper()
	failure, err := group.Seal(e.t.Context(), time.Now())
	require.NoError(e.t, err)
	return failure
}

func TestWritesAreReportedToTheCommit(t *testing.T) {
	const update = "UPDATE stock SET n = n + 1 WHERE id = 1"
	s := settings{
		dsn:    func(c *mysql.Config) { c.MultiStatements = true },
		config: func(c *at.Config) { c.LockWait = patience },
	}
	onEachDialect(t, s, stock, func(t *testing.T, e *env) {
		for _, text := range []string{update, update + "; " + update} {
			for _, outcome := range []error{nil, errors.New("refused")} {
				e.tc.forget()
				ctx, group := e.tracked()
				e.tc.registering = func(context.Context, rm.Registration) error {
					group.Watch()
					e.tc.registering = func(context.Context, rm.Registration) error { return outcome }
					return &rm.LockConflict{}
				}
				_, err := e.db.ExecContext(ctx, text)
				require.ErrorIs(t, err, outcome)
				require.ErrorIs(t, e.seal(group), outcome, "only the last attempt counts")
				_, err = e.db.ExecContext(ctx, text)
				require.ErrorIs(t, err, rm.ErrNotActive)
				e.exec(ctx, "SELECT n FROM stock")
			}
		}

		ctx, group := e.tracked()
		conn, err := e.connector.Connect(ctx)
		require.NoError(t, err)
		_, err = conn.(driver.ConnBeginTx).BeginTx(ctx, driver.TxOptions{})
		require.NoError(t, err)
		_, err = conn.(driver.ExecerContext).ExecContext(ctx, update, nil)
		require.NoError(t, err)
		group.Watch()
		require.NoError(t, conn.Close())
		require.ErrorContains(t, e.seal(group), "connection was closed")
	})
}
