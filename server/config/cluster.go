package config

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Cluster holds the settings that join servers into a Raft cluster, for StoreMode "raft". All nodes can use the same
// configuration file.
type Cluster struct {
	// Nodes lists all nodes as comma-separated name=host:port. It is empty for a single server.
	Nodes string
	// Node is this server's name in Nodes. The default is the node whose address belongs to this machine.
	Node string
	// Name is the name of the cluster. Nodes refuse peers with a different cluster name.
	Name string
	// ElectionTimeout is the minimum time that a node waits without hearing from the leader before it starts an
	// election.
	ElectionTimeout time.Duration
	// Recover is set on a node that has lost its disk when the nodes with intact disks are no longer a majority.
	Recover bool
}

// ClusterNode is one entry of Cluster.Nodes.
type ClusterNode struct{ Name, Address string }

// List parses Nodes. The store validates the names and addresses further.
func (c *Cluster) List() ([]ClusterNode, error) {
	if strings.TrimSpace(c.Nodes) == "" {
		return nil, nil
	}
	var all []ClusterNode
	for part := range strings.SplitSeq(c.Nodes, ",") {
		name, address, ok := strings.Cut(strings.TrimSpace(part), "=")
		_, _, addressErr := net.SplitHostPort(address)
		if !ok || name == "" || addressErr != nil {
			return nil, fmt.Errorf("cluster.nodes: %q: want name=host:port", part)
		}
		all = append(all, ClusterNode{name, address})
	}
	return all, nil
}

// validateCluster does the basic checks of the cluster settings. The store checks the rest.
func (c *Config) validateCluster() error {
	nodes, err := c.Cluster.List()
	switch {
	case err != nil:
		return err
	case len(nodes) == 0 && c.Cluster.Node != "":
		return errors.New("cluster.node is set, but cluster.nodes is not: it lists all nodes of the cluster")
	case len(nodes) > 0 && !strings.EqualFold(c.StoreMode, "raft"):
		return fmt.Errorf("cluster.nodes is set, but store.mode is %s; nodes of a cluster keep the log of store.mode raft", c.StoreMode)
	case len(nodes) > 0 && c.Cluster.ElectionTimeout < 100*time.Millisecond:
		return fmt.Errorf("cluster.election-timeout %v: want at least 100ms", c.Cluster.ElectionTimeout)
	}
	return nil
}

// ForNode returns a copy of c that is adapted to this node of the cluster. The node advertises its address from
// Cluster.Nodes. It also listens on that address, unless Listen differs from the default. warning is not empty if the
// node has to listen on all interfaces instead.
func (c Config) ForNode(network Network) (_ Config, warning string, err error) {
	nodes, err := c.Cluster.List()
	if err != nil {
		return c, "", err
	}
	self, err := c.Cluster.findSelf(nodes, network.Cards)
	if err != nil {
		return c, "", err
	}
	c.Cluster.Node = self.Name
	c.Advertise = self.Address
	if c.Listen == Default().Listen {
		c.Listen, warning = self.listenAddress(nodes, network)
	}
	return c, warning, c.validateListen()
}

// Network provides the network lookups that ForNode needs.
type Network struct {
	// Cards returns the addresses of this machine's network interfaces.
	Cards func() ([]net.Addr, error)
	// Lookup resolves a host name.
	Lookup func(host string) ([]netip.Addr, error)
}

// listenAddress returns the address on which the node must listen so that the other nodes can connect to n.Address.
//
// Usually that is n.Address itself, or the local address to which its host name
// resolves. But on the node's machine, the name often resolves to 127.0.1.1
// (Debian's /etc/hosts), to a service in front of the node, or to nothing yet
// (Kubernetes). The node then listens on all interfaces, with a warning. No lookup
// is needed if the host is an IP address or localhost, or if all nodes are on the
// same host.
func (n ClusterNode) listenAddress(nodes []ClusterNode, network Network) (address, warning string) {
	host, port, _ := net.SplitHostPort(n.Address) // List has validated the address
	_, parseErr := netip.ParseAddr(host)
	hostIsIP := parseErr == nil
	isOnOtherHost := func(other ClusterNode) bool {
		otherHost, _, _ := net.SplitHostPort(other.Address)
		return otherHost != host
	}
	if hostIsIP || isLoopback(host) || !slices.ContainsFunc(nodes, isOnOtherHost) {
		return n.Address, ""
	}

	found, err := network.Lookup(host)
	interfaces, _ := network.Cards() // after an error, no address counts as local
	for _, ip := range found {
		local := net.JoinHostPort(ip.Unmap().String(), port)
		if !ip.Unmap().IsLoopback() && isLocalAddress(local, interfaces) {
			return local, ""
		}
	}

	lookupResult := fmt.Sprint(found)
	if err != nil {
		lookupResult = err.Error()
	}
	return net.JoinHostPort("", port), fmt.Sprintf("on this machine the name of node %s, %s, resolves to no address that the other nodes can reach: %s; "+
		"listening on all addresses; name one with listen", n.Name, host, lookupResult)
}

// findSelf finds this server among the nodes, by c.Node if that is set, and otherwise by the machine's addresses.
func (c *Cluster) findSelf(nodes []ClusterNode, listInterfaces func() ([]net.Addr, error)) (ClusterNode, error) {
	if c.Node != "" {
		for _, n := range nodes {
			if n.Name == c.Node {
				return n, nil
			}
		}
		return ClusterNode{}, fmt.Errorf("cluster.node %q is not in cluster.nodes: %s", c.Node, c.Nodes)
	}

	addresses, err := listInterfaces()
	if err != nil {
		return ClusterNode{}, fmt.Errorf("find out which of cluster.nodes this machine is: %w; name it with cluster.node", err)
	}
	var localNodes []ClusterNode
	for _, n := range nodes {
		if isLocalAddress(n.Address, addresses) {
			localNodes = append(localNodes, n)
		}
	}
	if len(localNodes) != 1 {
		return ClusterNode{}, fmt.Errorf("%d of cluster.nodes have an address of this machine: %s; name this node with cluster.node", len(localNodes), c.Nodes)
	}
	return localNodes[0], nil
}

// isLocalAddress reports whether address is an ip:port on one of this machine's interfaces. It returns false for a host name,
// because the resolution of a name depends on the network and may change.
func isLocalAddress(address string, interfaces []net.Addr) bool {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return false
	}
	for _, card := range interfaces {
		if prefix, err := netip.ParsePrefix(card.String()); err == nil && prefix.Addr().Unmap() == at.Addr().Unmap() {
			return true
		}
	}
	return false
}
