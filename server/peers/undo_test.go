package peers

import (
	"context"
	"fmt"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

func TestDeleteUndoLogsEvery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		conn := w.rm(t, "app", "10.0.0.1:1", "db").conn.(*fakeConn)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		var unknown atomic.Bool
		go func() {
			w.DeleteUndoLogsEvery(ctx, 3*time.Minute, 24*time.Hour, func(context.Context) (int16, bool) { return 7, !unknown.Load() })
			close(done)
		}()
		told := func(after time.Duration) int {
			time.Sleep(after)
			synctest.Wait()
			return len(conn.told())
		}
		require.Equal(t, 0, told(3*time.Minute-1))
		require.Equal(t, 1, told(1))
		require.Equal(t, 1, told(24*time.Hour-1))
		require.Equal(t, 2, told(1))
		unknown.Store(true)
		require.Equal(t, 2, told(24*time.Hour), "it is not known which records are needed")
		cancel()
		<-done
		require.Equal(t, 2, told(100*time.Hour))
	})
}

// Seata's clients before 0.8 close the connection when they receive an unknown message.
func TestOldClientsAreNotToldToDeleteUndoLogs(t *testing.T) {
	w := newWorld()
	for version, want := range map[string]int{"0.6.1": 0, "0.7.1": 0, "0.8.0": 1, "": 1} {
		c := w.open("10.0.0.1:1")
		_, err := c.RegisterRM(&protocol.Identity{Version: version, ApplicationID: "app"}, "db", false)
		require.NoError(t, err)
		w.DeleteUndoLogs(7)
		require.Len(t, c.conn.(*fakeConn).told(), want, version)
		c.Close()
	}
}

func TestTheMostCarefulClientDeletesUndoLogs(t *testing.T) {
	w := newWorld()
	var clients []*Channel
	// told returns the positions of the clients that get the next request.
	told := func() (positions []int) {
		before := make([]int, len(clients))
		for i, c := range clients {
			before[i] = len(c.conn.(*fakeConn).told())
		}
		w.DeleteUndoLogs(7)
		for i, c := range clients {
			if len(c.conn.(*fakeConn).told()) > before[i] {
				positions = append(positions, i)
			}
		}
		return positions
	}
	connect := func(hello ext.Hello) {
		c := w.rm(t, "app", fmt.Sprint("10.0.0.1:", len(clients)+1), "db")
		c.SetCapabilities(hello.Capabilities)
		c.SetLacksSafeguards(hello.LacksSafeguards())
		c.Observe("db", hello)
		clients = append(clients, c)
	}
	connect(ext.Hello{}) // Java
	require.Equal(t, []int{0}, told())

	remote := w.OpenRemote("other", new(fakeConn), netip.MustParseAddrPort("10.0.0.2:1"))
	_, err := remote.RegisterRM(&protocol.Identity{ApplicationID: "app"}, "db", false)
	require.NoError(t, err)
	remote.ObserveRemote("db", ext.Hello{Databases: "a"})
	require.Empty(t, told(), "the other node tells its Go service")

	for i, hello := range []ext.Hello{
		{Capabilities: ext.Listed | ext.SeataUndo, Databases: "a"},
		{Capabilities: ext.Client, Databases: "a", Preset: "none"},
		{Capabilities: ext.Client, Databases: "a", Preset: ext.AllSafeguards},
	} {
		connect(hello)
		require.Equal(t, []int{i + 1}, told(), "%+v", hello)
	}
}
