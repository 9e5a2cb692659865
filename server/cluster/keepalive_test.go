package cluster_test

import (
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// silentPeer opens a connection that registers with the message m, and then sends no heartbeats.
func (n *node) silentPeer(m protocol.Message, head ext.Head) *rpc.Conn {
	nc, err := net.Dial("tcp", n.listening)
	require.NoError(n.t, err)
	conn := rpc.New(nc, rpc.Options{Handler: func(*rpc.Conn, rpc.Request) {}})
	n.t.Cleanup(func() { conn.Close(nil); conn.Wait() })
	_, err = conn.Call(n.t.Context(), m, head)
	require.NoError(n.t, err)
	return conn
}

func TestMissesKeepAlives(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	a := w.start()
	other := testenv.FreeAddress(t)
	require.False(t, a.MissesKeepAlives())
	w.list(other)
	require.True(t, a.MissesKeepAlives(), "no link")
	link := ext.Link{Node: other, Meant: a.address, Capabilities: ext.Extended | ext.Listed | ext.CanKeepAlive}
	linked := time.Now()
	conn := a.silentPeer(&protocol.RegisterTM{}, link.Head())
	require.False(t, a.MissesKeepAlives())
	eventually(t, a.MissesKeepAlives, "a silent link")
	require.Less(t, time.Since(linked), ext.GoneAfter, "the node must notice before a lease runs out")
	require.NoError(t, conn.Err())
}

func TestANodeThatRelaysNoKeepAlivesIsRefusedAsTooOld(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	a := w.start()
	other := testenv.FreeAddress(t)
	w.list(other)
	nc, err := net.Dial("tcp", a.listening)
	require.NoError(t, err)
	conn := rpc.New(nc, rpc.Options{Version: frame.V2})
	t.Cleanup(func() { conn.Close(nil); conn.Wait() })
	r, err := conn.Call(t.Context(), &protocol.RegisterTM{}, ext.Link{Node: other, Meant: a.address, Capabilities: ext.Extended}.Head())
	require.NoError(t, err)
	result := r.Message.(*protocol.RegisterTMResult)
	require.False(t, result.Identified)
	require.Contains(t, result.Message, "too old: upgrade the coordinator at "+other)
	require.True(t, a.MissesKeepAlives())
}

func TestKeepAlivesAreRelayedAndSilenceDisconnects(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	conn := a.silentPeer(&protocol.RegisterRM{Identity: protocol.Identity{Version: protocol.SeataVersion, ApplicationID: "shop"}},
		ext.Hello{Capabilities: ext.Client | ext.CanKeepAlive, Preset: ext.AllSafeguards}.Head())
	_, err := conn.Call(t.Context(), &protocol.GlobalLockQuery{}, ext.KeepAlive{XIDs: b.address + ":1"}.Head())
	require.NoError(t, err)
	require.Eventually(t, func() bool { return b.Stats().Taken == 1 && conn.Err() != nil }, waitTimeout/3, 20*time.Millisecond)
	require.Zero(t, a.Stats().Taken, "it must not come back")
}
