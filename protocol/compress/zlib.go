package compress

import (
	"bytes"
	"compress/zlib"
	"errors"
	"fmt"
	"io"
)

// zlibReader pairs a decompressor with its input reader, so that both are pooled together.
type zlibReader struct {
	packed bytes.Reader
	z      io.ReadCloser
}

// unzlib decompresses a zlib stream, which is the output format of Java's Deflater.
func (p *Pool) unzlib(buf, packed []byte, limit int) ([]byte, error) {
	r, ok := p.zlibReaders.Get().(*zlibReader)
	if !ok {
		r = new(zlibReader)
	}
	body, err := readUnsized(buf, limit, func() (io.Reader, error) { return r.open(packed) })
	if err == nil && r.packed.Len() > 0 {
		err = fmt.Errorf("%w: %d bytes after its end", ErrDamaged, r.packed.Len())
	}
	// Return the reader to the pool even after an error, unless its decompressor could not be created.
	r.packed.Reset(nil)
	if r.z != nil {
		p.zlibReaders.Put(r)
	}
	return body, err
}

// open returns a reader that decompresses packed from the beginning. It reuses the decompressor if there is one.
func (r *zlibReader) open(packed []byte) (io.Reader, error) {
	r.packed.Reset(packed)
	var err error
	if r.z == nil {
		r.z, err = zlib.NewReader(&r.packed)
	} else {
		err = r.z.(zlib.Resetter).Reset(&r.packed, nil)
	}
	if errors.Is(err, io.EOF) {
		err = errTruncated
	}
	return strictReader{r.z}, err
}

func (p *Pool) appendZlib(dst, body []byte) ([]byte, error) {
	newWriter := func(out io.Writer) (resettableWriter, error) { return zlib.NewWriterLevel(out, zlib.BestSpeed) }
	return appendWithPooledWriter(&p.zlibWriters, newWriter, dst, body)
}
