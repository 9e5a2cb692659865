package compress

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

const (
	// gzipMinLen is the combined length of the gzip header and trailer.
	gzipMinLen = 18
	// deflateRatio is deflate's maximum compression ratio. Its longest match, 258 bytes, takes at least two bits.
	deflateRatio = 1032
)

// gzipReader pairs a decompressor with its input reader, so that both are pooled together.
type gzipReader struct {
	packed bytes.Reader
	z      gzip.Reader
}

// gunzip decompresses a single gzip member. Java would also accept several concatenated members, but no peer sends
// those.
func (p *Pool) gunzip(buf, packed []byte, limit int) ([]byte, error) {
	if len(packed) < gzipMinLen {
		return nil, fmt.Errorf("%w: %d bytes, the shortest has %d", ErrDamaged, len(packed), gzipMinLen)
	}
	size := binary.LittleEndian.Uint32(packed[len(packed)-4:]) // the trailer ends with the decompressed size
	body, err := outputBuffer(buf, uint64(size), packed, deflateRatio, limit)
	if err != nil {
		return nil, err
	}

	r, ok := p.gzipReaders.Get().(*gzipReader)
	if !ok {
		r = new(gzipReader)
	}
	r.packed.Reset(packed)
	err = r.fill(body)
	r.packed.Reset(nil)
	p.gzipReaders.Put(r)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return body, nil
}

// fill decompresses the input into body. The output must have exactly the length of body.
func (r *gzipReader) fill(body []byte) error {
	if err := r.z.Reset(&r.packed); err != nil {
		return err
	}
	r.z.Multistream(false)
	return readExactly(&r.z, &r.packed, body, "trailer")
}

// readExactly fills body from z, which decompresses packed. It returns an error if any output or input is left over.
// sizeSource names the part of the format that declared the length, such as "trailer", for the error message.
func readExactly(z io.Reader, packed *bytes.Reader, body []byte, sizeSource string) error {
	if _, err := io.ReadFull(z, body); err != nil {
		return err
	}

	// Try to read one more byte, which must fail with io.EOF.
	var more [1]byte
	_, err := io.ReadFull(z, more[:])
	switch {
	case err == nil:
		return fmt.Errorf("it is longer than its %s says", sizeSource)
	case !errors.Is(err, io.EOF):
		return err
	case packed.Len() > 0:
		return fmt.Errorf("%d bytes after its end", packed.Len())
	}
	return nil
}

func (p *Pool) appendGzip(dst, body []byte) ([]byte, error) {
	newWriter := func(out io.Writer) (resettableWriter, error) { return gzip.NewWriterLevel(out, gzip.BestSpeed) }
	return appendWithPooledWriter(&p.gzipWriters, newWriter, dst, body)
}
