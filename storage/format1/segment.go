package format1

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
)

// These constants describe raft-wal's segment files, version 0. A file consists of a header, then frames, and then
// zeros up to its preallocated size.
//
// Each append writes one "batch" (unrelated to storage.Batch): the entry frames, an index frame if the append fills the
// segment, and a commit frame with the CRC-32C of the batch. The file's header is a part of the first batch.
const (
	segmentMagic       = 0x58eb6b0d
	segmentHeaderBytes = 32
	frameHeaderBytes   = 8 // also the alignment of frames
	maxFrameBytes      = 64 << 20

	frameInvalid = 0
	frameEntry   = 1
	frameIndex   = 2
	frameCommit  = 3
)

// segmentFile reads one segment file at arbitrary offsets. It buffers the part of the file that begins at windowAt in
// window.
type segmentFile struct {
	info segmentInfo
	name string
	file *os.File
	size int64

	window   []byte
	windowAt int64
	batch    batch
}

const windowBytes = 1 << 20

func openSegment(dir string, info segmentInfo) (*segmentFile, error) {
	file, err := os.Open(filepath.Join(dir, info.fileName()))
	if err != nil {
		return nil, fmt.Errorf("open a segment of the log: %w", err)
	}
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read a segment of the log: %w", err), file.Close())
	}
	return &segmentFile{info: info, name: info.fileName(), file: file, size: size}, nil
}

func (f *segmentFile) damaged(offset int64, index uint64, problem string) error {
	return fmt.Errorf("%w: segment %s, offset %d, log entry %d: %s", ErrDamaged, f.name, offset, index, problem)
}

// read returns n bytes at offset, or nil if the file is too short. The result is valid until the next call.
func (f *segmentFile) read(offset int64, n int) ([]byte, error) {
	if offset+int64(n) > f.size {
		return nil, nil
	}
	from := offset - f.windowAt
	if from < 0 || from+int64(n) > int64(len(f.window)) {
		length := int(min(int64(max(n, windowBytes)), f.size-offset))
		if length > cap(f.window) {
			f.window = make([]byte, length)
		}
		f.window = f.window[:length]
		f.windowAt = offset
		from = 0
		if _, err := f.file.ReadAt(f.window, offset); err != nil {
			f.window = f.window[:0]
			return nil, fmt.Errorf("read segment %s at offset %d: %w", f.name, offset, err)
		}
	}
	return f.window[from : from+int64(n)], nil
}

// frame is one decoded frame of a segment file.
type frame struct {
	kind     byte
	checksum uint32 // only in a commit frame
	payload  []byte // only in entry and index frames
	// encoded is the whole frame, with its header and padding.
	encoded []byte
}

// readFrame reads the frame at offset. The result's kind is frameInvalid if there is no valid frame.
func (f *segmentFile) readFrame(offset int64) (frame, error) {
	head, err := f.read(offset, frameHeaderBytes)
	if head == nil {
		return frame{}, err
	}
	// The header consists of the kind, three zero bytes, and a number: the checksum in a commit frame, and otherwise
	// the length of the payload.
	if head[1] != 0 || head[2] != 0 || head[3] != 0 {
		return frame{}, nil
	}
	kind := head[0]
	number := binary.LittleEndian.Uint32(head[4:])
	switch kind {
	case frameCommit:
		return frame{kind: kind, checksum: number, encoded: head}, nil
	case frameEntry, frameIndex:
		if number > maxFrameBytes {
			return frame{}, nil
		}
		padded := (int(number) + frameHeaderBytes - 1) / frameHeaderBytes * frameHeaderBytes
		encoded, err := f.read(offset, frameHeaderBytes+padded)
		if encoded == nil {
			return frame{}, err
		}
		return frame{kind: kind, payload: encoded[frameHeaderBytes : frameHeaderBytes+int(number)], encoded: encoded}, nil
	default:
		return frame{}, nil
	}
}

// batch describes the frames that one append has written.
type batch struct {
	entries []foundEntry
	indexAt int64  // offset of the index frame's array, or 0
	index   []byte // the index frame's array
	end     int64  // offset after the commit frame
}

// foundEntry describes an entry that was found in a segment. seal is the entry's own
// pair of checksums, which chains it to the previous entry. err is the error from
// decoding the entry or verifying its seal, or nil.
type foundEntry struct {
	offset int64
	index  uint64
	seal   seal
	err    error
}

// readBatch reads the batch at offset into f.batch. It reports whether the batch is complete, and has a correct
// checksum.
func (f *segmentFile) readBatch(offset int64) (bool, error) {
	b := &f.batch
	*b = batch{entries: b.entries[:0]}
	var checksum uint32
	if offset == 0 {
		header, err := f.read(0, segmentHeaderBytes)
		if header == nil {
			return false, err
		}
		checksum = crc32.Checksum(header, castagnoli)
		offset = segmentHeaderBytes
	}
	for {
		found, err := f.readFrame(offset)
		if err != nil {
			return false, err
		}
		switch found.kind {
		case frameEntry:
			b.entries = append(b.entries, inspectEntry(offset, found.payload))
		case frameIndex:
			b.indexAt = offset + frameHeaderBytes
			b.index = bytes.Clone(found.payload)
		case frameCommit:
			b.end = offset + frameHeaderBytes
			return found.checksum == checksum, nil
		default:
			return false, nil
		}
		checksum = crc32.Update(checksum, castagnoli, found.encoded)
		offset += int64(len(found.encoded))
	}
}

// inspectEntry decodes an entry and verifies its seal.
func inspectEntry(offset int64, payload []byte) foundEntry {
	e, ok := parseEntry(payload)
	if !ok {
		return foundEntry{offset: offset, err: fmt.Errorf("%w: a log entry is cut short", ErrDamaged)}
	}
	s, err := sealOf(&e)
	return foundEntry{offset: offset, index: e.Index, seal: s, err: err}
}

// parseEntry decodes an entry in raft-wal's binary format. The result shares memory with payload.
func parseEntry(payload []byte) (e Entry, ok bool) {
	var numbers [3]uint64 // index, term, kind
	for i := range numbers {
		n := 0
		numbers[i], n = binary.Uvarint(payload)
		if n <= 0 {
			return e, false
		}
		payload = payload[n:]
	}
	e.Index = numbers[0]
	e.Term = numbers[1]
	e.Kind = Kind(numbers[2])
	for _, field := range []*[]byte{&e.Data, &e.extensions} {
		size, n := binary.Uvarint(payload)
		if n <= 0 || size > uint64(len(payload)-n) {
			return e, false
		}
		end := n + int(size)
		*field = payload[n:end]
		payload = payload[end:]
	}
	e.appended = payload
	return e, true
}

// checkHeader compares the header with the metadata.
func (f *segmentFile) checkHeader() error {
	header, err := f.read(0, segmentHeaderBytes)
	if err != nil {
		return err
	}
	// The header consists of these four numbers, of eight bytes each.
	for i, want := range [...]uint64{segmentMagic, f.info.BaseIndex, f.info.ID, f.info.Codec} {
		if binary.LittleEndian.Uint64(header[8*i:]) != want {
			return f.damaged(0, f.info.BaseIndex, "the header is that of another segment")
		}
	}
	return nil
}

// lastWritten looks for nonzero bytes after offset. It returns the end of the last 64 KiB chunk that contains one, or
// offset if there is none.
func (f *segmentFile) lastWritten(offset int64) (int64, error) {
	last := offset
	var zeros [64 << 10]byte
	for offset < f.size {
		n := min(int64(len(zeros)), f.size-offset)
		part, err := f.read(offset, int(n))
		if err != nil {
			return 0, err
		}
		offset += n
		if !bytes.Equal(part, zeros[:n]) {
			last = offset
		}
	}
	return last, nil
}

// findLaterAppend distinguishes damage from a torn write, given that the append at offset start is unreadable. It
// searches up to offset end for an entry of a later append, with an index above lastIndex. It returns that entry's
// offset, or 0.
//
// raft-wal begins an append only when the previous append is durable. So a later append proves that the unreadable
// append was once complete. The search needs no valid frame to start from, because frames are aligned and each entry
// has its own checksum.
func (f *segmentFile) findLaterAppend(start, end int64, lastIndex uint64) (int64, error) {
	for at := start + frameHeaderBytes; at < end; at += frameHeaderBytes {
		found, err := f.readFrame(at)
		if err != nil {
			return 0, err
		}
		if found.kind != frameEntry {
			continue
		}
		if entry := inspectEntry(at, found.payload); entry.err != nil || entry.index <= lastIndex {
			continue
		}

		// The entry belongs to a later append if it begins a complete batch, or if it follows a commit frame.
		previous, err := f.readFrame(at - frameHeaderBytes)
		if err != nil {
			return 0, err
		}
		complete, err := f.readBatch(at)
		if err != nil {
			return 0, err
		}
		if complete || previous.kind == frameCommit {
			return at, nil
		}
	}
	return 0, nil
}

func (f *segmentFile) close() { _ = f.file.Close() } // the file was only read
