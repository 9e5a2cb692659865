//go:build !linux

package gateway

import (
	"net"
	"time"
)

// timedReader is a placeholder. The delay of reads is measured only on Linux: see readdelay_linux.go.
type timedReader struct{ net.Conn }

// newTimedReader returns nil, because receive timestamps are used only on Linux.
func newTimedReader(net.Conn, func(d time.Duration, now time.Time)) *timedReader { return nil }
