// Package naming is service discovery for coordinators: it lets a client find the coordinator's nodes in a registry,
// instead of having their addresses in its settings.
//
// A client finds the nodes with the [Resolver] in its Config. The packages below this one provide a Resolver for each
// registry, such as etcd or Nacos. [NewStatic] returns a Resolver for a fixed list. [Remember] caches another
// Resolver's result in a file, so that a service can start while its registry is down:
//
//	q, err := qiao.ConnectWith(ctx, qiao.Config{
//		ApplicationID: "orders",
//		Resolver:      naming.Remember(registry, "/var/lib/orders/coordinator-nodes"),
//	})
//
// To add a registry, implement [Watcher] and [Announcer], and test them with package namingtest. See docs/discovery.md.
package naming

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Resolver finds the nodes of the coordinator. It is safe for concurrent use.
type Resolver interface {
	// Resolve returns the addresses (host:port) of all current nodes. On success there is at least one. When Resolve
	// fails, the caller keeps using the previous result.
	//
	// Resolve may return addresses together with an error. The addresses are then stale, and only a caller that has no
	// previous result should use them.
	Resolve(ctx context.Context) ([]string, error)
}

// Watcher is a Resolver that can notify its caller when the list of nodes changes.
type Watcher interface {
	Resolver
	// Watch calls changed whenever Resolve may have a new result. It blocks until ctx ends. Watch survives outages of
	// the registry, and calls changed after each outage because it may have missed changes. Callers should still poll
	// Resolve.
	Watch(ctx context.Context, changed func())
}

// Clustered is a Resolver whose registry can hold several clusters of coordinators.
type Clustered interface {
	Resolver
	// OfCluster returns a Resolver for another cluster in the same registry. The new Resolver has a separate
	// connection. The caller must close it if it is an io.Closer.
	OfCluster(name string) (Resolver, error)
}

// Announcer registers a coordinator node in a registry, so that clients can find it with that registry's Resolver. The
// coordinator uses it; applications do not need it.
type Announcer interface {
	// Announce registers address (host:port), and blocks until ctx ends. It retries after failures, and registers the
	// node again whenever the registry has lost it.
	//
	// Announce calls state each time the state of the registration changes: with nil when the node is registered, and
	// with an error when it is not.
	//
	// When ctx ends, Announce deregisters the node within a few seconds. If that fails, it returns the error, and the
	// registry expires the entry later.
	Announce(ctx context.Context, address string, state func(error)) error
}

// Grouped is an Announcer for a registry in which clients look up nodes by transaction service group instead of by
// cluster. It also registers the groups that the node serves.
type Grouped interface {
	Announcer
	// ServeGroups sets the callback that returns the groups that the node currently serves. Call it before Announce.
	ServeGroups(groups func(context.Context) ([]string, error))
}

// ErrAddress reports an address that is not host:port.
var ErrAddress = errors.New("bad address")

// Static is a Resolver for a fixed list of addresses.
type Static struct{ addresses []string }

// NewStatic returns a Resolver for the given addresses, each host:port or [ipv6]:port. It removes duplicates. If an
// address is invalid or none is given, the error wraps ErrAddress.
func NewStatic(addresses ...string) (*Static, error) {
	if len(addresses) == 0 {
		return nil, fmt.Errorf("%w: none is given; name one such as 127.0.0.1:8091", ErrAddress)
	}
	s := &Static{}
	for _, address := range addresses {
		if err := Check(address); err != nil {
			return nil, err
		}
		if !slices.Contains(s.addresses, address) {
			s.addresses = append(s.addresses, address)
		}
	}
	return s, nil
}

// Resolve returns the addresses given to NewStatic.
func (s *Static) Resolve(context.Context) ([]string, error) { return slices.Clone(s.addresses), nil }

// Check returns an error unless address is host:port with a valid host and port. The error wraps ErrAddress.
func Check(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return fmt.Errorf("%w %q: want host:port: %w", ErrAddress, address, err)
	}
	if host == "" {
		return fmt.Errorf("%w %q: the host is missing", ErrAddress, address)
	}
	_, ipErr := netip.ParseAddr(host)
	hasSeparator := strings.ContainsAny(host, " \t\r\n/,;@")
	malformedIPv6 := ipErr != nil && strings.ContainsAny(host, ":[]%")
	if hasSeparator || malformedIPv6 {
		return fmt.Errorf("%w %q: the host is no name and no address", ErrAddress, address)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%w %q: the port is not a number from 1 to 65535", ErrAddress, address)
	}
	return nil
}

// FromSeata converts an address from Java Seata's format to host:port. Seata puts no brackets around an IPv6 address,
// so "2001:db8::7:8091" becomes "[2001:db8::7]:8091". The error wraps ErrAddress.
func FromSeata(text string) (string, error) {
	address := strings.TrimSpace(text)
	if i := strings.LastIndexByte(address, ':'); i > 0 && !strings.HasPrefix(address, "[") {
		host, port := address[:i], address[i+1:]
		if ip, err := netip.ParseAddr(host); err == nil && ip.Is6() {
			address = net.JoinHostPort(ip.WithZone("").Unmap().String(), port)
		}
	}
	return address, Check(address)
}

// ToSeata converts host:port to Java Seata's format, which has no brackets around an IPv6 address. It is the reverse of
// FromSeata.
func ToSeata(address string) (string, error) {
	if err := Check(address); err != nil {
		return "", err
	}
	host, port, err := net.SplitHostPort(address)
	host, _, _ = strings.Cut(host, "%") // Drop the zone of an IPv6 address.
	return host + ":" + port, err
}

// SplitForSeata is like ToSeata, but returns the host and the port separately, as some registries store them.
func SplitForSeata(address string) (host string, port int, err error) {
	entry, err := ToSeata(address)
	if err != nil {
		return "", 0, err
	}
	colon := strings.LastIndexByte(entry, ':')
	port, err = strconv.Atoi(entry[colon+1:])
	return entry[:colon], port, err
}

// List splits a comma-separated setting, such as a list of servers. It trims spaces and omits empty elements.
func List(text string) (all []string) {
	for _, s := range strings.Split(text, ",") {
		s = strings.TrimSpace(s)
		if s != "" {
			all = append(all, s)
		}
	}
	return all
}

// WithPort appends port to address, unless address already has a port. address is a host, or a URL without a path.
func WithPort(address, port string) string {
	// Skip the colons in a URL's scheme and in a bracketed IPv6 address.
	tail := address[strings.LastIndexAny(address, "/]")+1:]
	if strings.Contains(tail, ":") {
		return address
	}
	return address + ":" + port
}
