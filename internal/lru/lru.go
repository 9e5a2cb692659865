// Package lru provides a small least-recently-used cache whose keys are SQL texts. Each database connection has its own
// caches, for example for parsed and for prepared statements.
package lru

import "slices"

const (
	// capacity is the maximum number of entries. It is small because servers limit the total number of prepared
	// statements of all connections.
	capacity = 32
	// maxTextLength is the length of the longest text that is cached. Longer statements usually list many rows, and are
	// rarely repeated.
	maxTextLength = 4096
)

// Cache holds values for the most recently used texts, with the oldest entry first. To use a value, Take it and then
// Put it back, which makes it the newest entry.
//
// The zero value is an empty cache. A Cache is not safe for concurrent use.
type Cache[V any] []Entry[V]

// Entry is an element of a Cache.
type Entry[V any] struct {
	text  string
	Value V
}

// Take removes the entry for text from the cache, and returns its value.
func (c *Cache[V]) Take(text string) (value V, found bool) {
	i := slices.IndexFunc(*c, func(e Entry[V]) bool { return e.text == text })
	if i < 0 {
		return value, false
	}
	value = (*c)[i].Value
	*c = slices.Delete(*c, i, i+1)
	return value, true
}

// WouldGrow reports whether Put would add an entry for a new text without evicting one.
func (c *Cache[V]) WouldGrow(text string) bool {
	return len(text) <= maxTextLength && len(*c) < capacity
}

// Put adds a value for a text that is not in the cache. If the cache is full, it evicts the oldest value, and returns
// that value and true. If the text is too long to cache, it returns value itself and true.
func (c *Cache[V]) Put(text string, value V) (evicted V, ok bool) {
	if len(text) > maxTextLength {
		return value, true
	}
	ok = len(*c) == capacity // a full cache evicts its oldest entry
	if ok {
		evicted = (*c)[0].Value
		*c = slices.Delete(*c, 0, 1)
	}
	*c = append(*c, Entry[V]{text, value})
	return evicted, ok
}

// Shrink evicts the oldest values until the total length of the texts is at most textBytes.
func (c *Cache[V]) Shrink(textBytes int) (evicted []V) {
	for _, e := range slices.Backward(*c) {
		textBytes -= len(e.text)
		if textBytes < 0 {
			evicted = append(evicted, e.Value)
		}
	}
	*c = slices.Delete(*c, 0, len(evicted))
	return evicted
}
