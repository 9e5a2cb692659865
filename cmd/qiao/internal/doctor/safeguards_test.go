package doctor

import (
	"net"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
)

func TestDoctorNotesServicesThatLackSafeguards(t *testing.T) {
	t.Parallel()
	address := servertest.Start(t)
	register := func(application string, hello ext.Hello) {
		raw, err := net.Dial("tcp", address)
		require.NoError(t, err)
		conn := rpc.New(raw, rpc.Options{Handler: func(*rpc.Conn, rpc.Request) {}})
		t.Cleanup(func() { conn.Close(nil) })
		who := protocol.Identity{Version: protocol.SeataVersion, ApplicationID: application, Group: "default_tx_group"}
		_, err = conn.Call(t.Context(), &protocol.RegisterRM{Identity: who}, hello.Head())
		require.NoError(t, err)
	}
	api := &operator.Client{Server: address}
	findings := func() []Finding {
		all := Run(t.Context(), Config{Server: address, Client: api, Connect: func(string) (*operator.Client, error) { return api, nil }})
		return slices.DeleteFunc(all, func(f Finding) bool { return f.Check != "safeguards" })
	}

	c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "payments"})
	require.NoError(t, err)
	defer c.Close(t.Context())
	register("java", ext.Hello{})
	register("starter", ext.Hello{Capabilities: ext.Listed | ext.SeataUndo})
	assert.Empty(t, findings())

	// These are the registrations of the previous release.
	register("stock", ext.Hello{Capabilities: ext.Client, Preset: "none"})
	register("stock", ext.Hello{Capabilities: ext.Client, Preset: "none"})
	register("cart", ext.Hello{Capabilities: ext.Client, Preset: "1"})
	found := findings()
	require.Len(t, found, 1)
	assert.True(t, found[0].OK, "a note does not fail the command")
	assert.Regexp(t, ": cart, stock$", found[0].Found)
	assert.Contains(t, found[0].Remedy, "build them with this release")
}
