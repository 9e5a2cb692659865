// Package syncbuf provides a buffer for log output, which a test can read while other goroutines write to it.
package syncbuf

import (
	"strings"
	"sync"
)

// Buffer is an io.Writer whose zero value is ready for concurrent use.
type Buffer struct {
	mu   sync.Mutex
	text strings.Builder
}

// Write appends p, and never fails.
func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

// String returns everything written so far.
func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
