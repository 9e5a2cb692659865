package redis

import (
	"encoding/binary"
	"strconv"
)

// packedArgs packs the arguments of apply.lua for one Batch into a single MessagePack array of strings. Each string is
// called a word. A separate command argument would cost Redis several times as much as a word in this array.
type packedArgs struct {
	buf []byte
	n   uint32
}

// newWords returns an empty array, with room for the header that packed fills in.
func newWords() packedArgs { return packedArgs{buf: make([]byte, 5, 1500)} }

// add appends one word, which is the concatenation of parts.
func (w *packedArgs) add(parts ...string) {
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	switch {
	case size < 32:
		w.buf = append(w.buf, 0xa0|byte(size))
	case size < 1<<8:
		w.buf = append(w.buf, 0xd9, byte(size))
	case size < 1<<16:
		w.buf = binary.BigEndian.AppendUint16(append(w.buf, 0xda), uint16(size))
	default: // the protocol's strings are far shorter than 2^32
		w.buf = binary.BigEndian.AppendUint32(append(w.buf, 0xdb), uint32(size))
	}
	for _, part := range parts {
		w.buf = append(w.buf, part...)
	}
	w.n++
}

// number appends n as a decimal word.
func (w *packedArgs) number(n int) { w.add(strconv.Itoa(n)) }

// packed fills in the array's header and returns the encoded array.
func (w *packedArgs) packed() []byte {
	w.buf[0] = 0xdd
	binary.BigEndian.PutUint32(w.buf[1:], w.n)
	return w.buf
}
