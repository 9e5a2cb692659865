package child_test

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/child"
)

// A reserved port is never assigned to a listener that asks for any free port. A listener that asks for exactly that
// port gets it, repeatedly.
func TestPortsAreHeld(t *testing.T) {
	const host = "127.0.0.1"
	var ports child.Ports
	defer ports.Release()
	held := map[string]bool{}
	for range 500 {
		address, err := ports.Free(host)
		require.NoError(t, err)
		require.False(t, held[address], "given twice")
		held[address] = true
	}
	var others []net.Listener
	defer func() {
		for _, l := range others {
			_ = l.Close()
		}
	}()
	for range 5000 { // a sixth of all ephemeral ports
		l, err := net.Listen("tcp", host+":0")
		if errors.Is(err, syscall.EMFILE) {
			break
		}
		require.NoError(t, err)
		others = append(others, l)
		require.False(t, held[l.Addr().String()], "%s is given to somebody else", l.Addr())
	}
	for address := range held {
		for range 2 {
			l, err := net.Listen("tcp", address)
			require.NoError(t, err)
			require.NoError(t, l.Close())
		}
		break
	}
}

// Pair never returns a port that is already reserved. With an offset of 1, the second port of one pair could otherwise
// be the first port of another.
func TestPairsAreHeld(t *testing.T) {
	const host = "127.0.0.1"
	var ports, others child.Ports
	defer ports.Release()
	defer others.Release()
	held := map[netip.AddrPort]bool{}
	for i := range 200 {
		p := &ports
		if i%2 == 1 {
			p = &others
		}
		address, err := p.Pair(host, 1)
		require.NoError(t, err)
		first := netip.MustParseAddrPort(address)
		for _, a := range []netip.AddrPort{first, netip.AddrPortFrom(first.Addr(), first.Port()+1)} {
			require.False(t, held[a], "%s is given twice", a)
			held[a] = true
			l, err := net.Listen("tcp", a.String())
			require.NoError(t, err)
			require.NoError(t, l.Close())
		}
	}
}
