package compress

import (
	"errors"
	"fmt"
	"io"
)

// initialBufferSize is the number of bytes first allocated for a body of unknown size.
const initialBufferSize = 4 << 10

// readUnsized decompresses a format that does not declare its decompressed size. Each call of open must return a reader
// that starts at the beginning of the body. Any error of that reader is reported as ErrDamaged.
//
// A body that fits into buf, or into initialBufferSize bytes, is read once. A longer body is read twice. The first pass
// only measures its size, so that no memory is allocated for a body that exceeds the limit.
func readUnsized(buf []byte, limit int, open func() (io.Reader, error)) ([]byte, error) {
	if cap(buf) < initialBufferSize {
		buf = make([]byte, initialBufferSize)
	}
	// One byte beyond the limit is enough to notice that a body is too large.
	buf = buf[:min(cap(buf), limit+1)]
	r, err := open()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	n, err := io.ReadFull(r, buf)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF): // the whole body fits into buf
		return buf[:n:n], nil
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}

	// The buffer is full. Measure the rest of the body, up to one byte beyond the limit.
	more, err := io.Copy(io.Discard, io.LimitReader(r, int64(limit+1-n)))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	size := n + int(more)
	if err := checkSize(uint64(size), limit); err != nil {
		return buf[:n:n], err
	}
	if size == n { // the body has exactly the length of buf
		return buf[:n:n], nil
	}

	// Decompress the body again, into a buffer of the measured size.
	r, err = open()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if _, err := io.Copy(io.Discard, r); err != nil { // read to the end, which verifies the checksum
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return body, nil
}

// errTruncated means that the compressed input is truncated. Decompressors report that as io.ErrUnexpectedEOF. But
// io.ReadFull returns the same error for a complete body that is shorter than the buffer, so readUnsized needs a
// distinct error.
var errTruncated = errors.New("the packed bytes end too early")

// strictReader wraps a decompressor, and replaces its io.ErrUnexpectedEOF with errTruncated.
type strictReader struct{ r io.Reader }

func (s strictReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errTruncated
	}
	return n, err
}
