package testenv

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/qiao-tx/qiao/internal/child"
)

// FreeAddress reserves a loopback host:port for a server that the test starts. The port stays reserved until the test
// ends, so the test can kill and restart the server without losing the port to another test.
func FreeAddress(t testing.TB) string {
	t.Helper()
	var ports child.Ports
	t.Cleanup(ports.Release)
	address, err := ports.Free("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// FreePair is like FreeAddress, but also reserves the port whose number is higher by apart, for a server that listens
// on both.
func FreePair(t testing.TB, apart int) string {
	t.Helper()
	var ports child.Ports
	t.Cleanup(ports.Release)
	address, err := ports.Pair("127.0.0.1", apart)
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// NeedLoopback ends the test (see Missing) unless the machine has these loopback addresses. Linux has all of
// 127.0.0.0/8, but macOS has only 127.0.0.1.
func NeedLoopback(t testing.TB, ips ...string) {
	t.Helper()
	for _, ip := range ips {
		l, err := net.Listen("tcp", net.JoinHostPort(ip, "0"))
		if err != nil {
			Missing(t, "the loopback address "+ip,
				"on macOS, run: for ip in "+strings.Join(ips, " ")+"; do sudo ifconfig lo0 alias $ip; done")
		}
		_ = l.Close() // it has no connections
	}
}

func freePort(t testing.TB) int {
	t.Helper()
	return int(netip.MustParseAddrPort(FreeAddress(t)).Port())
}

// withReservedPort reserves a free port while start runs. It is for servers that all tests of the process share. When start
// returns, the server has bound the port, so the reservation is not needed any more.
func withReservedPort(start func(port int) error) error {
	var ports child.Ports
	defer ports.Release()
	address, err := ports.Free("127.0.0.1")
	if err != nil {
		return err
	}
	return start(int(netip.MustParseAddrPort(address).Port()))
}
