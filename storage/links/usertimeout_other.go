//go:build !linux

package links

import (
	"net"
	"time"
)

// setUserTimeout does nothing outside of Linux. The system's defaults decide when an unresponsive connection is closed.
func setUserTimeout(net.Conn, time.Duration) {}
