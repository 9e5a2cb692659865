package testenv

import (
	"sync"
	"testing"
)

// Together runs parts of a test at the same time, each as t.Run does, and returns when all
// have ended. They wait more than they compute, so it takes about as long as the longest.
func Together(t *testing.T, parts map[string]func(t *testing.T)) {
	t.Helper()
	var running sync.WaitGroup
	for name, part := range parts {
		running.Go(func() { t.Run(name, part) })
	}
	running.Wait()
}
