//go:build linux

package main

import (
	"log/slog"
	"net"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/naming/namingtest"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/backends"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
)

// The registries accept only TLS connections with a client certificate. If a server cannot connect, its error names the
// setting to change.
func TestRegistriesWithTLS(t *testing.T) {
	t.Parallel()
	a := testenv.NewAuthority(t)
	stranger := testenv.NewAuthority(t)
	a.Issue("registry")
	a.Issue("qiao")
	stranger.Issue("qiao")
	crt := a.Path("registry.crt")
	key := a.Path("registry.key")
	ca := a.Path("ca.crt")
	for kind, start := range map[string]func(t *testing.T) (address string){
		"etcd3": func(t *testing.T) string {
			return testenv.Etcd(t, "--cert-file="+crt, "--key-file="+key, "--trusted-ca-file="+ca, "--client-cert-auth").Endpoint()
		},
		"redis": func(t *testing.T) string {
			address := testenv.FreeAddress(t)
			_, port, err := net.SplitHostPort(address)
			require.NoError(t, err)
			testenv.Redis(t, "--tls-port", port, "--tls-cert-file", crt, "--tls-key-file", key, "--tls-ca-cert-file", ca)
			return address
		},
		"zk": func(t *testing.T) string { return testenv.ZooKeeperTLS(t, a, "registry") },
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			flags := map[string]string{"registry-type": kind, "registry-" + kind + "-server-addr": start(t)}
			if kind != "etcd3" { // for etcd, https:// in the address enables TLS
				flags["registry-"+kind+"-tls"] = "true"
			}
			open := func(ca, own string) daemon.Registry {
				flags["registry-"+kind+"-ca-file"] = ca
				delete(flags, "registry-"+kind+"-cert-file")
				delete(flags, "registry-"+kind+"-key-file")
				if own != "" {
					flags["registry-"+kind+"-cert-file"], flags["registry-"+kind+"-key-file"] = own+".crt", own+".key"
				}
				loaded, err := config.Load(config.Sources{Flags: flags})
				require.NoError(t, err)
				r, err := backends.OpenRegistry(&loaded.Config, slog.New(slog.DiscardHandler))
				require.NoError(t, err)
				t.Cleanup(func() { assert.NoError(t, r.Close()) })
				return r
			}
			for _, refused := range []struct{ ca, own, want string }{
				{stranger.Path("ca.crt"), a.Path("qiao"), "in registry." + kind + ".ca-file"},
				{ca, "", "set registry." + kind + ".cert-file"},
				{ca, stranger.Path("qiao"), "set registry." + kind + ".cert-file"},
			} {
				r := open(refused.ca, refused.own)
				namingtest.AwaitRefusal(t, r, refused.want)
			}
			r := open(ca, a.Path("qiao"))
			n := namingtest.Announce(t, r, "10.0.0.1:8091")
			n.AwaitListed()
			namingtest.AwaitFound(t, r, "10.0.0.1:8091")
			n.Leave()
		})
	}
}
