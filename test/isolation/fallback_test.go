package isolation

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// These tests are about the fallback: preset 2 with a coordinator that does not track reads.

// untracked hides a coordinator's tracking of reads. With shares, it stands for Qiao 0.5.0 on the embedded log. Without,
// it stands for a SQL or Redis store.
type untracked struct {
	rm.Coordinator
	shares bool
}

func (c untracked) Unwrap() rm.Coordinator                  { return c.Coordinator }
func (c untracked) SharesLocks(context.Context) bool        { return c.shares }
func (untracked) TracksReads(context.Context) (bool, error) { return false, nil }

func (untracked) CheckRead(context.Context, string, string, string, ext.CheckDecided, ext.CheckRead) (ext.Decided, ext.ReadChecked, error) {
	return ext.Decided{}, ext.ReadChecked{}, errors.ErrUnsupported
}

func (untracked) CheckWrites(context.Context, string, string, ext.CheckWrites) (*ext.StaleWrite, error) {
	return nil, errors.ErrUnsupported
}

// useFallback replaces b.db with a data source under preset 2 whose coordinator does not track reads. The result does
// not include the warning about the fallback itself.
func (b *bank) useFallback(t *testing.T, shares bool, cfg datasource.Config) *warnings {
	cfg.Counters = "account.n, wallet.n"
	w := b.useCoordinator(t, untracked{numberedRM(t, b.nodes[0], 2), shares}, cfg)
	ctx, end := b.begin(t)
	defer end()
	run(ctx, t, b.db, "SELECT * FROM pg_fees")
	require.Len(t, w.take(), 1)
	return w
}

func TestTheFallbackLocksRowsWithCounters(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		run(t.Context(), t, b.usual, createWallet)
		w := b.useFallback(t, false, datasource.Config{LockWait: time.Millisecond})
		reader, end := b.begin(t)
		defer end()
		writer, end := b.begin(t)
		defer end()
		run(reader, t, b.db, "SELECT version FROM account WHERE id = 1")
		assert.ErrorIs(t, autocommit("UPDATE account SET version = version + 1 WHERE id = 1")(writer, b.db), rm.ErrLockConflict)
		assert.Empty(t, w.take())
	})
}
