// Package bounded reads files and standard input into memory up to a limit, so that a wrong file, such as a database
// dump or /dev/zero, causes an error instead of exhausting memory.
package bounded

import (
	"fmt"
	"io"
	"os"
)

// Limit is the maximum size of an input, in bytes.
type Limit int64

// These limits are far above the size of any real input. A file format may impose a lower limit.
const (
	// Text is the limit for settings, secrets, certificates and definitions.
	Text Limit = 64 << 20
	// Source is the limit for Go files, which may be generated and contain embedded assets.
	Source Limit = 256 << 20
)

func (l Limit) tooLargeError(name string) error {
	return fmt.Errorf("%s is too large (over %d MiB): check that it is the right file", name, l>>20)
}

// ReadFile is like os.ReadFile, but fails if the file exceeds the limit. A regular file that is too large is rejected
// without being read.
func (l Limit) ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > int64(l) {
		return nil, l.tooLargeError(path)
	}
	return io.ReadAll(l.Reader(path, file))
}

// Reader returns a reader that fails once r exceeds the limit. The error message refers to the input as name.
func (l Limit) Reader(name string, r io.Reader) io.Reader {
	return &reader{rest: io.LimitedReader{R: r, N: int64(l) + 1}, name: name, limit: l}
}

type reader struct {
	// rest allows one byte more than the limit, so the input is too large when rest.N reaches 0.
	rest  io.LimitedReader
	name  string
	limit Limit
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.rest.Read(p)
	if r.rest.N == 0 {
		return 0, r.limit.tooLargeError(r.name)
	}
	return n, err
}
