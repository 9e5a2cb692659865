//go:build !unix

package appbench

import "time"

// cpuTime returns 0, which means that the CPU time is unknown on this platform.
func cpuTime() time.Duration { return 0 }
