package compress

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"

	"github.com/pierrec/lz4/v4"
)

// These constants describe the container format of lz4-java's LZ4BlockOutputStream. A stream is a sequence of blocks,
// and ends with an empty block. Each block has a header and data. All numbers are little endian.
const (
	lz4Magic = "LZ4Block"
	// The offsets of the fields in a block's header: the token, the compressed length, the decompressed length, and the
	// checksum. The token holds the method in its high four bits, and the level in its low four bits.
	lz4TokenOffset       = 8
	lz4PackedLenOffset   = 9
	lz4ExpandedLenOffset = 13
	lz4ChecksumOffset    = 17
	lz4HeaderLen         = 21

	// The methods of a block: its data is either stored unchanged or compressed.
	lz4Raw        byte = 0x10
	lz4Compressed byte = 0x20

	// Blocks of level n hold at most 1024<<n bytes. Seata writes level 0.
	lz4BlockLen     = 1 << 10
	lz4HighestLevel = 15 // also the mask of the level's bits in the token
	// lz4Ratio is the maximum compression ratio. Each byte of a match length adds at most 255 bytes of output, and the
	// block headers count as compressed bytes too.
	lz4Ratio = 255

	// A block's checksum is the XXH32 hash of its decompressed data with this seed, reduced to the bits of the mask.
	lz4Seed         = 0x9747b28c
	lz4ChecksumMask = 0x0fffffff
)

// lz4Block is one block of the container.
type lz4Block struct {
	method      byte
	packed      []byte
	expandedLen int
	checksum    uint32
}

// parseLZ4Block parses and validates the first block of packed, and returns the block and the remaining input.
func parseLZ4Block(packed []byte) (b lz4Block, rest []byte, err error) {
	if len(packed) < lz4HeaderLen {
		return b, nil, fmt.Errorf("%d bytes where the header of a block has %d", len(packed), lz4HeaderLen)
	}
	if string(packed[:len(lz4Magic)]) != lz4Magic {
		return b, nil, fmt.Errorf("a block begins with %x", packed[:len(lz4Magic)])
	}
	token := packed[lz4TokenOffset]
	packedLen := binary.LittleEndian.Uint32(packed[lz4PackedLenOffset:])
	expandedLen := binary.LittleEndian.Uint32(packed[lz4ExpandedLenOffset:])
	b = lz4Block{method: token & 0xf0, expandedLen: int(expandedLen), checksum: binary.LittleEndian.Uint32(packed[lz4ChecksumOffset:])}
	packed = packed[lz4HeaderLen:]
	switch {
	case b.method != lz4Raw && b.method != lz4Compressed:
		return b, nil, fmt.Errorf("a block of method %#x", b.method)
	case uint64(packedLen) > uint64(len(packed)):
		return b, nil, fmt.Errorf("a block of %d packed bytes, %d remain", packedLen, len(packed))
	case uint64(expandedLen) > lz4BlockLen<<(token&lz4HighestLevel):
		return b, nil, fmt.Errorf("a block of %d bytes at level %d", expandedLen, token&lz4HighestLevel)
	case (packedLen == 0) != (expandedLen == 0), b.method == lz4Raw && packedLen != expandedLen:
		return b, nil, fmt.Errorf("a block of %d bytes in %d", expandedLen, packedLen)
	}
	b.packed = packed[:packedLen]
	return b, packed[packedLen:], nil
}

// unlz4 decompresses a stream of blocks. It reads the block headers first, to learn the total size.
func (p *Pool) unlz4(buf, packed []byte, limit int) ([]byte, error) {
	size, err := lz4Size(packed)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	body, err := outputBuffer(buf, size, packed, lz4Ratio, limit)
	if err != nil {
		return nil, err
	}
	for filled := 0; filled < len(body); {
		block, rest, err := parseLZ4Block(packed)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
		}
		end := filled + block.expandedLen
		if err := block.expand(body[filled:end:end]); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
		}
		filled = end
		packed = rest
	}
	return body, nil
}

// lz4Size returns the sum of the decompressed lengths that the block headers declare. The input must end with the empty
// block.
func lz4Size(packed []byte) (size uint64, err error) {
	for {
		var block lz4Block
		block, packed, err = parseLZ4Block(packed)
		if err != nil {
			return 0, err
		}
		size += uint64(block.expandedLen)
		if block.expandedLen > 0 {
			continue
		}

		// The empty block ends the stream.
		if block.checksum != 0 {
			return 0, errors.New("an end with a checksum")
		}
		if len(packed) > 0 {
			return 0, fmt.Errorf("%d bytes after its end", len(packed))
		}
		return size, nil
	}
}

// expand decompresses the block into dst, which must have the block's decompressed length, and verifies the checksum.
func (b *lz4Block) expand(dst []byte) error {
	if b.method == lz4Raw {
		copy(dst, b.packed)
	} else {
		n, err := lz4.UncompressBlock(b.packed, dst)
		if err != nil {
			return err
		}
		if n != len(dst) {
			return fmt.Errorf("a block of %d bytes where its header says %d", n, len(dst))
		}
	}
	if xxh32(dst, lz4Seed)&lz4ChecksumMask != b.checksum {
		return errors.New("wrong checksum")
	}
	return nil
}

// appendLZ4 appends body to dst as a stream of blocks, followed by the empty block that ends the stream.
func (p *Pool) appendLZ4(dst, body []byte) ([]byte, error) {
	c, ok := p.lz4Compressors.Get().(*lz4.Compressor)
	if !ok {
		c = new(lz4.Compressor)
	}
	defer p.lz4Compressors.Put(c)
	b := dst
	for len(body) > 0 {
		block := body[:min(len(body), lz4BlockLen)]
		body = body[len(block):]
		var err error
		b, err = appendLZ4Block(c, b, block)
		if err != nil {
			return dst, err
		}
	}
	return appendLZ4Header(b, lz4Raw, 0, 0, 0), nil
}

// appendLZ4Block appends one block with its header to b. It stores the data unchanged if compression does not shorten
// it.
func appendLZ4Block(c *lz4.Compressor, b, block []byte) ([]byte, error) {
	start := len(b)
	sum := xxh32(block, lz4Seed) & lz4ChecksumMask
	b = append(b, make([]byte, lz4HeaderLen+lz4.CompressBlockBound(len(block)))...)
	n, err := c.CompressBlock(block, b[start+lz4HeaderLen:])
	if err != nil {
		return nil, err
	}
	if n == 0 || n >= len(block) { // compression does not shorten this block
		b = appendLZ4Header(b[:start], lz4Raw, len(block), len(block), sum)
		return append(b, block...), nil
	}
	// Write the header in place, into the space that was reserved in front of the compressed data.
	appendLZ4Header(b[:start], lz4Compressed, n, len(block), sum)
	return b[:start+lz4HeaderLen+n], nil
}

func appendLZ4Header(b []byte, method byte, packedLen, expandedLen int, sum uint32) []byte {
	b = append(b, lz4Magic...)
	b = append(b, method)
	b = binary.LittleEndian.AppendUint32(b, uint32(packedLen))
	b = binary.LittleEndian.AppendUint32(b, uint32(expandedLen))
	return binary.LittleEndian.AppendUint32(b, sum)
}

// xxh32 computes the XXH32 checksum (https://github.com/Cyan4973/xxHash, doc/xxhash_spec.md).
func xxh32(b []byte, seed uint32) uint32 {
	const p1, p2, p3, p4, p5 uint32 = 2654435761, 2246822519, 3266489917, 668265263, 374761393
	le := binary.LittleEndian
	h := seed + p5
	n := uint32(len(b))
	if len(b) >= 16 {
		// These sums must wrap around. As constant expressions they would overflow and fail to compile.
		lanes := [4]uint32{seed, seed, seed, seed}
		lanes[0] += p1
		lanes[0] += p2
		lanes[1] += p2
		lanes[3] -= p1
		for ; len(b) >= 16; b = b[16:] {
			for i := range lanes {
				lanes[i] = bits.RotateLeft32(lanes[i]+le.Uint32(b[4*i:])*p2, 13) * p1
			}
		}
		h = bits.RotateLeft32(lanes[0], 1) + bits.RotateLeft32(lanes[1], 7) +
			bits.RotateLeft32(lanes[2], 12) + bits.RotateLeft32(lanes[3], 18)
	}
	h += n
	for ; len(b) >= 4; b = b[4:] {
		h = bits.RotateLeft32(h+le.Uint32(b)*p3, 17) * p4
	}
	for _, v := range b {
		h = bits.RotateLeft32(h+uint32(v)*p5, 11) * p1
	}
	h = (h ^ h>>15) * p2
	h = (h ^ h>>13) * p3
	return h ^ h>>16
}
