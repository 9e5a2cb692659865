package memory

import "math/bits"

// idFilter is a Bloom filter of transaction ids. Each begin asks whether its id has a tombstone, and ids have no order,
// so it would have to search every cohort. Consecutive cohorts share a filter, which rules them out with one cache miss.
type idFilter struct {
	words []uint64 // the length is a power of two
	count int
}

// idsPerWord keeps the false positives below one percent. A filter accepts more ids, and is then less precise.
const idsPerWord = 4

func newIDFilter(capacity int) *idFilter {
	return &idFilter{words: make([]uint64, 1<<bits.Len(uint(capacity/idsPerWord)))}
}

func (f *idFilter) full() bool { return f.count >= len(f.words)*idsPerWord }

// position returns the word of an id, and its four bits in that word.
func (f *idFilter) position(id int64) (word *uint64, mask uint64) {
	h := hashID(id)
	return &f.words[int(h>>40)&(len(f.words)-1)], 1<<(h>>16&63) | 1<<(h>>22&63) | 1<<(h>>28&63) | 1<<(h>>34&63)
}

func (f *idFilter) add(id int64) {
	word, mask := f.position(id)
	*word |= mask
	f.count++
}

func (f *idFilter) mayHave(id int64) bool {
	word, mask := f.position(id)
	return *word&mask == mask
}
