package compress

import (
	"fmt"

	"github.com/klauspost/compress/zstd"
)

const (
	// zstdRatio is the maximum compression ratio. The shortest non-empty block has four bytes, and expands to at most
	// 128 KiB.
	zstdRatio = 32 << 10
	// zstdMaxWindow is large enough for any undo record. It must be that large because the window of a single-segment
	// frame is as large as the whole body. Memory is allocated only for the body, not for the window.
	zstdMaxWindow = 256 << 20
)

// unzstd decompresses a zstd frame. Like Java, it requires the frame's header to declare the decompressed size.
func (p *Pool) unzstd(buf, packed []byte, limit int) ([]byte, error) {
	var header zstd.Header
	if err := header.Decode(packed); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if !header.HasFCS { // FCS is the frame content size
		return nil, fmt.Errorf("%w: its header does not say its size", ErrDamaged)
	}
	body, err := outputBuffer(buf, header.FrameContentSize, packed, zstdRatio, limit)
	if err != nil {
		return nil, err
	}

	d, ok := p.zstdDecoders.Get().(*zstd.Decoder)
	if !ok {
		d, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxWindow(zstdMaxWindow))
		if err != nil {
			return nil, err
		}
	}
	out, err := d.DecodeAll(packed, body[:0])
	p.zstdDecoders.Put(d)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if len(out) != len(body) {
		return nil, fmt.Errorf("%w: %d bytes where %d are announced", ErrDamaged, len(out), len(body))
	}
	return out, nil
}

// appendZstd appends body to dst as a single-segment zstd frame. Only that mode puts the size of a short body into the
// header, and without the size Java reads the body as empty. Like Java, appendZstd writes no checksum.
func (p *Pool) appendZstd(dst, body []byte) ([]byte, error) {
	e, ok := p.zstdEncoders.Get().(*zstd.Encoder)
	if !ok {
		var err error
		e, err = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest),
			zstd.WithLowerEncoderMem(true), zstd.WithSingleSegment(true), zstd.WithEncoderCRC(false), zstd.WithZeroFrames(true))
		if err != nil {
			return dst, err
		}
	}
	dst = e.EncodeAll(body, dst)
	p.zstdEncoders.Put(e)
	return dst, nil
}
