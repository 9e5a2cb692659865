package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/config"
)

var errPortInUse = errors.New("the port is in use")

// Listen listens, or says what is in the way and what to do about it.
func Listen(address string) (net.Listener, error) {
	l, err := net.Listen("tcp", address)
	switch {
	case err == nil:
		return l, nil
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("listen on %s: %w; stop the program that has it or choose another with --listen", address, errPortInUse)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return nil, fmt.Errorf("listen on %s: no network card of this machine has the address; choose another with --listen", address)
	case errors.Is(err, syscall.EACCES):
		return nil, fmt.Errorf("listen on %s: not permitted to this user; choose a port from 1024 with --listen", address)
	default:
		return nil, fmt.Errorf("listen on %s: %w; choose another address with --listen", address, err)
	}
}

// listenAll listens on those of the configured ports that are free. The first listener is the one to advertise.
func listenAll(cfg *config.Config, logger *slog.Logger) ([]net.Listener, error) {
	var listeners []net.Listener
	first, err := Listen(cfg.Listen)
	if err == nil {
		listeners = append(listeners, first)
	}
	host, port, _ := net.SplitHostPort(cfg.Listen) // validated
	secondPort := strconv.Itoa(cfg.SecondPort)
	if cfg.SecondPort == 0 || secondPort == port {
		return listeners, err
	}
	if _, advertised, _ := net.SplitHostPort(cfg.Advertise); err != nil && advertised == port {
		return nil, err // clients would be sent to the program that has the port
	}
	second, secondErr := Listen(net.JoinHostPort(host, secondPort))
	if secondErr == nil {
		listeners = append(listeners, second)
	}
	switch len(listeners) {
	case 0:
		return nil, err
	case 1:
		logger.Warn("listening on only one of the two ports", "address", listeners[0].Addr().String(), "error", errors.Join(err, secondErr))
	}
	return listeners, nil
}

// advertisedAddress is the host:port by which clients and other servers know this one: what
// the operator says, else where the server listens, else, on a wildcard, the first address of
// cards.
func advertisedAddress(advertise string, listening net.Addr, cards func() ([]net.Addr, error)) (string, error) {
	at, err := netip.ParseAddrPort(listening.String())
	if err != nil {
		return "", fmt.Errorf("advertise: %w", err)
	}
	port := strconv.Itoa(int(at.Port()))
	var address string
	switch {
	case advertise == "" && at.Addr().IsUnspecified():
		host, err := firstAddress(cards)
		if err != nil {
			return "", err
		}
		address = net.JoinHostPort(host, port)
	case advertise == "":
		address = net.JoinHostPort(at.Addr().Unmap().String(), port)
	default:
		host, ownPort, err := net.SplitHostPort(advertise)
		if err != nil {
			host, ownPort = strings.Trim(advertise, "[]"), port
		}
		if n, err := strconv.ParseUint(ownPort, 10, 16); err != nil || n == 0 || !reachableHost(host) {
			return "", fmt.Errorf("advertise %q: want a host name or address that clients can reach, with or without a port", advertise)
		}
		address = net.JoinHostPort(host, ownPort)
	}
	return address, nil
}

// addressInXIDs is the host:port with which the XIDs of a server begin. XA allows them 64
// bytes, and a host name may have 253. Of a name that is too long the last labels are left out:
// inside the same domain, as in a cluster of Kubernetes, what remains still resolves. Only
// clients that prefer the server of a transaction read it, and they take any other server if
// they do not find that one.
func addressInXIDs(address string) string {
	room := xid.MaxLen - len(xid.New("", math.MaxInt64))
	host, port, err := net.SplitHostPort(address)
	if err != nil || len(address) <= room {
		return address
	}
	if strings.Contains(host, ":") { // IPv6, which Seata writes without brackets
		plain := host + ":" + port
		return plain[max(0, len(plain)-room):]
	}
	room -= len(net.JoinHostPort("", port))
	short := host[:room]
	if end := strings.LastIndexByte(host[:room+1], '.'); end > 0 {
		short = host[:end]
	}
	return net.JoinHostPort(strings.TrimRight(short, "-."), port)
}

// longestHost is the length of the longest name in DNS.
const longestHost = 253

// reachableHost reports whether clients may find a server under host: an address of one machine, or what looks like a
// name.
func reachableHost(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return !ip.IsUnspecified() && !ip.IsMulticast()
	}
	return host != "" && len(host) <= longestHost && !strings.ContainsAny(host, " \t\r\n/@,;#^:[]")
}

// firstAddress is the first address that other machines may know, IPv4 before
// IPv6.
func firstAddress(cards func() ([]net.Addr, error)) (string, error) {
	all, err := cards()
	if err != nil {
		return "", fmt.Errorf("find an address to advertise: %w; name one with --advertise", err)
	}
	var found netip.Addr
	for _, a := range all {
		prefix, err := netip.ParsePrefix(a.String())
		if err != nil || !prefix.Addr().IsGlobalUnicast() {
			continue
		}
		if ip := prefix.Addr().Unmap(); !found.IsValid() || ip.Is4() && found.Is6() {
			found = ip
		}
	}
	if !found.IsValid() {
		return "", errors.New("no network card has an address to advertise; name one with --advertise")
	}
	return found.String(), nil
}

// writePortFile writes the address for whoever started the server. It appears
// whole or not at all.
func writePortFile(path string, address net.Addr) error {
	temporary := filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".new")
	if err := os.WriteFile(temporary, []byte(address.String()+"\n"), 0o644); err != nil {
		return fmt.Errorf("port-file: %w", err)
	}
	if err := os.Rename(temporary, path); err != nil {
		return fmt.Errorf("port-file: %w", err)
	}
	return nil
}
