package journal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
)

// A record is a head of 16 bytes, a payload, and zeros up to a multiple of 8:
//
//	0  length of the payload
//	4  kind
//	5  flags
//	6  the mark, which no text and no zeros have
//	8  checksum of the record before it, in the same or the last segment
//	12 checksum of the head up to here and of the payload
//
// So each record can be checked by itself, and reports which one comes before it.
const (
	headBytes = 16
	alignment = 8
	mark      = 0xb51d
)

type kind uint8

const (
	kindSegment kind = iota + 1 // begins each segment
	kindState                   // the term, the vote and the commit index
	kindEntry
	kindReset // the log begins anew, after a snapshot
)

// flagFirst marks the first record of an append. The append before it is durable: an append
// begins only when the one before it has been synced.
//
// flagLast marks the last one: without it the append is not whole, and counts for nothing. A commit index without
// the entries that it came with would be about others.
const (
	flagFirst = 1
	flagLast  = 2
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type record struct {
	kind     kind
	first    bool
	last     bool
	previous uint32 // checksum of the record before it
	own      uint32
	payload  []byte
	size     int // in the file
}

func padded(n int) int { return (n + alignment - 1) &^ (alignment - 1) }

// errNoRecord: the bytes are no record, or not a whole one.
var errNoRecord = errors.New("no record")

// statedSize returns the size of head and payload that the beginning of data states, or 0 if it is not marked as a record.
func statedSize(data []byte) int64 {
	if len(data) < 8 || binary.LittleEndian.Uint16(data[6:]) != mark {
		return 0
	}
	return headBytes + int64(binary.LittleEndian.Uint32(data))
}

// parse reads the record at the beginning of data. The payload is a part of data.
func parse(data []byte) (record, error) {
	size := statedSize(data)
	if size == 0 || size > int64(len(data)) {
		return record{}, errNoRecord
	}
	r := record{
		kind:     kind(data[4]),
		first:    data[5]&flagFirst != 0,
		last:     data[5]&flagLast != 0,
		previous: binary.LittleEndian.Uint32(data[8:]),
		own:      binary.LittleEndian.Uint32(data[12:]),
		payload:  data[headBytes:size],
		size:     min(padded(int(size)), len(data)),
	}
	if r.own != checksum(data[:12], r.payload) {
		return record{}, errNoRecord
	}
	return r, nil
}

func checksum(head, payload []byte) uint32 {
	return crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, payload)
}

// sealer appends records to a buffer, each sealed with the checksum of the one before it.
type sealer struct {
	data []byte // of one append
	last uint32 // the checksum of the last record
}

// begin appends the head of a record. The caller appends its payload to data, and calls seal.
func (s *sealer) begin(k kind) (at int) {
	at = len(s.data)
	s.data = append(s.data, 0, 0, 0, 0, byte(k), 0)
	s.data = binary.LittleEndian.AppendUint16(s.data, mark)
	s.data = binary.LittleEndian.AppendUint32(s.data, s.last)
	s.data = append(s.data, 0, 0, 0, 0)
	return at
}

// seal ends the record that begins at an offset of data, and is the last one of the append or not.
func (s *sealer) seal(at int, last bool) {
	head, payload := s.data[at:at+headBytes], s.data[at+headBytes:]
	binary.LittleEndian.PutUint32(head, uint32(len(payload)))
	if at == 0 {
		head[5] |= flagFirst
	}
	if last {
		head[5] |= flagLast
	}
	s.last = checksum(head[:12], payload)
	binary.LittleEndian.PutUint32(head[12:], s.last)
	var zeros [alignment]byte
	s.data = append(s.data, zeros[:padded(len(payload))-len(payload)]...)
}

// fields reads the numbers of a payload.
type fields struct {
	data []byte
	bad  bool
}

func (f *fields) uvarint() uint64 {
	v, n := binary.Uvarint(f.data)
	if n <= 0 {
		f.bad, f.data = true, nil
		return 0
	}
	f.data = f.data[n:]
	return v
}
