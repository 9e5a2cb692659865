package format1

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
)

// logScanner reads the log's segments from oldest to newest. It verifies them against the metadata, the entries' seals
// (chained checksums) and the newest snapshot.
//
// A segment is a file that the library raft-wal has written. It consists of frames,
// and each append to it, also called a batch, ends with a checksum. A full segment
// ends with an index of its entries' offsets.
//
// Only the last append may be incomplete. It was never acknowledged, so it is ignored.
type logScanner struct {
	dir   string
	chain *chain
	// offsets holds the file offset of each entry read from the current segment.
	offsets []uint32
	// visit, if not nil, is called for each entry after it has been verified. The entry is valid only until visit
	// returns.
	visit func(f *segmentFile, offset int64, e *Entry) error
	// tornBytes is the size of an incomplete last append.
	tornBytes int64
}

func (s *logScanner) read(m *metadata) error {
	if err := m.checkSegments(s.dir); err != nil {
		return err
	}
	for i, info := range m.Log.Segments {
		read := s.readLastSegment
		if i < len(m.Log.Segments)-1 {
			read = s.readFullSegment
		}
		if err := read(info); err != nil {
			return err
		}
	}
	return s.chain.verifyEnd()
}

// readFullSegment scans a full segment, which must end with an index frame.
func (s *logScanner) readFullSegment(info segmentInfo) error {
	f, err := openSegment(s.dir, info)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: log entries %d to %d are missing: %w", ErrDamaged, info.MinIndex, info.MaxIndex, err)
	}
	if err != nil {
		return err
	}
	defer f.close()
	end, indexAt, err := s.readBatches(f)
	if err != nil {
		return err
	}
	next := info.BaseIndex + uint64(len(s.offsets))
	if indexAt == 0 { // The complete appends end before the index.
		return f.damaged(end, next, "the data appended here is damaged")
	}
	if uint64(indexAt) != info.IndexStart || next <= info.MaxIndex {
		return f.damaged(indexAt, next, fmt.Sprintf("the segment's index is here and ends here, the metadata says at offset %d, after entry %d", info.IndexStart, info.MaxIndex))
	}
	return nil
}

// readLastSegment scans the last segment, which was open for appends. Its file may be missing if the node crashed before creating
// it.
func (s *logScanner) readLastSegment(info segmentInfo) error {
	f, err := openSegment(s.dir, info)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.close()
	end, _, err := s.readBatches(f)
	if err != nil {
		return err
	}
	next := info.BaseIndex + uint64(len(s.offsets))
	written, err := f.lastWritten(end)
	if err != nil {
		return err
	}
	if written == end {
		return nil
	}

	// Data follows the last complete append. It is a torn write, unless a later append proves that it was once
	// complete.
	s.tornBytes = written - end
	later, err := f.findLaterAppend(end, written, next-1)
	if err != nil {
		return err
	}
	if later != 0 {
		return f.damaged(end, next, fmt.Sprintf("the data appended here is damaged, though a later append follows at offset %d", later))
	}
	return nil
}

// readBatches verifies the entries of all complete appends in a segment. It returns the offset after the last complete
// append. If that append contains the segment's index, indexAt is the offset of the index, and otherwise 0.
func (s *logScanner) readBatches(f *segmentFile) (end, indexAt int64, err error) {
	s.offsets = s.offsets[:0]
	for indexAt == 0 {
		complete, err := f.readBatch(end)
		if err != nil {
			return 0, 0, err
		}
		if !complete {
			break
		}
		if end == 0 {
			if err := f.checkHeader(); err != nil {
				return 0, 0, err
			}
		}
		for _, entry := range f.batch.entries {
			if err := s.addEntry(f, entry); err != nil {
				return 0, 0, err
			}
		}
		end = f.batch.end
		indexAt = f.batch.indexAt
	}
	if indexAt != 0 && !s.matchesOffsets(f.batch.index) {
		return 0, 0, f.damaged(indexAt, f.info.BaseIndex, "the index does not say where the entries are")
	}
	return end, indexAt, nil
}

// addEntry records the offset of one entry of a complete append, and calls verifyAndVisit. It adds the entry's location
// to an error.
func (s *logScanner) addEntry(f *segmentFile, found foundEntry) error {
	index := f.info.BaseIndex + uint64(len(s.offsets))
	s.offsets = append(s.offsets, uint32(found.offset))
	if err := s.verifyAndVisit(f, found, index); err != nil {
		return fmt.Errorf("segment %s, offset %d, log entry %d: %w", f.name, found.offset, index, err)
	}
	return nil
}

// verifyAndVisit verifies that an entry is intact and has the expected index. It then checks the entry's place in the
// chain, and passes it to s.visit. These two steps are skipped for entries that raft-wal has truncated from the log but
// that are still in the file.
func (s *logScanner) verifyAndVisit(f *segmentFile, found foundEntry, index uint64) error {
	if found.err != nil {
		return found.err
	}
	if found.index != index {
		return fmt.Errorf("%w: log entry %d was found where entry %d was expected", ErrDamaged, found.index, index)
	}

	isTruncated := index < f.info.MinIndex || (f.info.MaxIndex != 0 && index > f.info.MaxIndex)
	if isTruncated {
		return nil
	}
	if err := s.chain.verifyNext(index, found.seal); err != nil {
		return err
	}
	if s.visit == nil {
		return nil
	}
	return s.visitEntry(f, found.offset)
}

// visitEntry reads the entry at offset again, and passes it to s.visit.
func (s *logScanner) visitEntry(f *segmentFile, offset int64) error {
	entryFrame, err := f.readFrame(offset)
	if err != nil {
		return err
	}
	e, ok := parseEntry(entryFrame.payload)
	if !ok {
		return fmt.Errorf("%w: the log entry has changed while it was read", ErrDamaged)
	}
	return s.visit(f, offset, &e)
}

// matchesOffsets reports whether the array in an index frame matches the offsets at which the entries were found.
func (s *logScanner) matchesOffsets(array []byte) bool {
	if len(array) != 4*len(s.offsets) {
		return false
	}
	for i, offset := range s.offsets {
		if binary.LittleEndian.Uint32(array[4*i:]) != offset {
			return false
		}
	}
	return true
}
