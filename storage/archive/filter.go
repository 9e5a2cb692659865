package archive

import "github.com/cespare/xxhash/v2"

// Term is the hash of a text that a block can be searched for.
type Term uint64

// TermOf hashes a text. The result is never 0.
func TermOf(text string) Term { return Term(max(xxhash.Sum64String(text), 1)) }

// Filter is a split-block Bloom filter of the search terms in a block.
//
// It is divided into lines of 64 bytes, and all bits of a term are in the same line. To look up a term, a database
// therefore needs to return only that line, which is itself a valid Filter for the term.
type Filter []byte

// With these sizes, about one in a thousand lookups of an absent term is a false positive.
const (
	lineBytes    = 64
	termsPerLine = 32
)

// NewFilter returns a filter that contains the given terms.
func NewFilter(terms []Term) Filter {
	f := make(Filter, (len(terms)/termsPerLine+1)*lineBytes)
	for _, t := range terms {
		line := f.line(t)
		for word := range 8 {
			line[word*8+int(t>>3&7)] |= 1 << (t & 7)
			t >>= 6
		}
	}
	return f
}

// MayHave reports whether the filter may contain the term. An empty filter matches every term.
func (f Filter) MayHave(t Term) bool {
	if len(f) < lineBytes {
		return true
	}
	line := f.line(t)
	for word := range 8 {
		if line[word*8+int(t>>3&7)]&(1<<(t&7)) == 0 {
			return false
		}
		t >>= 6
	}
	return true
}

// offset returns the position of the term's line in a filter, before it is reduced modulo the filter's length.
func (t Term) offset() int { return int(t>>48) * lineBytes }

func (f Filter) line(t Term) Filter { return f[t.offset()%(len(f)/lineBytes*lineBytes):][:lineBytes] }
