package testenv

import (
	"net/netip"
	"testing"

	"github.com/qiao-tx/qiao/internal/child"
)

// FreeAddress returns a host:port of the loopback for a server that the test starts, and
// may kill and start again: until the test ends nobody else is given it.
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

// FreePair is FreeAddress for a server that also listens on a port that is higher by apart.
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

func freePort(t testing.TB) int {
	t.Helper()
	return int(netip.MustParseAddrPort(FreeAddress(t)).Port())
}

// briefly takes a port for a server that all tests of the process share, until start
// returns. By then the server has it.
func briefly(start func(port int) error) error {
	var ports child.Ports
	defer ports.Release()
	address, err := ports.Free("127.0.0.1")
	if err != nil {
		return err
	}
	return start(int(netip.MustParseAddrPort(address).Port()))
}
