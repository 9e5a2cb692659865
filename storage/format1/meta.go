package format1

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/qiao-tx/qiao/internal/bounded"
)

// metadata is the content of the file log/meta. The file's first line is a checksum, and the rest is JSON.
type metadata struct {
	// Log is raft-wal's list of segment files.
	Log struct {
		NextSegmentID uint64
		Segments      []segmentInfo
	}
	// Stable is hashicorp/raft's key-value store. It holds the term, the vote, and a few values of Qiao's own.
	Stable map[string][]byte
}

// segmentInfo describes one segment file of the log, with raft-wal's field names.
type segmentInfo struct {
	ID uint64
	// BaseIndex is the index of the first entry in the file. MinIndex and MaxIndex are the first and last entries that
	// still belong to the log after truncation. MaxIndex is set only when the segment is full.
	BaseIndex, MinIndex, MaxIndex uint64
	Codec                         uint64
	IndexStart                    uint64
	SealTime                      time.Time // zero until the segment is full
	SizeLimit                     uint32
}

func (i segmentInfo) fileName() string { return fmt.Sprintf("%020d-%016x.wal", i.BaseIndex, i.ID) }

const metaName = "meta"

// readMetadata reads the metadata of the log in dir. An absent file is an empty log.
func readMetadata(dir string) (m metadata, err error) {
	path := filepath.Join(dir, metaName)
	text, err := bounded.Text.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	}
	if err != nil {
		return m, fmt.Errorf("read the log's metadata: %w", err)
	}
	firstLine, content, _ := bytes.Cut(text, []byte("\n"))
	computed := fmt.Sprintf("%08x", crc32.Checksum(content, castagnoli))
	if string(firstLine) != computed {
		return m, fmt.Errorf("%w: the metadata of the log, %s, has checksum %s, its first line says %.20q", ErrDamaged, path, computed, firstLine)
	}
	if err := json.Unmarshal(content, &m); err != nil {
		return m, fmt.Errorf("%w: the metadata of the log, %s: %w", ErrDamaged, path, err)
	}
	return m, nil
}

// number returns the number that m.Stable holds under key, or 0.
func (m *metadata) number(key string) uint64 {
	if text := m.Stable[key]; len(text) == 8 {
		return binary.LittleEndian.Uint64(text)
	}
	return 0
}

// checkSegments verifies that the list of segments is consistent, and that dir has no segment file that is newer than
// the list.
func (m *metadata) checkSegments(dir string) error {
	newestID := uint64(0)
	segments := m.Log.Segments
	for i, info := range segments {
		if !m.isValidSegment(i) {
			return fmt.Errorf("%w: the log's metadata describes segment %s wrongly: %+v", ErrDamaged, info.fileName(), info)
		}
		newestID = info.ID
	}

	names, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	if err != nil {
		return fmt.Errorf("list the segments of the log: %w", err)
	}
	for _, name := range names {
		var file segmentInfo
		_, err := fmt.Sscanf(filepath.Base(name), "%d-%x.wal", &file.BaseIndex, &file.ID)
		if err != nil || file.fileName() != filepath.Base(name) {
			return fmt.Errorf("%w: %s is no name of a segment", ErrDamaged, name)
		}
		if len(segments) == 0 || file.ID > newestID {
			return fmt.Errorf("%w: segment %s is not in the log's metadata, which is older or lost", ErrDamaged, name)
		}
	}
	return nil
}

// isValidSegment reports whether the description of segment i is consistent in itself, and with its place in the
// list.
func (m *metadata) isValidSegment(i int) bool {
	segments := m.Log.Segments
	info := segments[i]
	if info.Codec != 1 || info.SizeLimit == 0 { // 1 is raft-wal's binary codec, the only one that this package reads.
		return false
	}
	if info.BaseIndex == 0 || info.MinIndex < info.BaseIndex {
		return false
	}
	if i > 0 {
		previous := segments[i-1]
		if info.BaseIndex != previous.MaxIndex+1 || info.ID <= previous.ID {
			return false
		}
	}

	// Every segment is full, except the last.
	isFull := !info.SealTime.IsZero()
	if i == len(segments)-1 {
		return !isFull && m.Log.NextSegmentID == info.ID+1
	}
	return isFull && info.MaxIndex >= info.MinIndex
}
