package gateway

import (
	"crypto/tls"
	"io"
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/internal/loopback"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// dialAfter connects and writes preface. It then starts TLS, unless source is nil.
func dialAfter(t *testing.T, w *world, preface string, source *certs.Source) net.Conn {
	nc, err := net.Dial("tcp", w.address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = nc.Close() })
	_, err = io.WriteString(nc, preface)
	require.NoError(t, err)
	if source == nil {
		return nc
	}
	return tls.Client(nc, source.Client("127.0.0.1"))
}

func TestRelayedClientsNeedACredentialsFile(t *testing.T) {
	require.Len(t, loopback.RelayPreface, longestPreface)
	w, anonymous := secureWorld(t)
	result, err := introduce(t, rpc.New(dialAfter(t, w, loopback.RelayPreface, anonymous), rpc.Options{}), nil)
	require.NoError(t, err)
	require.False(t, result.Identified)
}

func TestRelayedClientsAreNotLocal(t *testing.T) {
	const relayed, direct = loopback.RelayPreface, ""
	a := testenv.NewAuthority(t)
	server, anonymous := sources(a)
	a.Issue("shop")
	w, _ := guarded(t, func(c *Config) {
		c.TLS = TLS{Config: server.Server(false), Plain: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}
		c.Store = func(nc net.Conn) error { t.Error("a relayed client reached the store"); return nc.Close() }
	})
	admitted := func(preface string, source *certs.Source, token string) bool {
		conn := rpc.New(dialAfter(t, w, preface, source), rpc.Options{})
		r, err := conn.Call(t.Context(), &protocol.RegisterRM{Identity: shop, ResourceIDs: "db"},
			map[string]string{protocol.HeadToken: token})
		return err == nil && r.Message.(*protocol.RegisterRMResult).Identified
	}
	require.False(t, admitted(relayed, nil, shopToken), "tls.plain-from does not apply")
	require.True(t, admitted(relayed, anonymous, shopToken))
	require.True(t, admitted(relayed, a.Source("shop"), ""))
	signed := shop
	signed.ExtraData = testenv.JavaSignature("old", shopKeys["old"], shop.Group, "127.0.0.1")
	result, err := introduceAs(t, rpc.New(dialAfter(t, w, relayed, anonymous), rpc.Options{}), signed, nil)
	require.NoError(t, err)
	require.False(t, result.Identified, "a signature is bound to the relay's address")
	require.False(t, admitted(relayed, anonymous, ""), "a relayed client vouches for another")
	require.False(t, admitted(direct, anonymous, ""), "a relayed client vouches for a local one")
	require.True(t, admitted(direct, anonymous, shopToken))
	require.True(t, w.dial().signs("old"))
	require.True(t, admitted(direct, anonymous, ""))
	require.False(t, admitted(relayed, anonymous, ""), "a local client vouches for a relayed one")

	for _, source := range []*certs.Source{nil, server} {
		for _, request := range []string{healthRequest, "qiao-raft 1\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", relayed} {
			nc := dialAfter(t, w, relayed, source)
			_, err := io.WriteString(nc, request)
			require.NoError(t, err)
			answer, _ := io.ReadAll(nc) // The connection may end with a reset.
			require.Empty(t, answer, request)
		}
	}
	require.ErrorIs(t, new(Server).checkNode(tls.Server(relayedConn{}, nil)), errRelayedProtocol)
}
