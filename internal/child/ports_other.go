//go:build !linux

package child

import (
	"net"
	"strconv"
)

// hold returns a port that is free at this moment. It cannot reserve the port on systems other than Linux.
func hold(host string, port int) (address string, release func(), err error) {
	l, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port)))
	if err != nil {
		return "", nil, err
	}
	return l.Addr().String(), func() {}, l.Close()
}
