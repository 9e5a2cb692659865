//go:build linux

package javatc

import (
	"net"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// testRegistration checks the replies to a client's registration. They differ between frame versions 1 and 2, and a
// coordinator replies in the version of the request. A refusal has a reason only in version 2.
func testRegistration(t *testing.T, tc *coordinator) {
	conn, accepted := register(t, tc, protocol.SeataVersion)
	assert.True(t, accepted.Identified)
	assert.NotEmpty(t, accepted.Version)
	if accepted.Version == testenv.JavaTCVersion { // later coordinators accept clients of any version
		_, refused := register(t, tc, "0.5.0")
		assert.False(t, refused.Identified)
		assert.Empty(t, refused.Message)
	}

	// An XID contains the address that the coordinator advertises, which need not be the address at which it is
	// reached.
	answer, err := conn.Call(t.Context(), &protocol.GlobalBegin{TimeoutMillis: 1000, Name: t.Name()}, nil)
	require.NoError(t, err)
	address, _, err := xid.Parse(answer.Message.(*protocol.GlobalBeginResult).XID)
	require.NoError(t, err)
	assert.NotEqual(t, tc.address, address)
	if tc.kill != nil { // the coordinator was started by testenv
		assert.Contains(t, address, testenv.JavaTCHost+":")
	}
}

// register registers a transaction manager. Like our client, it sends a key in the head map that a Java coordinator
// does not know.
func register(t *testing.T, tc *coordinator, version string) (*rpc.Conn, *protocol.RegisterTMResult) {
	t.Helper()
	nc, err := net.Dial("tcp", tc.address)
	require.NoError(t, err)
	conn := rpc.New(nc, rpc.Options{})
	t.Cleanup(func() { conn.Close(nil); conn.Wait() })
	answer, err := conn.Call(t.Context(), &protocol.RegisterTM{Identity: protocol.Identity{
		Version: version, ApplicationID: newApplicationID(), Group: "default_tx_group",
	}}, map[string]string{protocol.HeadLevel: protocol.Level})
	require.NoError(t, err)
	return conn, answer.Message.(*protocol.RegisterTMResult)
}
