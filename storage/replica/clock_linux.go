package replica

import (
	"time"

	"golang.org/x/sys/unix"
)

// clock returns the monotonic time on which leases and election timeouts are based. It uses CLOCK_BOOTTIME, which keeps
// running while the machine is suspended, because the other nodes' clocks keep running too.
func clock() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &t) // cannot fail: Linux supports this clock
	return time.Duration(t.Nano())
}
