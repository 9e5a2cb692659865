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
func TestTheRollbackOfARestoredTransactionIsMarkedAsRestored(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		const x = "10.0.0.1:8091:7"
		restored := txn.Restored(storage.State{Revision: 1, Global: storage.Global{ID: 7, Status: protocol.StatusBegin, TimeoutMillis: 60_000}}, time.Now())
		branch := storage.Branch{ID: 8, Type: protocol.TypeAT, Status: protocol.BranchRegistered, ResourceID: "db", ClientID: ours.ClientID}
		require.NoError(t, b.store.apply(&storage.Batch{XID: x, Global: &restored.Global, Add: []storage.Branch{branch}}))
		b.rms.answerWith((*receivedRequest).done)
		require.NoError(t, b.operate(x, operator.Action{Kind: operator.Resume}))
		require.Equal(t, protocol.StatusRollbacked, b.status(x))

		require.True(t, ext.ParseUndoing(b.ask(ours, rollbackOf(x)).head()).Restored)
		require.Empty(t, b.ask(java, rollbackOf(x)).head())
	})
}
