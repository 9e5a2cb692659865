package javafile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
)

// File says what was read of one file.
type File struct {
	Name    string `json:"name"`
	Bytes   int64  `json:"bytes"`
	Records int64  `json:"records"`
	// TornAt is the offset of an end that is no whole record, TornBytes its length:
	// Java was killed in the middle of a write, or is in the middle of one.
	TornAt    int64 `json:"tornAt,omitempty"`
	TornBytes int64 `json:"tornBytes,omitempty"`
	// Damaged are records that were skipped: damaged ones, and those in the middle of whose write Java was killed before it was
	// started again.
	Damaged []string `json:"damaged,omitempty"`
}

const (
	lengthBytes = 4
	// maxRecord caps a record: Java's own cap is 16 KiB unless it is configured.
	maxRecord = 64 << 20
	// maxTorn is the longest end that is taken for a write that was not finished.
	maxTorn = 1 << 20
)

// frames reads the records of a file with size bytes and hands each out. A damaged
// one is an error that names its offset, or is skipped and noted.
func (f *File) frames(in io.ReaderAt, size int64, skipDamaged bool, each func(*record)) error {
	f.Bytes = size
	r := bufio.NewReaderSize(io.NewSectionReader(in, 0, size), 1<<16)
	var body []byte
	for at := int64(0); at < size; {
		rec, n, err := frame(r, size-at, &body)
		if err == nil {
			f.Records++
			each(rec)
			at += lengthBytes + n
			continue
		}
		if !errors.Is(err, ErrDamaged) {
			return f.unreadable(at, err)
		}
		next, unreadable := resume(in, at+1, size)
		if unreadable != nil {
			return f.unreadable(at, unreadable)
		}
		err = fmt.Errorf("%s, offset %d: %w", f.Name, at, err)
		whole, end := 0 < n && n <= size-at-lengthBytes, at+lengthBytes+n
		switch {
		case isRecord(in, at+lengthBytes, next): // no write was cut off: its length is damaged
			if !skipDamaged {
				return err
			}
		case next == size && !whole && isTorn(in, at, n, size):
			f.TornAt, f.TornBytes = at, size-at
			return nil
		case next == size && !whole:
			return fmt.Errorf("%w; no record was found after it", err)
		case next < end && n <= maxRecord: // Java goes on where the file ends, also after a write in which it was killed
		case !skipDamaged:
			return err
		}
		f.Damaged = append(f.Damaged, fmt.Sprintf("%v; the next record begins at offset %d", err, next))
		at = next
		r.Reset(io.NewSectionReader(in, at, size-at))
	}
	return nil
}

// frame reads the next record, of n bytes after its length, where the file has left bytes. body is memory for it.
func frame(r io.Reader, left int64, body *[]byte) (rec *record, n int64, err error) {
	if left < lengthBytes {
		return nil, 0, fmt.Errorf("%w: the file ends %d bytes on", ErrDamaged, left)
	}
	var head [lengthBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, 0, err
	}
	n = int64(int32(binary.BigEndian.Uint32(head[:])))
	if n <= 0 || n > maxRecord || n > left-lengthBytes {
		return nil, n, fmt.Errorf("%w: a length of %d, and the file ends %d bytes on", ErrDamaged, n, left)
	}
	*body = slices.Grow((*body)[:0], int(n))[:n]
	if _, err := io.ReadFull(r, *body); err != nil {
		return nil, n, err
	}
	rec, err = decode(*body)
	return rec, n, err
}

// isTorn reports whether what is left of a file may be a write that was not finished, of a record with n bytes, or
// zeros: a crash of the machine may leave such an end.
func isTorn(in io.ReaderAt, at, n, size int64) bool {
	left := size - at
	if left < lengthBytes || 0 < n && n <= maxRecord && left <= maxTorn {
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

// isRecord reports whether the bytes between two offsets are a whole record without its length.
func isRecord(in io.ReaderAt, from, to int64) bool {
	if to <= from || to-from > maxRecord {
		return false
	}
	body := make([]byte, to-from)
	_, err := in.ReadAt(body, from)
	if err == nil {
		_, err = decode(body)
	}
	return err == nil
}

// resume finds where the next whole record begins, from an offset on; size: there is none.
func resume(in io.ReaderAt, at, size int64) (int64, error) {
	r := bufio.NewReaderSize(io.NewSectionReader(in, at, size-at), int(min(4*maxTorn, size-at)))
	for ; at < size-lengthBytes; at++ {
		found, err := r.Peek(lengthBytes)
		if err != nil {
			return 0, err
		}
		if n := int64(binary.BigEndian.Uint32(found)); 0 < n && n <= min(maxTorn, size-at-lengthBytes) {
			if found, err = r.Peek(int(lengthBytes + n)); err != nil {
				return 0, err
			}
			if _, err := decode(found[lengthBytes:]); err == nil {
				return at, nil
			}
		}
		_, _ = r.Discard(1) // which is there
	}
	return size, nil
}

func (f *File) unreadable(at int64, err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
		err = errors.New("the file has become shorter")
	}
	return fmt.Errorf("read %s at offset %d: %w", f.Name, at, err)
}
