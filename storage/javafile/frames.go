package javafile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
)

// File summarizes the reading of one file of the store.
type File struct {
	Name    string `json:"name"`
	Bytes   int64  `json:"bytes"`
	Records int64  `json:"records"`
	// TornAt and TornBytes are the offset and length of an incomplete record at the end of the file. Either Java was
	// killed during a write, or it is writing at this moment.
	TornAt    int64 `json:"tornAt,omitempty"`
	TornBytes int64 `json:"tornBytes,omitempty"`
	// Damaged describes the records that were skipped. These are corrupt records, and partial records in the middle of
	// the file. A partial record remains if Java was killed during a write, and appended further records after a
	// restart.
	Damaged []string `json:"damaged,omitempty"`
}

const (
	lengthBytes = 4
	// maxRecordBytes limits the size of a record. Java's own limit is 16 KiB by default, but can be configured.
	maxRecordBytes = 64 << 20
	// maxTornBytes is the largest incomplete record at the end of a file that is accepted as an interrupted write.
	maxTornBytes = 1 << 20
)

// readRecords reads the records of a file of the given size, and calls visit for every record. A record is a four-byte
// length followed by a body.
//
// A corrupt record causes an error that gives its offset. If skipDamaged is true, the record is skipped and listed in
// f.Damaged instead. The remains of an interrupted write are skipped in either case.
func (f *File) readRecords(in io.ReaderAt, size int64, skipDamaged bool, visit func(*record)) error {
	f.Bytes = size
	r := bufio.NewReaderSize(io.NewSectionReader(in, 0, size), 1<<16)
	var body []byte
	for at := int64(0); at < size; {
		rec, bodyLen, err := readRecord(r, size-at, &body)
		if err == nil {
			f.Records++
			visit(rec)
			at += lengthBytes + bodyLen
			continue
		}
		if !errors.Is(err, ErrDamaged) {
			return f.readError(at, err)
		}

		// The record is invalid. The position of the next valid record shows whether the cause is an interrupted write
		// or corruption.
		next, readErr := findNextRecord(in, at+1, size)
		if readErr != nil {
			return f.readError(at, readErr)
		}
		err = fmt.Errorf("%s, offset %d: %w", f.Name, at, err)
		isLast := next == size
		fitsInFile := 0 < bodyLen && bodyLen <= size-at-lengthBytes
		end := at + lengthBytes + bodyLen
		switch {
		case isRecord(in, at+lengthBytes, next):
			// The body is intact, so the write was complete and the length field is corrupt.
			if !skipDamaged {
				return err
			}
		case isLast && !fitsInFile && isTorn(in, at, bodyLen, size):
			// The file ends in the middle of a record, as after an interrupted write.
			f.TornAt = at
			f.TornBytes = size - at
			return nil
		case isLast && !fitsInFile:
			return fmt.Errorf("%w; no record was found after it", err)
		case next < end && bodyLen <= maxRecordBytes:
			// The next record begins inside this record. Java was killed during the write, and appended to the file
			// after a restart.
		case !skipDamaged:
			return err
		}
		f.Damaged = append(f.Damaged, fmt.Sprintf("%v; the next record begins at offset %d", err, next))
		at = next
		r.Reset(io.NewSectionReader(in, at, size-at))
	}
	return nil
}

// readRecord reads and decodes the next record. left is the number of bytes that remain in the file, and body is a
// reusable buffer. The result bodyLen is the length that the record states for its body.
func readRecord(r io.Reader, left int64, body *[]byte) (rec *record, bodyLen int64, err error) {
	if left < lengthBytes {
		return nil, 0, fmt.Errorf("%w: the file ends %d bytes on", ErrDamaged, left)
	}
	var head [lengthBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, 0, err
	}
	bodyLen = int64(int32(binary.BigEndian.Uint32(head[:])))
	if bodyLen <= 0 || bodyLen > maxRecordBytes || bodyLen > left-lengthBytes {
		return nil, bodyLen, fmt.Errorf("%w: a length of %d, and the file ends %d bytes on", ErrDamaged, bodyLen, left)
	}
	*body = slices.Grow((*body)[:0], int(bodyLen))[:bodyLen]
	if _, err := io.ReadFull(r, *body); err != nil {
		return nil, bodyLen, err
	}
	rec, err = decode(*body)
	return rec, bodyLen, err
}

// isTorn reports whether the rest of a file, from offset at, may be the result of an interrupted write. The rest must
// be either the beginning of a record with the stated length bodyLen, or all zeros, as a machine crash can leave them.
func isTorn(in io.ReaderAt, at, bodyLen, size int64) bool {
	left := size - at
	if left < lengthBytes {
		return true
	}
	plausibleLength := 0 < bodyLen && bodyLen <= maxRecordBytes
	if plausibleLength && left <= maxTornBytes {
		return true
	}

	rest := bufio.NewReader(io.NewSectionReader(in, at, left))
	for ; left > 0; left-- {
		if b, err := rest.ReadByte(); err != nil || b != 0 {
			return false
		}
	}
	return true
}

// isRecord reports whether the bytes between two offsets are the valid body of a record.
func isRecord(in io.ReaderAt, from, to int64) bool {
	if to <= from || to-from > maxRecordBytes {
		return false
	}
	body := make([]byte, to-from)
	if _, err := in.ReadAt(body, from); err != nil {
		return false
	}
	_, err := decode(body)
	return err == nil
}

// findNextRecord searches for the next valid record, starting at offset at. It returns the record's offset, or size if there is
// none.
func findNextRecord(in io.ReaderAt, at, size int64) (int64, error) {
	r := bufio.NewReaderSize(io.NewSectionReader(in, at, size-at), int(min(4*maxTornBytes, size-at)))
	for ; at < size-lengthBytes; at++ {
		peeked, err := r.Peek(lengthBytes)
		if err != nil {
			return 0, err
		}
		n := int64(binary.BigEndian.Uint32(peeked))
		if 0 < n && n <= min(maxTornBytes, size-at-lengthBytes) {
			peeked, err = r.Peek(int(lengthBytes + n))
			if err != nil {
				return 0, err
			}
			if _, err := decode(peeked[lengthBytes:]); err == nil {
				return at, nil
			}
		}
		_, _ = r.Discard(1) // cannot fail after Peek
	}
	return size, nil
}

// readError adds the file's name and the offset to an I/O error.
func (f *File) readError(at int64, err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
		err = errors.New("the file has become shorter")
	}
	return fmt.Errorf("read %s at offset %d: %w", f.Name, at, err)
}
