package journal

import (
	"bytes"
	"slices"
)

// segmentBuffer holds one segment, a file of the log, in memory during a scan. The
// file consists of records, and an append is a group of records that were written
// and synced together. Segments are preallocated, so the newest usually ends in a
// long run of zeros. These zeros are read, but not kept.
type segmentBuffer struct {
	data []byte // the beginning of the file; only zeros follow it
	used int64  // offset after the last nonzero byte
	size int64  // size of the file
}

// blockBytes is the size of each read in the backward search for the last nonzero byte. It is a multiple of alignment.
const blockBytes = 256 << 10

// load reads a file into c, and replaces the previous content.
func (c *segmentBuffer) load(file File) error {
	c.size = file.Size()
	// Search backwards for the last block that has a nonzero byte.
	end := c.size
	for end > blockBytes {
		start := (end - 1) / blockBytes * blockBytes
		if err := c.read(file, start, end); err != nil {
			return err
		}
		if len(trimTrailingZeros(c.data)) > 0 {
			break
		}
		end = start
	}

	err := c.read(file, 0, end)
	c.used = int64(len(trimTrailingZeros(c.data)))
	return err
}

func (c *segmentBuffer) read(file File, start, end int64) error {
	c.data = slices.Grow(c.data[:0], int(end-start))[:end-start]
	_, err := file.ReadAt(c.data, start)
	return err
}

// parseAt parses the record at offset, which must be aligned and less than c.used. The record itself may end in zeros
// that load has dropped, so parseAt restores them first.
func (c *segmentBuffer) parseAt(offset int64) (record, error) {
	end := min(offset+statedSize(c.data[offset:])+alignment, c.size)
	missingZeros := max(0, end-int64(len(c.data)))
	c.data = append(c.data, make([]byte, missingZeros)...)
	return parseRecord(c.data[offset:])
}

// extendsPastEOF reports whether the incomplete append at offset extends beyond the end of the file. That indicates damage,
// such as an incomplete copy of the file. An append that a crash has interrupted always fits, because a file gets its
// full size before the first write.
func (c *segmentBuffer) extendsPastEOF(offset int64) bool {
	if offset >= c.used {
		return false
	}
	// Skip the intact records of the append, to find the record that is incomplete.
	for offset < c.used {
		r, err := c.parseAt(offset)
		if err != nil {
			break
		}
		offset += int64(r.size)
	}
	return offset+max(headBytes, statedSize(c.data[offset:])) > c.size
}

// trimTrailingZeros returns data without its trailing zeros.
func trimTrailingZeros(data []byte) []byte {
	var zeros [4096]byte
	for {
		rest, found := bytes.CutSuffix(data, zeros[:])
		if !found {
			return bytes.TrimRight(data, "\x00")
		}
		data = rest
	}
}
