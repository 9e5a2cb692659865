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

// Envoy starts the envoy executable from the PATH for this test alone, and returns its address.
//
// The text is a configuration like the example in docs/gateways.md, which listens on 0.0.0.0:8080 and forwards calls to
// stock:8080. The first address is replaced with a free local port, and the second with the address in service.
func Envoy(t testing.TB, text, service string) (address string) {
	t.Helper()
	if !isSet("QIAO_TEST_ENVOY") {
		LeftTo(t, "make neighbours") // skips the test; only that command runs it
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
	for _, change := range []struct{ from, to string }{
		{socketAddress("0.0.0.0:8080"), socketAddress(address)},
		{socketAddress("stock:8080"), socketAddress(service)},
		{"type: STRICT_DNS", "type: STATIC"}, // otherwise Envoy would look up the IP address in the DNS
	} {
		if strings.Count(text, change.from) != 1 {
			t.Fatalf("the configuration has not one %q:\n%s", change.from, text)
		}
		text = strings.Replace(text, change.from, change.to, 1)
	}
	if err := os.WriteFile(filepath.Join(dir, "envoy.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s := newTestServer(t, "Envoy", dir)
	// Disabling hot restart, which uses shared memory, lets several Envoy processes run at the same time.
	s.command = []string{program, "-c", "envoy.yaml", "--disable-hot-restart", "--concurrency", "1", "--log-level", "warning"}
	s.await = func(p *process) error { return awaitListening(p, address) }
	s.start()
	return address
}

// socketAddress converts host:port to the syntax of Envoy's configuration.
func socketAddress(address string) string {
	host, port, _ := strings.Cut(address, ":")
	return fmt.Sprintf("{address: %s, port_value: %s}", host, port)
}

// awaitListening waits until address accepts connections. It returns an error if the process ends first.
func awaitListening(p *process, address string) error {
	for {
		conn, err := net.DialTimeout("tcp", address, time.Second)
		if err == nil {
			return conn.Close()
		}
		if err := p.checkExited(); err != nil {
			return err
		}
		<-time.After(5 * time.Millisecond)
	}
}
