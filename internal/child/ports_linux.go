package child

import (
	"fmt"
	"net/netip"
	"os"
	"syscall"
)

// hold reserves a port by binding a socket to it without listening. Port 0 selects any free port.
//
// While the socket is open, the kernel never picks the port for a program that asks for any free port. A server that
// asks for exactly this port can still bind to it, because servers set SO_REUSEADDR.
func hold(host string, port int) (address string, release func(), err error) {
	ip, err := netip.ParseAddr(host)
	if err != nil || !ip.Is4() {
		return "", nil, fmt.Errorf("free port: %q is no IPv4 address", host)
	}
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return "", nil, os.NewSyscallError("socket", err)
	}
	release = func() { _ = syscall.Close(fd) } // the socket holds no data
	bound, err := bind(fd, ip, port)
	if err != nil {
		release()
		return "", nil, err
	}
	return netip.AddrPortFrom(ip, bound).String(), release, nil
}

// bind binds a socket and then sets SO_REUSEADDR, so that a server can bind to the same port. The order matters: with
// the option set first, the socket could get a port that is already reserved in the same way.
func bind(fd int, ip netip.Addr, port int) (bound uint16, err error) {
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: ip.As4(), Port: port}); err != nil {
		return 0, os.NewSyscallError("bind", err)
	}
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return 0, os.NewSyscallError("setsockopt", err)
	}
	name, err := syscall.Getsockname(fd)
	if err != nil {
		return 0, os.NewSyscallError("getsockname", err)
	}
	return uint16(name.(*syscall.SockaddrInet4).Port), nil
}
