package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/tm"
)

// Open waits for a server that does not respond, but fails immediately if the client rejects the server's certificate.
func TestOpenDoesNotWaitForARefusalToEnd(t *testing.T) {
	t.Parallel()
	a := testenv.NewAuthority(t)
	a.Issue("server")
	own, err := tls.LoadX509KeyPair(a.Path("server.crt"), a.Path("server.key"))
	require.NoError(t, err)
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{own}})
	require.NoError(t, err)
	defer l.Close()
	go func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			go func(nc *tls.Conn) {
				_ = nc.Handshake()
				_ = nc.Close()
			}(nc.(*tls.Conn))
		}
	}()
	// If Open waited, the test would run into its own deadline.
	_, err = client.Open(t.Context(), client.Config{
		Addresses: []string{l.Addr().String()}, ApplicationID: "shop", TMTimeout: 24 * time.Hour, TLS: &tls.Config{RootCAs: x509.NewCertPool()},
	})
	require.ErrorIs(t, err, tm.ErrUnavailable)
	require.ErrorContains(t, err, "name the authority that issued the server's certificate")
}

// The client retries a request that an overloaded node has refused, with a growing backoff and a limited number of
// retries.
func TestABusyNodeIsLeftAlone(t *testing.T) {
	t.Parallel()
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	busy := answer{
		message: &protocol.GlobalBeginResult{TxResult: protocol.Failure(protocol.ExceptionBeginFailed, "too much to do")},
		head:    map[string]string{protocol.HeadBusy: "20"},
	}
	var mu sync.Mutex
	var asked []time.Time
	script := func(enough int) func(rpc.Request) (answer, bool) {
		return func(r rpc.Request) (answer, bool) {
			mu.Lock()
			defer mu.Unlock()
			if _, begins := r.Message.(*protocol.GlobalBegin); !begins || len(asked) == enough {
				return answer{}, false
			}
			asked = append(asked, time.Now())
			return busy, true
		}
	}
	tc.on(script(2))
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, func(context.Context) error { return nil }))
	require.Len(t, asked, 2)
	require.GreaterOrEqual(t, asked[1].Sub(asked[0]), 20*time.Millisecond)

	asked = nil
	tc.on(script(1000))
	err := c.TM().Run(t.Context(), tm.Options{}, func(context.Context) error { return nil })
	require.ErrorIs(t, err, tm.ErrRefused)
	require.ErrorContains(t, err, "too much to do")
	for i := 1; i < len(asked); i++ {
		require.GreaterOrEqual(t, asked[i].Sub(asked[i-1]), 20*time.Millisecond<<(i-1))
	}
}
