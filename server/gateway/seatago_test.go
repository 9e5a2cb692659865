package gateway

import (
	"io"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/peers"
	"github.com/qiao-tx/qiao/server/txn"
)

// seataGo is the registration that a seata-go client sends, without waiting for the response.
var seataGo = &protocol.RegisterTM{Identity: protocol.Identity{Version: "1.1.0", ApplicationID: "app", Group: "g"}}

// The first requests of a seata-go client may overtake its registration.
func TestRequestsBeforeTheRegistrationAreAnsweredAfterIt(t *testing.T) {
	w := newWorld(t, func(cfg *Config) { cfg.RegistrationWait = patience })
	c := w.dial()
	c.send(frame.Request, 1, statusRequest, nil)
	c.send(frame.Request, 2, statusRequest, nil)
	c.send(frame.OneWay, 3, seataGo, nil)
	var ids []int32
	for range 3 {
		f, _ := c.receive()
		ids = append(ids, f.ID)
	}
	require.Equal(t, []int32{3, 1, 2}, ids)
}

func TestRequestsBeforeTheRegistrationAreCapped(t *testing.T) {
	w := newWorld(t, func(cfg *Config) { cfg.RegistrationWait = patience })
	many := w.dial()
	for id := range int32(maxEarlyRequests + 1) {
		many.send(frame.Request, id+1, statusRequest, nil)
	}
	many.closedByServer()
	long := w.dial()
	long.send(frame.Request, 1, &protocol.BranchRegister{XID: "h:1:2", LockKey: strings.Repeat("x", maxEarlyText+1)}, nil)
	long.closedByServer()
}

// The server must disconnect seata-go with a TCP reset, because seata-go never reconnects after an orderly close.
func TestSeataGoIsDisconnectedByAReset(t *testing.T) {
	w := newWorld(t, nil)
	other, c := w.dial(), w.dial()
	other.registerTM("2.5.0")
	c.send(frame.OneWay, 1, seataGo, nil)
	c.receive()
	w.end()
	_, err := c.Read(make([]byte, 1))
	require.ErrorIs(t, err, syscall.ECONNRESET)
	_, err = other.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)
}

// After a restart of the coordinator, a seata-go client does not register its resources again. So a request that names
// a resource registers the client as that resource's manager.
func TestARequestAboutAResourceRegistersItsManager(t *testing.T) {
	for name, m := range map[string]protocol.Message{
		"a branch":     &protocol.BranchRegister{XID: "h:1:2", ResourceID: "db", LockKey: "T:1;"},
		"a report":     &protocol.BranchReport{XID: "h:1:2", BranchID: 3, ResourceID: "db"},
		"a lock query": &protocol.GlobalLockQuery{XID: "h:1:2", ResourceID: "db", LockKey: "T:1"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, nil)
			w.coordinator.handle = func(_ coordinator.Caller, m protocol.Message, _ map[string]string, reply coordinator.Replier) bool {
				reply(coordinator.Failed(m, "the row is locked"), nil)
				return true
			}
			c := w.dial()
			c.send(frame.OneWay, 1, seataGo, nil)
			c.receive()
			require.Zero(t, w.cfg.Peers.Stats().Resources)
			c.send(frame.Request, 2, m, nil)
			c.receive()
			require.Equal(t, peers.Stats{TMs: 1, RMs: 1, Resources: 1}, w.cfg.Peers.Stats())
			require.Equal(t, []string{"any of app", "db"}, w.coordinator.resourcesUp())
		})
	}
}

// Until a seata-go client names its resources, it gets the phase-two requests for resources that no other client of its
// application has registered. Their message ids must be far from the ids of the client's own requests, or the client
// would lose those requests.
func TestASeataGoClientGetsOrdersWithoutNamingResources(t *testing.T) {
	w := newWorld(t, nil)
	c := w.dial()
	c.send(frame.OneWay, 1, seataGo, nil)
	c.receive()
	order := &protocol.BranchRollback{BranchOrder: protocol.BranchOrder{XID: "h:1:2", BranchID: 3, ResourceID: "db"}}
	w.cfg.Peers.Send("db", "app:127.0.0.1:1", txn.SameApplication, order, patience, func(protocol.Message, error) {})
	f, m := c.receive()
	require.Equal(t, order, m)
	require.Greater(t, f.ID, int32(firstOrderID))
	c.send(frame.Request, 4, statusRequest, nil)
	c.receive()
	require.Equal(t, []string{"any of app"}, w.coordinator.resourcesUp(), "what waits for the client is tried again")
}

// A seata-go client with two connections may respond to a phase-two request on either of them.
func TestAnAnswerOnAnotherConnection(t *testing.T) {
	w := newWorld(t, nil)
	join := func() *client {
		c := w.dial()
		c.send(frame.OneWay, 1, seataGo, nil)
		c.receive()
		return c
	}
	asked := join()
	answered := make(chan protocol.Message, 1)
	order := &protocol.BranchRollback{BranchOrder: protocol.BranchOrder{XID: "h:1:2", BranchID: 3, ResourceID: "db"}}
	w.cfg.Peers.Send("db", "app:"+asked.LocalAddr().String(), txn.SameApplication, order, patience, func(m protocol.Message, _ error) { answered <- m })
	f, _ := asked.receive()
	answer := &protocol.BranchRollbackResult{BranchOutcome: protocol.BranchOutcome{
		TxResult: protocol.OK(), XID: "h:1:2", BranchID: 3, Status: protocol.BranchPhaseTwoRollbacked,
	}}
	join().send(frame.Response, f.ID, answer, nil)
	require.Equal(t, answer, <-answered)
}
