//go:build !linux

package replica

import "time"

var processStart = time.Now()

// clock returns the monotonic time on which leases and election timeouts are based: the time since the process started,
// plus an hour. The offset keeps the result away from 0, which means "never".
func clock() time.Duration { return time.Hour + time.Since(processStart) }
