package peers

import (
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

const goWriter = "stock:10.0.0.1:1"

// undoer connects a client that answers every rollback with status.
func (w *world) undoer(t *testing.T, node, application string, can ext.Capabilities, status protocol.BranchStatus) *Channel {
	conn := &fakeConn{answer: func(protocol.Message) (protocol.Message, error) {
		return &protocol.BranchRollbackResult{BranchOutcome: protocol.BranchOutcome{Status: status}}, nil
	}}
	c := w.OpenRemote(node, conn, netip.AddrPortFrom(netip.MustParseAddr("10.0.0.1"), uint16(1+w.lastNumber)))
	c.SetCapabilities(can)
	_, err := c.RegisterRM(&protocol.Identity{ApplicationID: application}, "db", false)
	require.NoError(t, err)
	return c
}

func (w *world) undo(reach txn.Reach) (result *protocol.BranchRollbackResult, err error) {
	w.Send("db", goWriter, reach, &protocol.BranchRollback{}, time.Second, func(m protocol.Message, why error) {
		result, _ = m.(*protocol.BranchRollbackResult)
		err = why
	})
	return result, err
}

func TestWhoUndoesABranchOfGo(t *testing.T) {
	for _, c := range []struct {
		name, node, application string
		can                     ext.Capabilities
		isGo                    bool
	}{
		{"Java under the writer's id", "", "stock", 0, false},
		{"Java at another node", "b", "stock", ext.Listed, false},
		{"Java with extensions", "", "stock", ext.Extended | ext.Listed | ext.SeataUndo, false},
		{"Go under another id", "", "other", ext.Client, true},
		{"Go at another node", "b", "other", ext.Client, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld()
			w.undoer(t, c.node, c.application, c.can, protocol.BranchPhaseTwoRollbackFailedUnretryable)
			result, err := w.undo(txn.GoFirst)
			require.NoError(t, err)
			_, err = w.undo(txn.GoOnly)
			if c.isGo {
				require.NoError(t, err)
				require.Equal(t, protocol.BranchPhaseTwoRollbackFailedUnretryable, result.Status)
				return
			}
			require.ErrorContains(t, err, waitForGoAdvice)
			require.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, result.Status)
			require.Contains(t, result.Message, waitForGoAdvice)
			far := w.undoer(t, "c", "third", ext.Client, protocol.BranchPhaseTwoRollbacked)
			require.Same(t, far, w.choose("db", goWriter, txn.GoFirst))
		})
	}
}

func TestJavaDoesNotReplaceAFailingGoService(t *testing.T) {
	w := newWorld()
	w.undoer(t, "", "stock", ext.Client, protocol.BranchPhaseTwoRollbackFailedRetryable)
	w.undoer(t, "", "stock", 0, protocol.BranchPhaseTwoRollbacked)
	for range skipAfterFailures + 1 {
		result, err := w.undo(txn.GoOnly)
		require.NoError(t, err)
		require.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, result.Status)
	}
}

func TestSeataGoUndoesNoBranchOfGo(t *testing.T) {
	w := newWorld()
	c := w.undoer(t, "", "stock", 0, protocol.BranchPhaseTwoRollbacked)
	require.NoError(t, c.RegisterUnnamed(&protocol.Identity{ApplicationID: "stock"}))
	require.False(t, w.Serves("db", goWriter, txn.GoFirst))
}
