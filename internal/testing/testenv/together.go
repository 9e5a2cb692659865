package testenv

import (
	"sync"
	"testing"
)

// Together runs subtests concurrently, each through t.Run, and returns when all of them have finished. It is meant for
// subtests that mostly wait, so the total time is about that of the longest subtest.
func Together(t *testing.T, parts map[string]func(t *testing.T)) {
	t.Helper()
	var running sync.WaitGroup
	for name, part := range parts {
		running.Go(func() { t.Run(name, part) })
	}
	running.Wait()
}
