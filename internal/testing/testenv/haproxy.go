package testenv

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// HAProxy starts HAProxy for this test alone, and returns the local address at which it forwards to backend. It forwards
// TCP, unless the further lines of its "listen" section say otherwise, such as "mode http".
func HAProxy(t testing.TB, backend string, lines ...string) (address string) {
	t.Helper()
	Integration(t)
	program, err := findProgram("haproxy")
	if errors.Is(err, errNotInstalled) {
		Missing(t, "HAProxy", "apt-get install haproxy")
	}
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "qiao-haproxy-")
	if err != nil {
		t.Fatal(err)
	}
	s := newTestServer(t, "HAProxy", dir)
	address = FreeAddress(t)
	config := "global\nmaxconn 100\nlisten test\ntimeout connect 1m\ntimeout client 10m\ntimeout server 10m\n" +
		"bind " + address + "\n" + strings.Join(lines, "\n") + "\nserver backend " + backend + "\n"
	file := filepath.Join(dir, "haproxy.cfg")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	s.command = []string{program, "-db", "-f", file}
	s.await = func(p *process) error { return awaitListening(p, address) }
	s.start()
	return address
}
