//go:build !linux

package gateway

import (
	"net"
	"time"
)

// timedReader is Linux's.
type timedReader struct{ net.Conn }

// newTimedReader returns nil: this system does not tell when something arrived.
func newTimedReader(net.Conn, func(d time.Duration, now time.Time)) *timedReader { return nil }
