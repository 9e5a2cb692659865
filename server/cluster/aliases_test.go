package cluster_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// A restart changes the identity that a PostgreSQL server reports. An idle service does not notice the change, so the
// coordinator must ask the service, even through another node.
func TestAnIdleServiceAtAnotherNodeIsAskedForItsDatabase(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	locate := func(c *client, application, resource, database string) {
		hello := ext.Hello{Capabilities: ext.Client, Preset: ext.AllSafeguards, Databases: database, Servers: "server@0"}
		who := protocol.Identity{Version: "2.5.0", ApplicationID: application, Group: "g"}
		_, err := c.conn.Call(t.Context(), &protocol.RegisterRM{Identity: who, ResourceIDs: resource}, hello.Head())
		require.NoError(t, err)
	}
	idle := a.client("idle", "")
	fresh := b.client("fresh", "")
	locate(idle, "idle", "db", "before")
	b.peers.RememberDatabase("witness", "before")
	eventually(t, func() bool { return b.peers.Aliases("witness") != nil })

	locate(fresh, "fresh", "proxy", "after")
	eventually(t, func() bool { return len(idle.orders) > 0 }, "it gets no inquiry")
	locate(idle, "idle", "db", "after")
	for _, n := range []*node{a, b} {
		eventually(t, func() bool { return n.peers.Aliases("proxy") != nil })
		require.Equal(t, []string{"db"}, n.peers.Aliases("proxy"))
	}
}
