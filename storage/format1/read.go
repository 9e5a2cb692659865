package format1

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

// Found is the result of [Read].
type Found struct {
	// Identity is the node's identity, or zero if it could not be read.
	Identity Identity
	// State holds the transactions as of log entry Last, which was appended at LastAt. If the log is damaged, Last is
	// the last entry before the damage.
	State  *memory.Store
	Last   uint64
	LastAt time.Time
	// Torn is the size, in bytes, of a last append that a crash interrupted. That append was never acknowledged to a
	// client.
	Torn int64
	// Complete is true if the whole log was read. If Read still returns an error, only the identity is affected.
	Complete bool
	// LostTo is the index of the last intact entry after the damage, or 0 if there is none. That entry was appended at
	// LostAt. It cannot be applied without the entries before it, but it shows how much was lost.
	LostTo uint64
	LostAt time.Time
}

// Read recovers the transactions in a data directory by replaying its snapshot and log. It does not modify the
// directory, which no other process may have open. It needs as much memory as a server with the same transactions. If
// progress is not nil, Read calls it with the number of bytes read so far and the total.
//
// If the directory is corrupt, the error wraps ErrDamaged, and Found holds everything that could be read.
func Read(ctx context.Context, dir string, progress func(done, total int64)) (*Found, error) {
	found := &Found{State: memory.New()}
	r := &readPass{}
	if err := r.begin(dir, progress); err != nil {
		found.Identity = r.identity
		return found, err
	}
	found.Identity = r.identity
	if err := found.restoreSnapshot(r); err != nil {
		return found, err
	}
	err := r.scanLog(func(e *Entry) error {
		if e.Index <= r.chain.snapshotIndex {
			return ctx.Err()
		}
		if err := found.apply(e); err != nil {
			return fmt.Errorf("%w: apply log entry %d: %w", ErrDamaged, e.Index, err)
		}
		found.Last = e.Index
		if at := appendTimeOf(e); !at.IsZero() {
			found.LastAt = at
		}
		return ctx.Err()
	})
	found.Torn = r.tornBytes
	if err != nil {
		if errors.Is(err, ErrDamaged) {
			found.findLost(r)
		}
		return found, err
	}
	found.Complete = true
	return found, r.identityErr
}

// restoreSnapshot restores the newest snapshot, if there is one, into f.State.
func (f *Found) restoreSnapshot(r *readPass) error {
	file, err := r.openSnapshot()
	if file == nil {
		return err
	}
	defer file.Close()
	snapshotMark, decodeErr := readSnapshotHead(file)
	if decodeErr == nil {
		decodeErr = f.State.Restore(onlyReader{file})
	}
	if err := file.check(); err != nil {
		// A checksum error explains more than the decoding error that the corruption has caused.
		return err
	}
	if decodeErr != nil {
		return fmt.Errorf("%w: snapshot %s: %w", ErrDamaged, file.name, decodeErr)
	}
	r.chain.snapshotMark = snapshotMark
	f.Last = file.meta.Index
	f.LastAt = time.UnixMilli(r.snapshots[0].millis)
	return nil
}

// An entry with Batches, the atomic changes of transactions, begins with one of
// these version bytes. A oneTerm entry names the term in which its Batches were
// computed, and is ignored if it was appended in another term. This guards against a
// leader that proposes Batches from an earlier term, which may be stale.
const (
	anyTerm = 1
	oneTerm = 2
)

var errBadEntry = errors.New("bad log entry")

// apply applies a log entry to f.State, in the same way as the original node did.
func (f *Found) apply(e *Entry) error {
	if e.Kind != Command {
		return nil
	}
	if len(e.Data) == 0 || (e.Data[0] != anyTerm && e.Data[0] != oneTerm) {
		return fmt.Errorf("%w: want version %d or %d", errBadEntry, anyTerm, oneTerm)
	}
	data := e.Data[1:]
	if e.Data[0] == oneTerm {
		term, n := binary.Uvarint(data)
		if n <= 0 {
			return fmt.Errorf("%w: it names no term", errBadEntry)
		}
		if term != e.Term {
			return nil
		}
		data = data[n:]
	}

	// The rest of the entry is a sequence of Batches, each prefixed with its length.
	var batches []*storage.Batch
	for len(data) > 0 {
		size, n := binary.Uvarint(data)
		if n <= 0 || size > uint64(len(data)-n) {
			return fmt.Errorf("%w: a batch is longer than the entry", errBadEntry)
		}
		b, err := storage.DecodeBatch(data[n : n+int(size)])
		if err != nil {
			return fmt.Errorf("%w: %w", errBadEntry, err)
		}
		batches = append(batches, b)
		data = data[n+int(size):]
	}
	// Ignore refused Batches: the original node refused them too, and has replied to their clients.
	f.State.ApplyAll(batches, make([]error, len(batches)))
	return nil
}

// findLost sets f.LostTo and f.LostAt to the last intact entry after the damage.
func (f *Found) findLost(r *readPass) {
	segments := r.meta.Log.Segments
	for i := len(segments) - 1; i >= 0 && f.LostTo == 0; i-- {
		file, err := openSegment(filepath.Join(r.dir, LogDir), segments[i])
		if err != nil {
			continue // this may be the damaged segment
		}
		f.findLastEntry(file)
		file.close()
	}
}

// findLastEntry searches a whole segment for intact entries, trying each aligned offset, and records the one with the
// highest index.
func (f *Found) findLastEntry(file *segmentFile) {
	end, err := file.lastWritten(0)
	if err != nil {
		return
	}
	for at := int64(segmentHeaderBytes); at < end; {
		found, err := file.readFrame(at)
		if err != nil {
			return
		}
		at += frameHeaderBytes
		if found.kind != frameEntry {
			continue
		}
		entry := inspectEntry(at, found.payload)
		if entry.err == nil && entry.index > max(f.Last, f.LostTo) {
			e, _ := parseEntry(found.payload)
			f.LostTo = entry.index
			f.LostAt = appendTimeOf(&e)
			at += int64(len(found.encoded)) - frameHeaderBytes // Skip the rest of the frame.
		}
	}
}
