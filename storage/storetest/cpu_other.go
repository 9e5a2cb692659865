//go:build !unix

package storetest

import "time"

// cpuTime returns 0, because CPU time is only measured on Unix.
func cpuTime() time.Duration { return 0 }
