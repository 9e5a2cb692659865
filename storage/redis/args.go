package redis

import (
	"encoding/binary"
	"strconv"
)

// packedArgs packs the arguments of the script apply.lua for one Batch, an atomic
// change of a transaction, into a single MessagePack array of strings. Each string
// is called a word. A separate command argument would cost Redis several times as
// much as a word in this array.
type packedArgs struct {
	buf   []byte
	count uint32
}

// These are MessagePack's type markers for strings and arrays.
const (
	msgpackFixStr  = 0xa0 // the low five bits hold the length
	msgpackStr8    = 0xd9
	msgpackStr16   = 0xda
	msgpackStr32   = 0xdb
	msgpackArray32 = 0xdd
)

// newPackedArgs returns an empty array, with room for the five-byte header that
// packed fills in.
func newPackedArgs() packedArgs { return packedArgs{buf: make([]byte, 5, 1500)} }

// add appends one word, which is the concatenation of parts.
func (w *packedArgs) add(parts ...string) {
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	switch {
	case size < 32:
		w.buf = append(w.buf, msgpackFixStr|byte(size))
	case size < 1<<8:
		w.buf = append(w.buf, msgpackStr8, byte(size))
	case size < 1<<16:
		w.buf = binary.BigEndian.AppendUint16(append(w.buf, msgpackStr16), uint16(size))
	default: // the protocol's strings are far shorter than 2^32
		w.buf = binary.BigEndian.AppendUint32(append(w.buf, msgpackStr32), uint32(size))
	}
	for _, part := range parts {
		w.buf = append(w.buf, part...)
	}
	w.count++
}

// addNumber appends n as a decimal word.
func (w *packedArgs) addNumber(n int) { w.add(strconv.Itoa(n)) }

// packed fills in the array's header and returns the encoded array.
func (w *packedArgs) packed() []byte {
	w.buf[0] = msgpackArray32
	binary.BigEndian.PutUint32(w.buf[1:], w.count)
	return w.buf
}
