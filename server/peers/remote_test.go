package peers

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

// remote registers a resource manager that is connected to another node.
func (w *world) remote(t require.TestingT, node, application, address, resources string) *Channel {
	c := w.OpenRemote(node, newFakeConn(), netip.MustParseAddrPort(address))
	_, err := c.RegisterRM(&protocol.Identity{Version: "2.5.0", ApplicationID: application, Group: "g"}, resources, false)
	require.NoError(t, err)
	return c
}

// Each case lists the connected clients as "application address resources", followed by "@node" for a client of another
// node. The clients are in order of preference for a branch that app:10.0.0.1:1001 has registered. The phase-two
// request goes to the first client, to the second when the first is gone, and so on. The clients after "|" never get
// the request.
func TestChoiceAmongNodes(t *testing.T) {
	for _, test := range []struct {
		name     string
		reach    txn.Reach
		channels string
	}{
		{"a client of this node goes before its equal at another", txn.SameApplication, `
			app 10.0.0.1:1001 db
			app 10.0.0.1:1001 db @b
			app 10.0.0.1:1002 db
			app 10.0.0.1:1003 db @b
			app 10.0.0.2:1001 db
			app 10.0.0.2:1001 db @c
			|
			other 10.0.0.1:1001 db`},
		{"the client that registered the branch goes before all others", txn.SameApplication, `
			app 10.0.0.1:1001 db @b
			app 10.0.0.1:1002 db`},
		{"one of the same host before one nearer", txn.SameApplication, `
			app 10.0.0.1:1002 db @b
			app 10.0.0.2:1002 db`},
		{"another application last", txn.AnyApplication, `
			app 10.0.0.2:1002 db @b
			other 10.0.0.1:1001 db
			other 10.0.0.1:1001 db @b`},
		{"one that has the resource before one that stands in", txn.AnyApplication, `
			app 10.0.0.2:1001 db @b
			other 10.0.0.3:1001 db @b
			app 10.0.0.2:1002 elsewhere @b`},
		{"nobody stands in for one at another node", txn.AnyApplication, `
			app 10.0.0.2:1001 db @b
			|
			app 10.0.0.2:1002 elsewhere`},
		{"without the resource", txn.AnyApplication, `
			|
			app 10.0.0.1:1001 elsewhere @b
			app 10.0.0.1:1002 elsewhere`},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := newWorld()
			order, never, _ := strings.Cut(test.channels, "|")
			channels := w.connect(t, order)
			w.connect(t, never)
			for i, c := range channels {
				require.Same(t, c, w.choose("db", "app:10.0.0.1:1001", test.reach), "the %d. choice", i+1)
				c.Close()
			}
			require.Nil(t, w.choose("db", "app:10.0.0.1:1001", test.reach))
		})
	}
}

// connect opens the channels that a case of TestChoiceAmongNodes lists.
func (w *world) connect(t *testing.T, text string) []*Channel {
	var channels []*Channel
	for line := range strings.Lines(text) {
		var application, address, resources, node string
		switch n, _ := fmt.Sscan(strings.Replace(line, "@", " ", 1), &application, &address, &resources, &node); n {
		case 0:
		case 4:
			channels = append(channels, w.remote(t, node, application, address, resources))
		default:
			channels = append(channels, w.rm(t, application, address, resources))
		}
	}
	return channels
}

// Two nodes may each have a client with the same IP address and port. Closing one of these channels must not remove the
// other.
func TestSamePortAtTwoNodes(t *testing.T) {
	const client = "app:10.0.0.1:1001"
	w := newWorld()
	here := w.rm(t, "app", "10.0.0.1:1001", "db")
	there := w.remote(t, "b", "app", "10.0.0.1:1001", "db")
	third := w.remote(t, "c", "app", "10.0.0.1:1001", "db")
	require.Same(t, here, w.choose("db", client, txn.SameApplication))
	again := w.remote(t, "b", "app", "10.0.0.1:1001", "db") // The client of node b has reconnected.
	there.Close()
	here.Close()
	require.Contains(t, []*Channel{again, third}, w.choose("db", client, txn.SameApplication))
	third.Close()
	require.Same(t, again, w.choose("db", client, txn.SameApplication))
	again.Close()
	require.Nil(t, w.choose("db", client, txn.SameApplication))
	require.Empty(t, w.clients)
	require.Empty(t, w.hosts)
	require.Empty(t, w.resources)
}

// Each node asks only its own clients to clean undo_log.
func TestUndoLogsOfOtherNodesAreTheirs(t *testing.T) {
	w := newWorld()
	w.remote(t, "b", "app", "10.0.0.1:1001", "db").SetCapabilities(ext.KeepsUndo)
	w.DeleteUndoLogs(7)
	here := w.rm(t, "app", "10.0.0.1:1001", "db")
	here.SetCapabilities(ext.KeepsUndo)
	w.DeleteUndoLogs(7)
	require.Len(t, here.conn.(*fakeConn).told(), 1)
}

// A watch reports only the resource managers that are connected to this node.
func TestWatchTellsOfLocalResourceManagers(t *testing.T) {
	w := newWorld()
	early := w.rm(t, "app", "10.0.0.1:1001", "db,a")
	watch := w.Watch()
	defer watch.Close()
	<-watch.Changed()
	w.remote(t, "b", "app", "10.0.0.1:1002", "db")
	tm := w.open("10.0.0.1:1003")
	require.NoError(t, tm.RegisterTM(&protocol.Identity{ApplicationID: "app"}, false))
	all := watch.Take()
	require.Len(t, all, 1)
	require.Equal(t, LocalRM{
		Channel: early, Address: netip.MustParseAddrPort("10.0.0.1:1001"), Resources: []string{"a", "db"},
		Who: protocol.Identity{Version: "2.5.0", ApplicationID: "app", Group: "g"},
	}, all[0])
	require.Empty(t, watch.Take())
	early.Close()
	<-watch.Changed()
	require.Equal(t, []LocalRM{{Channel: early, Gone: true}}, watch.Take())
	require.Equal(t, Stats{TMs: 1, Remote: 1, Resources: 1}, w.Stats())
}

// silentRoute leads through a node that has frozen.
type silentRoute struct{ *fakeConn }

func (silentRoute) Silent() bool { return true }

func TestARequestAvoidsASilentNodeIfItsHostHasAnotherConnection(t *testing.T) {
	w := newWorld()
	frozen := w.OpenRemote("b", silentRoute{newFakeConn()}, netip.MustParseAddrPort("10.0.0.1:1001"))
	_, err := frozen.RegisterRM(&protocol.Identity{Version: "2.5.0", ApplicationID: "app", Group: "g"}, "db", false)
	require.NoError(t, err)
	request := &request{resourceID: "db", clientID: "app:10.0.0.1:1001", reach: txn.SameApplication}

	w.rm(t, "app", "10.0.0.2:1001", "db")
	require.Same(t, frozen, w.avoidSilentNode(frozen, request, nil))
	direct := w.rm(t, "app", "10.0.0.1:1002", "db")
	require.Same(t, direct, w.avoidSilentNode(frozen, request, nil))
}
