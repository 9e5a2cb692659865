package journal

import (
	"bytes"
	"slices"
)

// content is a segment in memory. The newest one mostly consists of zeros at its end, which are read but not kept.
type content struct {
	data []byte // the beginning of the file; only zeros follow it
	used int64  // where the last byte that is not zero ends
	size int64  // of the file
}

// blockBytes is how much is read at once in the search for the last byte that is not zero. It is a multiple of the alignment.
const blockBytes = 256 << 10

// load reads a file, in the place of the one before.
func (c *content) load(file File) error {
	c.size = file.Size()
	end := c.size
	for end > blockBytes {
		start := (end - 1) / blockBytes * blockBytes
		if err := c.read(file, start, end); err != nil {
			return err
		}
		if len(withoutZeros(c.data)) > 0 {
			break
		}
		end = start
	}
	err := c.read(file, 0, end)
	c.used = int64(len(withoutZeros(c.data)))
	return err
}

func (c *content) read(file File, start, end int64) error {
	c.data = slices.Grow(c.data[:0], int(end-start))[:end-start]
	_, err := file.ReadAt(c.data, start)
	return err
}

// record reads the record at an aligned offset before used. A record may end in any number of zeros, so it gets back those
// that were not kept.
func (c *content) record(offset int64) (record, error) {
	end := min(offset+statedSize(c.data[offset:])+alignment, c.size)
	c.data = append(c.data, make([]byte, max(0, end-int64(len(c.data))))...)
	return parse(c.data[offset:])
}

// cutShort reports whether an incomplete append at an offset reaches beyond the end of the file. One that a crash has
// interrupted does not: a file has its whole size before anything is written to it.
func (c *content) cutShort(offset int64) bool {
	if offset >= c.used {
		return false
	}
	for offset < c.used {
		r, err := c.record(offset)
		if err != nil {
			break
		}
		offset += int64(r.size)
	}
	return offset+max(headBytes, statedSize(c.data[offset:])) > c.size
}

// withoutZeros returns data without the zeros at its end.
func withoutZeros(data []byte) []byte {
	var zeros [4096]byte
	for {
		rest, found := bytes.CutSuffix(data, zeros[:])
		if !found {
			return bytes.TrimRight(data, "\x00")
		}
		data = rest
	}
}
