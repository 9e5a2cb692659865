package journal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
)

// A record consists of a 16-byte header, a payload, and zero padding up to a multiple of 8 bytes. These are the
// header's fields, by offset:
//
//	0  length of the payload
//	4  kind
//	5  flags
//	6  recordMagic, a number that occurs neither in text nor in zeros
//	8  checksum of the previous record, which may be in the previous segment
//	12 checksum of bytes 0 to 11 and of the payload
//
// So each record can be verified on its own, and also identifies its predecessor.
const (
	headBytes   = 16
	alignment   = 8
	recordMagic = 0xb51d
)

type kind uint8

const (
	kindSegment kind = iota + 1 // begins each segment
	kindState                   // the term, the vote and the commit index
	kindEntry
	kindReset // the log restarts after a snapshot
)

// flagFirst marks the first record of an append. It proves that the previous append was durable, because an append
// begins only after the previous append has been synced.
//
// flagLast marks the last record of an append. An append without that record is incomplete, and is ignored as a whole.
// Otherwise a new commit index could survive without the entries that came with it, and would then refer to older,
// different entries.
const (
	flagFirst = 1
	flagLast  = 2
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// record is a decoded record whose checksum has been verified.
type record struct {
	kind             kind
	first            bool   // flagFirst is set
	last             bool   // flagLast is set
	previousChecksum uint32 // checksum of the record before it
	checksum         uint32
	payload          []byte
	size             int // size in the file, including header and padding
}

// padded rounds n up to a multiple of alignment.
func padded(n int) int { return (n + alignment - 1) &^ (alignment - 1) }

// errNoRecord means that the data is not a complete, valid record.
var errNoRecord = errors.New("no record")

// statedSize returns the size of the header and payload according to the header at the start of data. It returns 0 if
// data does not begin with a record header.
func statedSize(data []byte) int64 {
	if len(data) < 8 || binary.LittleEndian.Uint16(data[6:]) != recordMagic {
		return 0
	}
	return headBytes + int64(binary.LittleEndian.Uint32(data))
}

// parseRecord decodes and verifies the record at the start of data. The payload shares memory with data.
func parseRecord(data []byte) (record, error) {
	size := statedSize(data)
	if size == 0 || size > int64(len(data)) {
		return record{}, errNoRecord
	}
	r := record{
		kind:             kind(data[4]),
		first:            data[5]&flagFirst != 0,
		last:             data[5]&flagLast != 0,
		previousChecksum: binary.LittleEndian.Uint32(data[8:]),
		checksum:         binary.LittleEndian.Uint32(data[12:]),
		payload:          data[headBytes:size],
		size:             min(padded(int(size)), len(data)),
	}
	if r.checksum != checksum(data[:12], r.payload) {
		return record{}, errNoRecord
	}
	return r, nil
}

func checksum(head, payload []byte) uint32 {
	return crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, payload)
}

// sealer encodes the records of an append into a buffer. To "seal" a record is to complete its header with a checksum,
// which also covers the previous record's checksum.
type sealer struct {
	data         []byte // the records of the current append
	lastChecksum uint32 // the checksum of the last record
}

// begin appends a record header, and returns its offset in s.data. The caller then appends the payload to s.data, and
// calls seal.
func (s *sealer) begin(k kind) (at int) {
	at = len(s.data)
	s.data = append(s.data, 0, 0, 0, 0, byte(k), 0)
	s.data = binary.LittleEndian.AppendUint16(s.data, recordMagic)
	s.data = binary.LittleEndian.AppendUint32(s.data, s.lastChecksum)
	s.data = append(s.data, 0, 0, 0, 0)
	return at
}

// seal completes the record that begins at offset at. It fills in the length, flags and checksum, and adds the padding.
// last must be true for the last record of the append.
func (s *sealer) seal(at int, last bool) {
	head := s.data[at : at+headBytes]
	payload := s.data[at+headBytes:]
	binary.LittleEndian.PutUint32(head, uint32(len(payload)))
	if at == 0 {
		head[5] |= flagFirst
	}
	if last {
		head[5] |= flagLast
	}
	s.lastChecksum = checksum(head[:12], payload)
	binary.LittleEndian.PutUint32(head[12:], s.lastChecksum)
	var zeros [alignment]byte
	s.data = append(s.data, zeros[:padded(len(payload))-len(payload)]...)
}

// payloadDecoder decodes the varints in a record's payload. It sets malformed if the
// payload is invalid.
type payloadDecoder struct {
	data      []byte
	malformed bool
}

func (f *payloadDecoder) uvarint() uint64 {
	v, n := binary.Uvarint(f.data)
	if n <= 0 {
		f.malformed = true
		f.data = nil
		return 0
	}
	f.data = f.data[n:]
	return v
}
