//go:build unix

package testenv

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Envoy starts an Envoy for this test alone and returns its address. The configuration is one as docs/gateways.md shows it: it
// listens at 0.0.0.0:8080 and passes calls to stock:8080, for which the address of a service is put.
// The program comes from the PATH.
func Envoy(t testing.TB, text, service string) (address string) {
	t.Helper()
	if !isSet("QIAO_TEST_ENVOY") {
		LeftTo(t, "make neighbours")
	}
	program, err := exec.LookPath("envoy")
	if err != nil {
		Missing(t, "Envoy", "put one of its releases on the PATH, as envoy")
	}
	dir, err := os.MkdirTemp("", "qiao-envoy-")
	if err != nil {
		t.Fatal(err)
	}
	address = FreeAddress(t)
	for _, change := range [][2]string{
		{socketAddress("0.0.0.0:8080"), socketAddress(address)}, {socketAddress("stock:8080"), socketAddress(service)},
		{"type: STRICT_DNS", "type: STATIC"}, // for an address; otherwise Envoy would ask the machine's name server for it
	} {
		if strings.Count(text, change[0]) != 1 {
			t.Fatalf("the configuration has not one %q:\n%s", change[0], text)
		}
		text = strings.Replace(text, change[0], change[1], 1)
	}
	if err := os.WriteFile(filepath.Join(dir, "envoy.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s := own(t, "Envoy", dir)
	// Without the memory that it shares with a successor, several run at a time.
	s.command = []string{program, "-c", "envoy.yaml", "--disable-hot-restart", "--concurrency", "1", "--log-level", "warning"}
	s.await = func(p *process) error { return listens(p, address) }
	s.start()
	return address
}

// socketAddress is host:port as Envoy's configuration has it.
func socketAddress(address string) string {
	host, port, _ := strings.Cut(address, ":")
	return fmt.Sprintf("{address: %s, port_value: %s}", host, port)
}

// listens returns when something takes connections at address, or the process has ended.
func listens(p *process, address string) error {
	for {
		conn, err := net.DialTimeout("tcp", address, time.Second)
		if err == nil {
			return conn.Close()
		}
		if err := p.ended(); err != nil {
			return err
		}
		<-time.After(5 * time.Millisecond)
	}
}
