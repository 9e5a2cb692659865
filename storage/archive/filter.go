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
	wordsPerLine = 8
	termsPerLine = 32
)

// NewFilter returns a filter that contains the given terms.
func NewFilter(terms []Term) Filter {
	f := make(Filter, (len(terms)/termsPerLine+1)*lineBytes)
	for _, t := range terms {
		line := f.line(t)
		for word := range wordsPerLine {
			index, mask := t.bitIn(word)
			line[index] |= mask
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
	for word := range wordsPerLine {
		index, mask := t.bitIn(word)
		if line[index]&mask == 0 {
			return false
		}
	}
	return true
}

// bitIn locates the term's bit in one of the 64-bit words of a line. It returns the index of the byte within the line,
// and the mask of the bit within that byte.
//
// Each word uses six of the term's low 48 bits: three select the byte, and three select the bit.
func (t Term) bitIn(word int) (index int, mask byte) {
	bits := t >> (6 * word)
	return word*8 + int((bits>>3)&7), 1 << (bits & 7)
}

// offset returns the position of the term's line in a filter, before it is reduced modulo the filter's length.
func (t Term) offset() int { return int(t>>48) * lineBytes }

// line returns the line of the filter that holds the term's bits.
func (f Filter) line(t Term) Filter {
	size := len(f) / lineBytes * lineBytes // Ignore an incomplete last line.
	start := t.offset() % size
	return f[start : start+lineBytes]
}
