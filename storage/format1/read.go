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

// Found is what Read has found.
type Found struct {
	// Identity is the node's; zero if it could not be read.
	Identity Identity
	// State has the transactions as of entry Last of the log, which was appended at LastAt. After damage that is the last
	// entry before it.
	State  *memory.Store
	Last   uint64
	LastAt time.Time
	// Torn counts the bytes of an append that a crash interrupted. Nobody got an answer to it.
	Torn int64
	// Complete: all of the log was read. Damage is then that of the identity alone.
	Complete bool
	// LostTo is the last whole entry that was found beyond damage, appended at LostAt. It is of no use without those
	// before it. 0: there was none.
	LostTo uint64
	LostAt time.Time
}

// Read reads the transactions in a directory which no other process has open, and changes nothing. It takes as much memory
// as a server that has the same transactions. progress, when not nil, is told how many bytes of how many are read.
//
// A damaged directory is an error that wraps ErrDamaged, and Found has what could be read.
func Read(ctx context.Context, dir string, progress func(done, total int64)) (*Found, error) {
	found := &Found{State: memory.New()}
	r := &readPass{}
	if err := r.begin(dir, progress); err != nil {
		found.Identity = r.identity
		return found, err
	}
	found.Identity = r.identity
	if err := found.snapshot(r); err != nil {
		return found, err
	}
	err := r.log(func(e *Entry) error {
		if e.Index <= r.chain.snapshotIndex {
			return ctx.Err()
		}
		if err := found.apply(e); err != nil {
			return fmt.Errorf("%w: apply log entry %d: %w", ErrDamaged, e.Index, err)
		}
		found.Last = e.Index
		if at := timeOf(e); !at.IsZero() {
			found.LastAt = at
		}
		return ctx.Err()
	})
	found.Torn = r.torn
	if err != nil {
		if errors.Is(err, ErrDamaged) {
			found.findLost(r)
		}
		return found, err
	}
	found.Complete = true
	return found, r.identityErr
}

func (f *Found) snapshot(r *readPass) error {
	file, err := r.openSnapshot()
	if file == nil {
		return err
	}
	defer file.Close()
	held, headErr := readSnapshotHead(file)
	if headErr == nil {
		headErr = f.State.Restore(onlyReader{file})
	}
	if err := file.check(); err != nil { // says more than what a flipped bit led to
		return err
	}
	if headErr != nil {
		return fmt.Errorf("%w: snapshot %s: %w", ErrDamaged, file.name, headErr)
	}
	r.chain.held = held
	f.Last, f.LastAt = file.meta.Index, time.UnixMilli(r.snapshots[0].millis)
	return nil
}

// The two versions of an entry with Batches. The later one names the term in which alone they count: a leader may have
// proposed what it had decided in an earlier one.
const (
	anyTerm = 1
	oneTerm = 2
)

var errBadEntry = errors.New("bad log entry")

// apply has an entry take effect as it did on its node.
func (f *Found) apply(e *Entry) error {
	if e.Kind != Command {
		return nil
	}
	if len(e.Data) == 0 || e.Data[0] != anyTerm && e.Data[0] != oneTerm {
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
	f.State.ApplyAll(batches, make([]error, len(batches))) // each was answered long ago
	return nil
}

// findLost looks for the last whole entry behind the damage, which tells how much is lost.
func (f *Found) findLost(r *readPass) {
	all := r.meta.Log.Segments
	for i := len(all) - 1; i >= 0 && f.LostTo == 0; i-- {
		file, err := openSegment(filepath.Join(r.dir, LogDir), all[i])
		if err != nil {
			continue // it may be what is damaged
		}
		f.findLastEntry(file)
		file.close()
	}
}

func (f *Found) findLastEntry(file *segmentFile) {
	end, err := file.lastWritten(0)
	if err != nil {
		return
	}
	for at := int64(segmentHeaderBytes); at < end; {
		found, err := file.frame(at)
		if err != nil {
			return
		}
		at += frameHeaderBytes
		if found.kind != frameEntry {
			continue
		}
		if entry := findEntry(at, found.payload); entry.bad == nil && entry.index > max(f.Last, f.LostTo) {
			e, _ := parseEntry(found.payload)
			f.LostTo, f.LostAt = entry.index, timeOf(&e)
			at += int64(len(found.encoded)) - frameHeaderBytes
		}
	}
}
