package client_test

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// A client that has lost its connection resumes the TLS session.
func TestReconnectingResumesTheSession(t *testing.T) {
	t.Parallel()
	a := testenv.NewAuthority(t)
	a.Issue("server")
	l, err := tls.Listen("tcp", "127.0.0.1:0", a.Source("server").Server(false))
	require.NoError(t, err)
	resumed := make(chan bool, 1)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			if c := nc.(*tls.Conn); c.HandshakeContext(t.Context()) == nil {
				select {
				case resumed <- c.ConnectionState().DidResume:
				default: // the test has already received enough results
				}
				_ = c.CloseWrite()
				_, _ = io.Copy(io.Discard, c) // if the server closed immediately, the client might lose its session ticket
			}
			_ = nc.Close()
		}
	}()
	text, err := os.ReadFile(a.Path("ca.crt"))
	require.NoError(t, err)
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM(text))
	c, err := client.Open(t.Context(), client.Config{
		Addresses: []string{l.Addr().String()}, ApplicationID: "shop", DoNotWait: true, TLS: &tls.Config{RootCAs: roots},
	})
	require.NoError(t, err)
	require.False(t, <-resumed)
	require.True(t, <-resumed)
	require.NoError(t, c.Close(t.Context()))
	require.NoError(t, l.Close())
	<-ended
}
