package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// A server watches its configuration file. It applies the settings that can change at run time, and reports a mistake
// immediately, before the next start would fail on it.
func TestAServerFollowsItsFile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "qiao.yaml")
	write := func(text string) { require.NoError(t, naming.ReplaceFile(file, []byte("disk-reserve-mib: 0\n"+text))) }
	write("log.level: info\n")
	server := startServerProcess(t, t.TempDir(), "--config", file)
	settings := func() string {
		out, err := command("top", "--once", "--json", "--server", server.address)
		require.NoError(t, err)
		return out
	}
	eventually := func(what string) {
		t.Helper()
		require.Eventually(t, func() bool { return strings.Contains(settings(), what) }, serverPatience, 20*time.Millisecond, what)
	}
	write("retry-max: an hour\nlog.levl: debug\n")
	eventually("could not start with them: " + file + ":2: retry-max:")
	write("drain-timeout: 1m\nmax-branches: 7\n")
	eventually("wait for the next start of this server: drain-timeout\"")
	write("max-branches: 7\n")
	eventually("\"warnings\":[]")

	server.signal(os.Interrupt)
	<-server.exited
	require.Contains(t, server.stderr.String(), "setting=max-branches old=10000 new=7")
	require.Contains(t, server.stderr.String(), "did you mean \\\"log.level\\\"?")
}

// On the server's machine, the configuration file is all that the doctor needs to find the server.
func TestDoctorAsksTheServerOfAFile(t *testing.T) {
	t.Parallel()
	dir, address := t.TempDir(), testenv.FreeAddress(t)
	authority, err := certs.OpenAuthority(dir)
	require.NoError(t, err)
	require.NoError(t, authority.Issue("server", []string{"127.0.0.1"}, time.Hour))
	file := filepath.Join(dir, "qiao.yaml")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "listen: %s\ndisk-reserve-mib: 0\ntls: {cert-file: %s, key-file: %s}\n",
		address, authority.Path("server.crt"), authority.Path("server.key")), 0o600))
	startServerProcess(t, t.TempDir(), "--config", file, "--listen", address, "--advertise", address)
	out, _ := command("doctor", "--config", file) // may fail, because the tests' QIAO_* variables are reported as unknown settings
	require.Contains(t, out, "ok      server "+address+": ready")
}
