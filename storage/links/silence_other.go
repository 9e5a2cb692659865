//go:build !linux

package links

import (
	"net"
	"time"
)

// setUserTimeout leaves it to the system when a connection without answers ends.
func setUserTimeout(net.Conn, time.Duration) {}
