package coordinator

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// The initiator asks only after an operator has rolled back the branches that the backup had.
func TestTheRollbackOfARestoredTransactionSaysSo(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		x := b.begin(time.Minute)
		b.register(x, protocol.TypeAT, "db", "t:7")
		restored := txn.Restored(b.load(x), time.Now())
		require.NoError(t, b.store.apply(&storage.Batch{XID: x, Revision: restored.Revision, Global: &restored.Global}))
		b.rms.answerWith((*receivedRequest).done)
		require.NoError(t, b.operate(x, operator.Action{Kind: operator.Resume}))
		require.Equal(t, protocol.StatusRollbacked, b.status(x))

		require.True(t, ext.ParseUndoing(b.ask(ours, rollbackOf(x)).head()).Restored)
		require.Empty(t, b.ask(java, rollbackOf(x)).head())
	})
}
