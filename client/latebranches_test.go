package client_test

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
)

// seataTransaction is a transaction on a fake of Seata's server, which accepts branches even during the rollback.
type seataTransaction struct {
	t  *testing.T
	tc *fakeTC
	rm rm.Coordinator
}

// newSeataTransaction returns a transaction with the branches 1 and 2.
func newSeataTransaction(t *testing.T) seataTransaction {
	tc := reserveTC(t)
	tc.java = true
	tc.start()
	var lastID atomic.Int64
	tc.on(func(r rpc.Request) (answer, bool) {
		if r.Message.TypeCode() != protocol.TypeBranchRegister {
			return answer{}, false
		}
		return answer{message: &protocol.BranchRegisterResult{TxResult: protocol.OK(), BranchID: lastID.Add(1)}}, true
	})
	tx := seataTransaction{t, tc, open(t, client.Config{}, tc).RM()}
	require.NoError(t, tx.rm.RegisterResource(t.Context(), &resource{id: "db"}))
	require.NoError(t, tx.register())
	require.NoError(t, tx.register())
	return tx
}

func (tx seataTransaction) register() error {
	_, err := tx.rm.RegisterBranch(tx.t.Context(), rm.Registration{XID: "h:1:2", Type: protocol.TypeAT, ResourceID: "db", LockKey: "account:1"})
	return err
}

func (tx seataTransaction) rollBack(id int64) protocol.BranchStatus {
	request := &protocol.BranchRollback{BranchOrder: protocol.BranchOrder{XID: "h:1:2", BranchID: id, ResourceID: "db"}}
	response, err := tx.tc.connection().Call(tx.t.Context(), request, nil)
	require.NoError(tx.t, err)
	return response.Message.(*protocol.BranchRollbackResult).Status
}

func TestABranchThatSeataAcceptsDuringTheRollbackIsRefused(t *testing.T) {
	tx := newSeataTransaction(t)
	assert.Equal(t, protocol.BranchPhaseTwoRollbacked, tx.rollBack(2))
	assert.Equal(t, protocol.BranchPhaseTwoRollbacked, tx.rollBack(1))
	assert.ErrorIs(t, tx.register(), rm.ErrNotActive)
}

func TestARollbackThatSkipsABranchIsRetriedOnce(t *testing.T) {
	tx := newSeataTransaction(t)
	assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, tx.rollBack(1))
	assert.Equal(t, protocol.BranchPhaseTwoRollbacked, tx.rollBack(1), "another process may have rolled back branch 2")
}

func TestARollbackMaySkipAFailedBranch(t *testing.T) {
	tx := newSeataTransaction(t)
	require.NoError(t, tx.rm.ReportBranch(t.Context(), rm.Report{
		Branch: rm.Branch{XID: "h:1:2", ID: 2, ResourceID: "db"}, Status: protocol.BranchPhaseOneFailed,
	}))
	assert.Equal(t, protocol.BranchPhaseTwoRollbacked, tx.rollBack(1))
}
