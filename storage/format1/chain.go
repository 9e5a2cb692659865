package format1

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/qiao-tx/qiao/storage/journal"
)

// ErrDamaged is returned if the log or a snapshot is corrupt. The error's message gives the location.
var ErrDamaged = journal.ErrDamaged

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Kind is the type of a log entry.
type Kind uint8

// These are the kinds of entries that matter here, with hashicorp/raft's numbers. All other kinds are internal to that
// library.
const (
	Command       Kind = 0 // holds Batches, the atomic changes of transactions
	configuration Kind = 5 // holds the cluster's members
)

// Entry is an entry of the Raft log.
type Entry struct {
	Index, Term uint64
	Kind        Kind
	Data        []byte
	// extensions holds the entry's seal. appended is the encoded time at which the entry was written; the seal does not
	// cover it.
	extensions, appended []byte
}

// seal is the pair of checksums that each entry carries. previous is the checksum of the previous entry. own covers
// previous and the entry's content. So the entries form a chain, in which a missing or replaced entry is detected.
type seal struct {
	previous, own uint32
}

const sealBytes = 8

// sealOf decodes an entry's seal, and verifies it against the entry's content.
func sealOf(e *Entry) (seal, error) {
	if len(e.extensions) != sealBytes {
		return seal{}, fmt.Errorf("%w: log entry %d carries no checksum", ErrDamaged, e.Index)
	}
	s := seal{previous: binary.LittleEndian.Uint32(e.extensions), own: binary.LittleEndian.Uint32(e.extensions[4:])}

	// The checksum covers the previous checksum, the index, the term and the kind, followed by the data.
	var head [4 + 8 + 8 + 1]byte
	binary.LittleEndian.PutUint32(head[:], s.previous)
	binary.LittleEndian.PutUint64(head[4:], e.Index)
	binary.LittleEndian.PutUint64(head[12:], e.Term)
	head[20] = byte(e.Kind)
	computed := crc32.Update(crc32.Checksum(head[:], castagnoli), castagnoli, e.Data)
	if computed != s.own {
		return seal{}, fmt.Errorf("%w: the checksum of log entry %d is %08x, its content has %08x", ErrDamaged, e.Index, s.own, computed)
	}
	return s, nil
}

// entryMark identifies a log entry by its index and checksum. A snapshot begins with
// the mark of the last Command entry that it includes.
type entryMark struct {
	index    uint64
	checksum uint32
}

// chain verifies that the log's entries are consecutive, that their seals link up, and that the log continues the
// newest snapshot.
type chain struct {
	// snapshotIndex is the index at which the newest snapshot was taken, and snapshotMark is that snapshot's mark. Both
	// are zero if there is no snapshot.
	snapshotIndex uint64
	snapshotMark  entryMark
	// installedIndex is the index of the last snapshot that was received from a leader. The log restarts after that
	// index.
	installedIndex uint64

	// first is the index of the first entry, and end identifies the last entry checked so far.
	first uint64
	end   entryMark
}

// verifyNext verifies that an entry follows the previous entry. The caller has already verified its seal s with sealOf.
func (c *chain) verifyNext(index uint64, s seal) error {
	if c.first == 0 {
		c.first = index
	} else if index != c.end.index+1 {
		return fmt.Errorf("%w: log entry %d is missing", ErrDamaged, c.end.index+1)
	}
	// The previous checksum is unknown for the first entry of a truncated log. For entry 1, it is zero.
	knowsPrevious := index > c.first || c.first == 1
	if knowsPrevious && s.previous != c.end.checksum {
		return fmt.Errorf("%w: log entry %d does not follow the one before it (checksum %08x, want %08x)", ErrDamaged, index, c.end.checksum, s.previous)
	}
	if index == c.snapshotMark.index && s.own != c.snapshotMark.checksum {
		return fmt.Errorf("%w: log entry %d is not the one that the snapshot holds", ErrDamaged, index)
	}
	c.end = entryMark{index: index, checksum: s.own}
	return nil
}

// verifyEnd verifies that there is no gap between the snapshot and the log. It is called after the last entry.
func (c *chain) verifyEnd() error {
	// An empty log is valid if it restarts after an installed snapshot.
	restartsAfterSnapshot := c.first == 0 && c.installedIndex == c.snapshotIndex
	if c.end.index < c.snapshotIndex && !restartsAfterSnapshot {
		return fmt.Errorf("%w: the log ends at entry %d, below the snapshot's %d", ErrDamaged, c.end.index, c.snapshotIndex)
	}
	if c.first > c.snapshotIndex+1 {
		return fmt.Errorf("%w: log entries %d to %d are missing, between the snapshot and the log", ErrDamaged, c.snapshotIndex+1, c.first-1)
	}
	return nil
}
