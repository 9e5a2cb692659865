package storage

// Texts is a cache that interns strings during decoding. Many transactions contain the same strings, such as resource
// ids and client ids. With Texts, the decoded values share one copy of each string, instead of having a copy for each
// branch.
//
// The cache has a fixed size, so an evicted string is simply allocated again. Texts is not safe for concurrent use. A
// nil *Texts is valid, and interns nothing.
type Texts struct {
	recent [1 << 10]string
}

// maxInternedBytes is the length of the longest string that is interned.
const maxInternedBytes = 256

// intern converts s to a string, and reuses a cached copy if there is one.
func (t *Texts) intern(s []byte) string {
	if t == nil || len(s) > maxInternedBytes {
		return string(s)
	}
	hash := uint32(2166136261) // FNV-1a
	for _, b := range s {
		hash = (hash ^ uint32(b)) * 16777619
	}
	cached := &t.recent[hash%uint32(len(t.recent))]
	if *cached != string(s) {
		*cached = string(s)
	}
	return *cached
}
