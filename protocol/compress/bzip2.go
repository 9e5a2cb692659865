package compress

import (
	"bytes"
	"compress/bzip2"
	"errors"
	"fmt"
	"io"

	bzip2writer "github.com/dsnet/compress/bzip2"
)

const (
	// bzip2Magic is the prefix of a standard bzip2 file. Java's CBZip2OutputStream expects its caller to write the
	// prefix, and Seata does not.
	bzip2Magic = "BZ"
	// bzip2MinLen is the length of an empty stream.
	bzip2MinLen = 12
)

// bunzip2 decompresses a bzip2 stream. It tries the smallest block size first, and uses the declared block size only if
// that fails. This saves memory: the reader allocates 400 kB for each 100 kB of declared block size, and Java always
// declares 900 kB.
func (p *Pool) bunzip2(buf, packed []byte, limit int) ([]byte, error) {
	if len(packed) < bzip2MinLen {
		return nil, fmt.Errorf("%w: %d bytes, the shortest has %d", ErrDamaged, len(packed), bzip2MinLen)
	}
	// The header is 'h' and the block size, a digit in units of 100 kB.
	if packed[0] != 'h' || packed[1] < '1' || packed[1] > '9' {
		return nil, fmt.Errorf("%w: it begins with %x", ErrDamaged, packed[:2])
	}
	body, err := bunzip2Blocks(buf, packed, '1', limit)
	var structural bzip2.StructuralError // a block that is too large causes this error
	if errors.As(err, &structural) && packed[1] != '1' {
		return bunzip2Blocks(buf, packed, packed[1], limit)
	}
	return body, err
}

// bunzip2Blocks decompresses packed as if its header declared the given block size. The size is an ASCII digit, in
// units of 100 kB.
func bunzip2Blocks(buf, packed []byte, blockSize byte, limit int) ([]byte, error) {
	return readUnsized(buf, limit, func() (io.Reader, error) {
		head := []byte{bzip2Magic[0], bzip2Magic[1], packed[0], blockSize}
		r := bzip2.NewReader(io.MultiReader(bytes.NewReader(head), bytes.NewReader(packed[2:])))
		return strictReader{r}, nil
	})
}

// appendBzip2 appends the compressed body to dst. It uses the smallest block size, 100 kB, because bodies are short and
// working memory grows with the block size.
func (p *Pool) appendBzip2(dst, body []byte) ([]byte, error) {
	out := bytes.NewBuffer(dst)
	w, ok := p.bzip2Writers.Get().(*bzip2writer.Writer)
	var err error
	if ok {
		err = w.Reset(out)
	} else {
		w, err = bzip2writer.NewWriter(out, &bzip2writer.WriterConfig{Level: bzip2writer.BestSpeed})
	}
	if err != nil {
		return dst, err
	}
	if _, err := w.Write(body); err != nil {
		return dst, err
	}
	if err := w.Close(); err != nil {
		return dst, err
	}
	p.bzip2Writers.Put(w)

	// Remove the prefix bzip2Magic from the new stream, because Seata's format lacks it.
	packed := out.Bytes()
	return append(packed[:len(dst)], packed[len(dst)+len(bzip2Magic):]...), nil
}
