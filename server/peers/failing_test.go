package peers

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
)

// rollBack orders a process to roll a branch back until the order succeeds, and returns who got it.
func (w *world) rollBack(t *testing.T, typ protocol.BranchType, resource, client string, reaches map[*Channel]bool) (asked []*Channel) {
	t.Helper()
	for c := range reaches {
		c.conn.(*fakeConn).answer = func(m protocol.Message) (protocol.Message, error) {
			asked = append(asked, c)
			o := m.(*protocol.BranchRollback)
			outcome := protocol.BranchOutcome{XID: o.XID, BranchID: o.BranchID, Status: protocol.BranchPhaseTwoRollbacked}
			if !reaches[c] && len(asked)%2 == 0 {
				return nil, errors.New("no answer in time")
			} else if !reaches[c] {
				outcome.Status = protocol.BranchPhaseTwoRollbackFailedRetryable
			}
			return &protocol.BranchRollbackResult{BranchOutcome: outcome}, nil
		}
	}
	order := &protocol.BranchRollback{BranchOrder: protocol.BranchOrder{XID: "h:1:2", BranchID: 3, Type: typ, ResourceID: resource}}
	for done := false; !done && len(asked) < 5; {
		w.Send(resource, client, txn.SameApplication, order, time.Second, func(answer protocol.Message, err error) {
			done = err == nil && answer.(*protocol.BranchRollbackResult).Status == protocol.BranchPhaseTwoRollbacked
		})
	}
	return asked
}

// A process is connected, and cannot reach its database. Another one of the application undoes its branches under AT; it is tried again
// later. Under XA and TCC nobody else may be able to, and a database on localhost may be another one elsewhere.
func TestWhoFailsToUndoIsPassedOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const client, local = "app:10.0.0.1:1001", "jdbc:mysql://localhost:3306/shop"
		w := newWorld()
		p, q := w.rm(t, "app", "10.0.0.1:1001", "db,"+local), w.rm(t, "app", "10.0.0.2:1001", "db,"+local)
		other := w.rm(t, "other", "10.0.0.1:1003", "db,"+local)
		away := map[*Channel]bool{p: false, q: true, other: true}
		require.Equal(t, []*Channel{p, p, q}, w.rollBack(t, protocol.TypeAT, "db", client, away))
		require.Equal(t, []*Channel{q}, w.rollBack(t, protocol.TypeAT, "db", client, away))
		require.Equal(t, []*Channel{p, p, p, p, p}, w.rollBack(t, protocol.TypeXA, "db", client, away))
		require.Equal(t, []*Channel{p, p, p, p, p}, w.rollBack(t, protocol.TypeTCC, "db", client, away))
		require.Equal(t, []*Channel{p, p, p, p, p}, w.rollBack(t, protocol.TypeAT, local, client, away))
		time.Sleep(failsFor)
		require.Equal(t, []*Channel{p, q}, w.rollBack(t, protocol.TypeAT, "db", client, away))
		time.Sleep(failsFor)
		back := map[*Channel]bool{p: true, q: false}
		require.Equal(t, []*Channel{p}, w.rollBack(t, protocol.TypeAT, "db", client, back))
		require.Equal(t, []*Channel{p}, w.rollBack(t, protocol.TypeAT, "db", client, back))

		none := map[*Channel]bool{p: false, q: false}
		require.Equal(t, []*Channel{p, p, q, q, p}, w.rollBack(t, protocol.TypeAT, "db", client, none), "all fail: the one that knows the branch is asked")
	})
}
