package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// secureCluster prepares a cluster whose configuration file requires client certificates. The file does not say which
// node is the local one.
func secureCluster(t *testing.T) (c *clusterProcesses, authority *certs.Authority, file string) {
	authority, err := certs.OpenAuthority(t.TempDir())
	require.NoError(t, err)
	require.NoError(t, authority.Issue("server", []string{"127.0.0.1"}, time.Hour))
	require.NoError(t, authority.Issue("ops", nil, time.Hour))
	c, file = newCluster(t), authority.Path("qiao.yaml")
	c.extraFlags = []string{"--config", file}
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil,
		"cluster.nodes: %s\ntls: {cert-file: %s, key-file: %s, ca-file: %s, client-certificates: true}\n",
		c.nodes, authority.Path("server.crt"), authority.Path("server.key"), authority.Path("ca.crt")), 0o600))
	return c, authority, file
}

// eventuallyPrints repeats a command until its output or its error contains text.
func eventuallyPrints(t *testing.T, text, name string, args ...string) {
	t.Helper()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		out, err := command(name, args...)
		require.Contains(t, fmt.Sprint(out, err), text)
	}, serverPatience, 100*time.Millisecond)
}

func TestCommandsFindTheClusterOfAFile(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	c, authority, file := secureCluster(t)
	c.startAll()
	a, b := c.running["a"].address, c.running["b"].address
	for _, p := range c.running {
		eventuallyPrints(t, "server "+p.address+": ready", "doctor", "--config", file)
	}
	eventuallyPrints(t, "server "+b+": ready", "doctor", "--config", file, "--server", b)

	c.running["a"].kill()
	eventuallyPrints(t, "PROBLEM node "+a, "doctor", "--config", file)
	eventuallyPrints(t, "no open transaction", "tx", "list", "--config", file)
	eventuallyPrints(t, "follower", "cluster", "status", "--config", file, "--server", a+", "+b,
		"--tls-cert-file", authority.Path("ops.crt"), "--tls-key-file", authority.Path("ops.key"))

	t.Log("a new node has a certificate for another host")
	require.NoError(t, authority.Issue("other", []string{"other.test"}, time.Hour))
	d := "d=" + testenv.FreeAddress(t)
	c.nodes, c.dataDirs["d"] = c.nodes+","+d, t.TempDir()
	c.extraFlags = append(c.extraFlags, "--tls-cert-file", authority.Path("other.crt"), "--tls-key-file", authority.Path("other.key"))
	began := time.Now()
	c.start("d")
	eventuallyPrints(t, "failed to verify certificate", "cluster", "replace", "a", d, "--config", file, "--wait", "1s")
	c.running["d"].kill()
	log := c.running["d"].stderr.String()
	require.Contains(t, log, "not valid for this node's address")
	require.LessOrEqual(t, strings.Count(log, "bad certificate"), 1+int(time.Since(began).Minutes()))
}

func TestTheCommandsCertificateIsNotTheServers(t *testing.T) {
	c, authority, file := secureCluster(t)
	export := func(t *testing.T, prefix string) {
		for name, file := range map[string]string{"CA": "ca.crt", "CERT": "ops.crt", "KEY": "ops.key"} {
			t.Setenv(prefix+name+"_FILE", authority.Path(file))
		}
	}
	c.extraFlags = append(c.extraFlags, "--cluster-nodes", strings.Split(c.nodes, ",")[0]) // a single node, so that it can respond without the others
	export(t, "QIAO_CLIENT_TLS_")
	c.start("a")
	eventuallyPrints(t, "leader  ", "cluster", "status", "--server", c.running["a"].address)

	for _, name := range []string{"CA", "CERT", "KEY"} {
		t.Setenv("QIAO_CLIENT_TLS_"+name+"_FILE", "")
	}
	export(t, "QIAO_TLS_")
	eventuallyPrints(t, "leader  ", "cluster", "status", "--server", c.running["a"].address)
	_, err := command("server", "--config", file, "--cluster-node", "a", "--data", t.TempDir())
	require.ErrorContains(t, err, "ops.crt (set by QIAO_TLS_CERT_FILE) is not for servers")
	c.running["a"].kill()
	require.NotContains(t, c.running["a"].stderr.String(), "QIAO_CLIENT_TLS")
}

func TestDoctorAsksNoServerForAnInvalidFile(t *testing.T) {
	t.Parallel()
	out, err := command("doctor", "--config", t.TempDir()+"/absent.yaml")
	require.ErrorIs(t, err, errUnhealthy)
	require.True(t, strings.HasPrefix(out, "PROBLEM configuration"), out)
}

func TestAListOfServersUsesTheTokenOfAny(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	_, err := saveToken("b:8091", "secret")
	require.NoError(t, err)
	token, err := (&apiFlags{server: "a:8091,b:8091"}).accessToken()
	require.NoError(t, err)
	require.Equal(t, "secret", token)
}
