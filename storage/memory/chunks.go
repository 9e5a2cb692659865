package memory

import (
	"iter"
	"sync"
)

// scanChunkSize is the number of map entries that are read before the store's mutex is released.
const scanChunkSize = 512

// readInChunks iterates over a map that mu guards, and yields its entries in chunks, converted by convert. It holds the
// read lock only while it collects a chunk, so that a long scan does not block writers.
//
// The map may change between two chunks. Every entry that exists during the whole iteration is included. A chunk is
// valid only until the next one is requested.
func readInChunks[K comparable, V, T any](mu *sync.RWMutex, all map[K]V, convert func(K, V) T) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		part := make([]T, 0, scanChunkSize)
		mu.RLock()
		for k, v := range all {
			part = append(part, convert(k, v))
			if len(part) < scanChunkSize {
				continue
			}
			mu.RUnlock()
			if !yield(part) {
				return
			}
			part = part[:0]
			mu.RLock()
		}
		mu.RUnlock()
		yield(part)
	}
}
