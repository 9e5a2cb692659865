//go:build !unix

package at_test

import (
	"testing"
	"time"
)

// cpuTime returns 0, because benchmarks measure CPU time only on Unix.
func cpuTime(*testing.B) time.Duration { return 0 }
