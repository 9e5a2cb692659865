package config

import (
	"errors"
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestForNode(t *testing.T) {
	cards := func() ([]net.Addr, error) {
		var all []net.Addr
		for _, s := range []string{"127.0.0.1/8", "::1/128", "10.1.2.3/24"} {
			ip, network, err := net.ParseCIDR(s)
			require.NoError(t, err)
			all = append(all, &net.IPNet{IP: ip, Mask: network.Mask})
		}
		return all, nil
	}
	broken := func() ([]net.Addr, error) { return nil, errors.New("netlink is down") }
	lookup := func(host string) ([]netip.Addr, error) {
		means := map[string][]netip.Addr{
			"debian":  {netip.MustParseAddr("127.0.1.1")},
			"both":    {netip.MustParseAddr("127.0.1.1"), netip.MustParseAddr("10.1.2.3")},
			"proxied": {netip.MustParseAddr("10.9.9.9")},
		}
		if all := means[host]; all != nil {
			return all, nil
		}
		return nil, errors.New("no such host")
	}
	const local = "a=127.0.0.1:8091,b=127.0.0.1:8092,c=127.0.0.1:8093"
	const apart = "a=10.1.2.2:8091, b=10.1.2.3:8091, c=tc.internal:8091"
	for _, test := range []struct {
		name, nodes, node, listen string
		insecure                  bool
		cards                     func() ([]net.Addr, error)
		wantName, wantListen, err string
	}{
		{"by name", local, "b", "", false, cards, "b", "127.0.0.1:8092", ""},
		{"by address", apart, "", "", true, cards, "b", "10.1.2.3:8091", ""},
		{"listening elsewhere", apart, "c", "0.0.0.0:8091", true, cards, "c", "0.0.0.0:8091", ""},
		{"a name that means loopback here", "a=debian:8091,b=x:8091,c=y:8091", "a", "", true, cards, "a", ":8091", ""},
		{"a name that means loopback, too", "a=both:8091,b=x:8091,c=y:8091", "a", "", true, cards, "a", "10.1.2.3:8091", ""},
		{"a name that leads elsewhere", "a=proxied:8091,b=x:8091,c=y:8091", "a", "", true, cards, "a", ":8091", ""},
		{"a name that means nothing yet", "a=qiao-0.qiao:8091,b=x:8091,c=y:8091", "a", "", true, cards, "a", ":8091", ""},
		{"a name that all have", "a=debian:8091,b=debian:8092,c=debian:8093", "b", "", true, cards, "b", "debian:8092", ""},
		{"names of loopback", "a=localhost:8091,b=127.0.0.1:8092,c=localhost:8093", "a", "", false, cards, "a", "localhost:8091", ""},
		{"several here", local, "", "", false, cards, "", "", "3 of cluster.nodes have an address of this machine"},
		{"none here", "a=10.9.9.9:1,b=x:1,c=y:1", "", "", true, cards, "", "", "0 of cluster.nodes"},
		{"unknown name", local, "d", "", false, cards, "", "", `cluster.node "d" is not in cluster.nodes`},
		{"cards unknown", local, "", "", false, broken, "", "", "netlink is down"},
		{"not without insecure-listen", apart, "b", "", false, cards, "", "", "insecure-listen"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := Default()
			c.Cluster.Nodes = test.nodes
			c.Cluster.Node = test.node
			c.InsecureListen = test.insecure
			if test.listen != "" {
				c.Listen = test.listen
			}
			got, warning, err := c.ForNode(Network{test.cards, lookup})
			if test.err != "" {
				require.ErrorContains(t, err, test.err)
				return
			}
			require.NoError(t, err)
			require.Equal(t, test.wantListen, got.Listen)
			require.Equal(t, test.wantName, got.Cluster.Node)
			require.Contains(t, test.nodes, test.wantName+"="+got.Advertise)
			require.Equal(t, test.wantListen == ":8091", warning != "", warning)
		})
	}
}
