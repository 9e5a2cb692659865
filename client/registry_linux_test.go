package client_test

import (
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/naming/redis"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// A registry that requires TLS closes a plain connection without an explanation. The client's error must suggest the
// remedy.
func TestARegistryThatWantsTLS(t *testing.T) {
	t.Parallel()
	a := testenv.NewAuthority(t)
	a.Issue("registry")
	address := testenv.FreeAddress(t)
	_, port, err := net.SplitHostPort(address)
	require.NoError(t, err)
	testenv.Redis(t, "--tls-port", port, "--tls-cert-file", a.Path("registry.crt"), "--tls-key-file", a.Path("registry.key"), "--tls-ca-cert-file", a.Path("ca.crt"))
	r, err := redis.New(redis.Config{Address: address})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	_, err = client.Open(t.Context(), client.Config{Resolver: r, ApplicationID: "shop", TMTimeout: 10 * time.Second, Logger: slog.New(slog.DiscardHandler)})
	require.ErrorContains(t, err, "if it speaks only TLS there, set TLS in its Config")
}
