//go:build linux

package system

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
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
