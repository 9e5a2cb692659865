//go:build !unix

package appbench

import "time"

func cpuTime() time.Duration { return 0 }
