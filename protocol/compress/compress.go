package compress

import (
	"errors"
	"fmt"
	"strings"
	"sync"
)

// The ids of the compressors, as in org.apache.seata.core.compressor.CompressorType.
const (
	None     byte = 0
	Gzip     byte = 1
	Zip      byte = 2
	Bzip2    byte = 4
	LZ4      byte = 5
	Deflater byte = 6
	Zstd     byte = 7
)

// Errors of this package.
var (
	// ErrUnsupported means that this package does not implement the compressor.
	ErrUnsupported = errors.New("unsupported compressor")
	// ErrTooLarge means that the decompressed body would exceed the limit.
	ErrTooLarge = errors.New("decompressed body too large")
	// ErrDamaged means that the input is not valid in the compressor's format.
	ErrDamaged = errors.New("damaged compressed body")
)

// Pool compresses and decompresses bodies, and reuses the working memory of the compressors between calls. Each running
// compressor needs about a megabyte. The garbage collector frees idle compressors.
//
// The zero value is ready to use, and is safe for concurrent use. The connections of a process should share one Pool.
type Pool struct {
	gzipReaders, gzipWriters     sync.Pool
	flateReaders, flateWriters   sync.Pool
	zlibReaders, zlibWriters     sync.Pool
	bzip2Writers, lz4Compressors sync.Pool
	zstdDecoders, zstdEncoders   sync.Pool
}

// method holds the name and the functions of a compressor. The functions are nil for an unsupported compressor, whose
// name is needed only for error messages.
type method struct {
	name   string
	pack   func(p *Pool, dst, body []byte) ([]byte, error)
	unpack func(p *Pool, buf, packed []byte, limit int) ([]byte, error)
}

// methods lists all compressors, indexed by id. It is read-only.
var methods = [...]method{
	None:     {"none", appendPlain, expandPlain},
	Gzip:     {"gzip", (*Pool).appendGzip, (*Pool).gunzip},
	Zip:      {"zip", (*Pool).appendZip, (*Pool).unzip},
	3:        {name: "sevenz"},
	Bzip2:    {"bzip2", (*Pool).appendBzip2, (*Pool).bunzip2},
	LZ4:      {"lz4", (*Pool).appendLZ4, (*Pool).unlz4},
	Deflater: {"deflater", (*Pool).appendZlib, (*Pool).unzlib},
	Zstd:     {"zstd", (*Pool).appendZstd, (*Pool).unzstd},
}

// methodOf returns the compressor with the given id, or an error that wraps ErrUnsupported. The name is set in both
// cases.
func methodOf(id byte) (method, error) {
	m := method{name: "unknown"}
	if int(id) < len(methods) {
		m = methods[id]
	}
	if m.pack == nil {
		return m, fmt.Errorf("%w %d (%s); set seata.transport.compressor to %s at the peer",
			ErrUnsupported, id, m.name, joinNames(" or "))
	}
	return m, nil
}

// ByName returns the id of the compressor with the name, in any letter case. The
// error wraps ErrUnsupported and lists the valid names.
func ByName(name string) (byte, error) {
	for id, m := range methods {
		if m.pack != nil && strings.EqualFold(m.name, name) {
			return byte(id), nil
		}
	}
	return 0, fmt.Errorf("%w %q; valid are %s", ErrUnsupported, name, joinNames(", "))
}

// Names returns the names of the supported compressors, as they are spelled in Seata's setting transport.compressor.
func Names() []string {
	var names []string
	for _, m := range methods {
		if m.pack != nil {
			names = append(names, m.name)
		}
	}
	return names
}

// joinNames joins the names of the supported compressors with commas, but puts lastSeparator before the final name.
func joinNames(lastSeparator string) string {
	names := Names()
	return strings.Join(names[:len(names)-1], ", ") + lastSeparator + names[len(names)-1]
}

// Append compresses body with the compressor id, and appends the result to dst. For an unsupported id, it returns dst
// unchanged and an error that wraps ErrUnsupported.
func (p *Pool) Append(dst []byte, id byte, body []byte) ([]byte, error) {
	m, err := methodOf(id)
	if err != nil {
		return dst, err
	}
	return m.pack(p, dst, body)
}

// Expand decompresses packed with the compressor id, and returns a body of at most limit bytes. The result reuses buf's
// memory if buf is large enough. For the id None, the result is packed itself, not a copy. An error wraps
// ErrUnsupported, ErrTooLarge or ErrDamaged.
func (p *Pool) Expand(buf []byte, id byte, packed []byte, limit int) ([]byte, error) {
	m, err := methodOf(id)
	if err != nil {
		return nil, err
	}
	body, err := m.unpack(p, buf, packed, limit)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", m.name, err)
	}
	return body, nil
}

func appendPlain(_ *Pool, dst, body []byte) ([]byte, error) { return append(dst, body...), nil }

func expandPlain(_ *Pool, _, packed []byte, limit int) ([]byte, error) {
	return packed, checkSize(uint64(len(packed)), limit)
}

// checkSize returns an error that wraps ErrTooLarge if size exceeds limit.
func checkSize(size uint64, limit int) error {
	if size > uint64(limit) {
		return fmt.Errorf("%w: %d bytes, at most %d are allowed; split the work into smaller branches", ErrTooLarge, size, limit)
	}
	return nil
}

// outputBuffer validates the size that the input declares, and returns a buffer of that size for the decompressed body.
// It reuses buf if buf is large enough. The format's maximum compression ratio is ratio: one byte of packed expands to
// at most that many bytes.
func outputBuffer(buf []byte, size uint64, packed []byte, ratio uint64, limit int) ([]byte, error) {
	if size > ratio*uint64(len(packed)) {
		return nil, fmt.Errorf("%w: %d bytes cannot come from %d", ErrDamaged, size, len(packed))
	}
	if err := checkSize(size, limit); err != nil {
		return nil, err
	}
	if size <= uint64(cap(buf)) {
		return buf[:size:size], nil
	}
	return make([]byte, size), nil
}
