// Package aging provides [Map], a cache that drops its oldest entries in bulk. The SDK and the coordinator use it for
// entries that they cannot reliably delete, for example because only another process sees the end of a transaction.
package aging

// Map is a map with two generations of entries. New entries go into the young generation. Each call of Age drops the
// old generation and makes the young one old, so an entry survives one Age after its last Put.
//
// The zero value is an empty map. It is not safe for concurrent use.
type Map[K comparable, V any] struct{ young, old map[K]V }

// Put stores a value in the young generation.
func (m *Map[K, V]) Put(key K, value V) {
	if m.young == nil {
		m.young = map[K]V{}
	}
	m.young[key] = value
}

// PutBounded is like Put, but first calls Age if the young generation has reached limit entries. The map then never
// holds more than twice that many.
func (m *Map[K, V]) PutBounded(key K, value V, limit int) {
	if m.Young() >= limit {
		m.Age()
	}
	m.Put(key, value)
}

// Get returns the latest value of a key, or the zero value.
func (m *Map[K, V]) Get(key K) V {
	if value, ok := m.young[key]; ok {
		return value
	}
	return m.old[key]
}

// Delete removes a key.
func (m *Map[K, V]) Delete(key K) {
	delete(m.young, key)
	delete(m.old, key)
}

// All yields each key with its latest value, in no particular order.
func (m *Map[K, V]) All(yield func(K, V) bool) {
	for key, value := range m.young {
		if !yield(key, value) {
			return
		}
	}
	for key, value := range m.old {
		if _, replaced := m.young[key]; !replaced && !yield(key, value) {
			return
		}
	}
}

// Young returns the number of entries in the young generation.
func (m *Map[K, V]) Young() int { return len(m.young) }

// Age drops the old generation, makes the young generation old, and starts an empty young one.
func (m *Map[K, V]) Age() {
	m.old = m.young
	m.young = nil
}
