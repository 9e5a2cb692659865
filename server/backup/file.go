package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/storage/memory"
)

// A backup file has four parts, in this order:
//   - the line magic, which includes the format version;
//   - one line of JSON, the Head;
//   - the store's content, as written by memory.Snapshot;
//   - a final line with the SHA-256 checksum of everything before it, in hexadecimal.
const (
	magic        = "qiao backup 1\n"
	magicPrefix  = "qiao backup "
	trailerBytes = len("\n") + 2*sha256.Size + len("\n")
	maxHeadBytes = 4096 // maximum length of the Head line, in bytes
)

// Head holds the metadata of a backup.
type Head struct {
	// At is the point in time whose state the backup contains.
	At time.Time `json:"at"`
	// Source names the store that was backed up. Version is the version of the program that wrote the backup.
	Source  string `json:"source"`
	Version string `json:"version"`
}

// ErrBad means that the file is not a backup that this program can restore. The error that wraps it gives the reason.
var ErrBad = errors.New("not a usable backup")

// Write writes a backup with the given metadata and content to w. If it returns an error, the partial output is not a
// valid backup.
func Write(w io.Writer, head Head, content io.WriterTo) error {
	line, err := json.Marshal(head)
	if err != nil {
		return err
	}
	sum := sha256.New()
	out := io.MultiWriter(w, sum)
	if _, err := fmt.Fprintf(out, "%s%s\n", magic, line); err != nil {
		return err
	}
	if _, err := content.WriteTo(out); err != nil {
		return err
	}
	_, err = fmt.Fprintf(w, "\n%x\n", sum.Sum(nil))
	return err
}

// Content adapts an in-memory store so that it can be passed to Write.
func Content(store *memory.Store) io.WriterTo { return content{store} }

type content struct{ store *memory.Store }

// WriteTo implements io.WriterTo. It always returns a byte count of 0, because Write does not use the count.
func (c content) WriteTo(w io.Writer) (int64, error) {
	snapshot, err := c.store.Snapshot()
	if err != nil {
		return 0, err
	}
	defer snapshot.Release()
	return 0, snapshot.Write(w)
}

// Check reads a whole backup, verifies its checksum and returns its metadata. If progress is not nil, it is called with
// the number of bytes read so far and the size of the file.
func Check(path string, progress func(done, total int64)) (Head, error) {
	file, err := os.Open(path)
	if err != nil {
		return Head{}, err
	}
	defer file.Close()
	head, _, err := verify(file, progress)
	return head, err
}

// Read verifies a backup like Check, and loads its content into a new in-memory store.
func Read(path string, progress func(done, total int64)) (Head, *memory.Store, error) {
	file, err := os.Open(path)
	if err != nil {
		return Head{}, nil, err
	}
	defer file.Close()
	head, content, err := verify(file, progress)
	if err != nil {
		return head, nil, err
	}
	store := memory.New()
	if err := store.Restore(content); err != nil {
		return head, nil, fmt.Errorf("%w: %s: its checksum is right, but %w", ErrBad, path, err)
	}
	return head, store, nil
}

// verify verifies the format and the checksum of a backup. It returns the metadata and a reader for the content section
// of the file.
func verify(file *os.File, progress func(done, total int64)) (head Head, content io.Reader, err error) {
	reject := func(format string, args ...any) (Head, io.Reader, error) {
		return head, nil, fmt.Errorf("%w: %s %s", ErrBad, file.Name(), fmt.Sprintf(format, args...))
	}
	info, err := file.Stat()
	if err != nil {
		return head, nil, err
	}
	if !info.Mode().IsRegular() {
		return reject("is no file")
	}

	// Read the first two lines: the magic and the head.
	trailerOffset := info.Size() - int64(trailerBytes)
	checksummed := io.NewSectionReader(file, 0, max(trailerOffset, 0))
	lines := bufio.NewReaderSize(checksummed, maxHeadBytes)
	magicBytes, _ := lines.ReadSlice('\n') // Read at most one buffer, because a file that is not a backup may have no line break.
	magicLine := string(magicBytes)
	headLine, lineErr := lines.ReadSlice('\n')
	switch {
	case !strings.HasPrefix(magicLine, magicPrefix):
		return reject("does not begin as a backup does, with %q", strings.TrimSpace(magic))
	case magicLine != magic:
		return reject("begins with %.40q, and this program knows %q: use the version of the program that wrote it", strings.TrimSpace(magicLine), strings.TrimSpace(magic))
	case lineErr != nil:
		return reject("is incomplete: it ends after %d bytes", info.Size())
	}
	// Report a malformed head only after the checksum has been verified, because damage is the more likely cause.
	headErr := json.Unmarshal(headLine, &head)
	contentOffset := int64(len(magicLine) + len(headLine))

	// Compute the checksum, and compare it with the trailer.
	sum := sha256.New()
	_, _ = checksummed.Seek(0, io.SeekStart) // seeking to the start cannot fail
	if _, err := io.Copy(sum, &progressReader{checksummed, info.Size(), progress}); err != nil {
		return head, nil, fmt.Errorf("read %s: %w", file.Name(), err)
	}
	trailer := make([]byte, trailerBytes)
	if _, err := file.ReadAt(trailer, trailerOffset); err != nil {
		return head, nil, fmt.Errorf("read %s: %w", file.Name(), err)
	}
	want, hexErr := hex.DecodeString(string(bytes.TrimSpace(trailer)))
	switch {
	case hexErr != nil || trailer[0] != '\n' || trailer[trailerBytes-1] != '\n':
		return reject("is incomplete: it does not end with a checksum. The backup was interrupted, or the file was cut off after %d bytes", info.Size())
	case !bytes.Equal(sum.Sum(nil), want):
		return reject("has changed since it was written: its checksum is %x, and it ends with %x", sum.Sum(nil), want)
	case headErr != nil:
		return reject("has a second line that is no JSON object: %v", headErr)
	}
	return head, io.NewSectionReader(file, contentOffset, trailerOffset-contentOffset), nil
}

// progressReader is a reader that calls a progress callback after each read.
type progressReader struct {
	*io.SectionReader
	total    int64
	progress func(done, total int64)
}

func (c *progressReader) Read(p []byte) (int, error) {
	n, err := c.SectionReader.Read(p)
	if c.progress != nil {
		at, _ := c.Seek(0, io.SeekCurrent) // querying the position cannot fail
		c.progress(at, c.total)
	}
	return n, err
}
