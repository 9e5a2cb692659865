package disk

import (
	"io"
	"os"
)

// MaxUnwritten limits the number of bytes that a background writer may have written to a file without flushing them to
// the disk.
//
// There are two reasons for the limit. The log's syncs use the same disk, and must wait for those bytes. And a
// goroutine that blocks in a system call keeps its CPU until the Go runtime reclaims it, which can take 10 ms.
const MaxUnwritten = 1 << 18

// Paced returns a writer that flushes file to the disk after every MaxUnwritten bytes. Use it for large files on the
// same disk as the log, whose syncs would otherwise wait behind all the unflushed data. It does not make the file
// durable; the caller must still sync it.
func Paced(file *os.File) io.Writer { return &pacedFile{file: file} }

type pacedFile struct {
	file      *os.File
	unflushed int // bytes written since the last flush
}

func (p *pacedFile) Write(b []byte) (n int, err error) {
	for len(b) > 0 {
		piece := b[:min(len(b), MaxUnwritten-p.unflushed)]
		written, err := p.file.Write(piece)
		n += written
		p.unflushed += written
		if err != nil {
			return n, err
		}
		if p.unflushed >= MaxUnwritten {
			p.unflushed = 0
			if err := WriteOut(p.file); err != nil {
				return n, err
			}
		}
		b = b[len(piece):]
	}
	return n, nil
}
