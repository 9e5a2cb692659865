//go:build linux

package system

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/tm"
)

func (b *forgetfulBank) setupOnce(hooks ...tm.Hook) *qiao.Once[string] {
	once, err := qiao.SetupOnceWith[string](b.t.Context(), b.q, b.own, qiao.OnceConfig{Options: qiao.Options{Name: "pay", Hooks: hooks}})
	require.NoError(b.t, err)
	return once
}

// pay debits Ann once for the key "k". It returns result if its own function has run.
func (b *forgetfulBank) pay(once *qiao.Once[string], result string) (string, error) {
	ctx, cancel := context.WithTimeout(b.t.Context(), 20*time.Second)
	defer cancel()
	return once.Run(ctx, "k", func(ctx context.Context) (string, error) {
		b.debit(ctx, "ann")
		return result, nil
	})
}

func TestARepeatNeitherTrustsNorChangesALostKey(t *testing.T) {
	b := openForgetfulBank(t)
	repeats := b.setupOnce()
	first := b.setupOnce(tm.Hook{BeforeCommit: func(context.Context, tm.Info) {
		b.restartOn(t.TempDir())
		_, err := b.pay(repeats, "double click")
		assert.ErrorIs(t, err, qiao.ErrHeuristic)
		assert.ErrorContains(t, err, "qiao doctor --dsn")
	}})
	_, err := b.pay(first, "first")
	require.ErrorIs(t, err, tm.ErrRolledBack)

	result, err := b.pay(repeats, "retry")
	require.NoError(t, err)
	assert.Equal(t, "retry", result)
	assert.Equal(t, [3]int{70, 100, 100}, b.balances())
}

func TestAKeyStaysRefusedWhileLostWorkOfACallMayRemain(t *testing.T) {
	b := openForgetfulBank(t)
	once := b.setupOnce()
	var x string
	_, err := once.Run(t.Context(), "k", func(ctx context.Context) (string, error) {
		x = xid.FromContext(ctx)
		b.debit(ctx, "ann")
		b.call(ctx, "/")
		b.restartOn(t.TempDir())
		return "", errDeclined
	})
	require.ErrorIs(t, err, qiao.ErrHeuristic)

	_, err = b.pay(once, "retry")
	require.ErrorIs(t, err, qiao.ErrHeuristic)
	assert.ErrorContains(t, err, x)
	assert.Equal(t, [3]int{100, 100, 100}, b.balances(), "all but the key is undone")

	_, err = b.own.ExecContext(qiao.AllowLocal(t.Context()), "DELETE FROM qiao_once; DELETE FROM undo_log")
	require.NoError(t, err)
	result, err := b.pay(once, "after the repair")
	require.NoError(t, err)
	assert.Equal(t, "after the repair", result)
}

// useXA gives the initiator a PostgreSQL database under XA.
func (b *forgetfulBank) useXA() {
	db, err := b.q.OpenDBWith(b.t.Context(), qiao.DBConfig{Driver: "pgx", DSN: testenv.PostgreSQL(b.t), Mode: datasource.XA})
	require.NoError(b.t, err)
	b.own = db
}

// rollBackPrepared rolls back the only prepared branch of the initiator's database, as an operator would.
func (b *forgetfulBank) rollBackPrepared() {
	var gid string
	require.NoError(b.t, b.own.QueryRow("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()").Scan(&gid))
	_, err := b.own.ExecContext(qiao.AllowLocal(b.t.Context()), "ROLLBACK PREPARED '"+gid+"'")
	require.NoError(b.t, err)
}

// loseBeforeConfirm calls run with a try whose confirm fails, and empties the coordinator's store during that confirm.
func (b *forgetfulBank) loseBeforeConfirm(run func(try func(context.Context) error)) {
	confirming, confirmBegan := context.WithCancel(b.t.Context())
	defer confirmBegan()
	nothing := func(context.Context, int) error { return nil }
	seats, err := tcc.Register(b.t.Context(), b.q.Client().RM(), tcc.Action[int]{
		Name: "seats", Try: nothing, Cancel: nothing, Confirm: func(context.Context, int) error { confirmBegan(); return errDeclined },
	})
	require.NoError(b.t, err)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { run(func(ctx context.Context) error { return seats.Try(ctx, 1) }) })
	select {
	case <-confirming.Done():
	case <-time.After(time.Minute):
		b.t.Error("the transaction has not committed")
	}
	b.restartOn(b.t.TempDir())
}

// repeat calls the key "k" with a function that only returns "repeat".
func (b *forgetfulBank) repeat(once *qiao.Once[string]) (string, error) {
	ctx, cancel := context.WithTimeout(b.t.Context(), 20*time.Second)
	defer cancel()
	return once.Run(ctx, "k", func(context.Context) (string, error) { return "repeat", nil })
}

func TestARepeatReportsNoSuccessWhileALostTryIsHeld(t *testing.T) {
	for _, mode := range []string{"AT", "XA"} {
		t.Run(mode, func(t *testing.T) {
			b := openForgetfulBank(t)
			if mode == "XA" {
				b.useXA()
			}
			once := b.setupOnce()
			b.loseBeforeConfirm(func(try func(context.Context) error) {
				_, _ = once.Run(t.Context(), "k", func(ctx context.Context) (string, error) { return "first", try(ctx) })
			})
			_, err := b.repeat(once)
			require.ErrorIs(t, err, qiao.ErrHeuristic)
			if mode == "XA" {
				b.rollBackPrepared()
			}
		})
	}
}

func TestUnderXAALostHiddenKeyFailsUntilItIsRepaired(t *testing.T) {
	b := openForgetfulBank(t)
	b.useXA()
	once := b.setupOnce()
	var x string
	b.loseBeforeConfirm(func(try func(context.Context) error) {
		_ = b.q.Run(t.Context(), "outer", func(ctx context.Context) error {
			x = xid.FromContext(ctx)
			assert.NoError(t, try(ctx)) // It is confirmed first, so the key's branch stays prepared.
			_, err := once.Run(ctx, "k", func(context.Context) (string, error) { return "first", nil })
			return err
		})
	})
	_, err := b.repeat(once)
	assert.ErrorIs(t, err, qiao.ErrHeuristic)
	assert.ErrorContains(t, err, x)

	b.rollBackPrepared()
	result, err := b.repeat(once)
	require.NoError(t, err)
	assert.Equal(t, "repeat", result)
}

func TestACommittedKeyOutlivesTheCoordinatorsStore(t *testing.T) {
	b := openForgetfulBank(t)
	once := b.setupOnce()
	_, err := b.pay(once, "first")
	require.NoError(t, err)
	var x string
	require.NoError(t, b.own.QueryRow("SELECT xid FROM qiao_once WHERE part = 0").Scan(&x))
	b.awaitEnd(x, protocol.StatusCommitted)
	expectFirst := func() {
		t.Helper()
		result, err := b.pay(once, "repeat")
		require.NoError(t, err)
		assert.Equal(t, "first", result)
	}

	local := qiao.AllowLocal(t.Context())
	_, err = b.own.ExecContext(local, "INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified) "+
		"VALUES (1, ?, '', '', 0, CURRENT_TIMESTAMP, CURRENT_TIMESTAMP)", x)
	require.NoError(t, err)
	expectFirst() // A record still awaits its deletion.
	_, err = b.own.ExecContext(local, "DELETE FROM undo_log")
	require.NoError(t, err)
	b.restartOn(t.TempDir())
	expectFirst()
}
