package journal

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Journal is the log of one node. It is for one goroutine.
//
// The first error of a write or a sync is final: what the disk holds is unknown then, and a second
// try might succeed although the disk has dropped what the first one wrote.
type Journal struct {
	disk         Disk
	segmentBytes int64
	cacheBytes   int

	// segments are in the order in which they were written; appends go to the last.
	segments []*segment
	offset   int64 // where the next append begins in the last segment
	zeros    int64 // up to where zeros were written there, ahead of the records
	seals    sealer

	state raftpb.HardState
	log   index
	cache cache

	failed error
}

// segment is a file of the log.
type segment struct {
	number uint64
	file   File
}

// Base is the entry that the first one of the log follows. A snapshot has what it did.
type Base struct {
	Index, Term uint64
	// Members are the nodes as of this entry.
	Members raftpb.ConfState
}

// ErrDamaged: what the disk returns is not what was written.
var ErrDamaged = errors.New("the stored data is damaged")

// State is the term, the vote and the commit index that were last appended.
func (j *Journal) State() raftpb.HardState { return j.state }

// First is the index of the first entry, and Last that of the last one, which is First-1 for
// an empty log.
func (j *Journal) First() uint64 { return j.log.base.Index + 1 }

// Last is the index of the last entry, or of the base of an empty log.
func (j *Journal) Last() uint64 { return j.log.last() }

// Base returns what the first entry follows.
func (j *Journal) Base() Base { return j.log.base }

// Term returns the term of an entry, or of the base. For others it has the errors of a raft.Storage.
func (j *Journal) Term(i uint64) (uint64, error) { return j.log.term(i) }

// Append writes a state and entries, with one write and one sync. Entries replace all from the index of the first one on. They must
// follow what is there. A crash leaves all of it or nothing.
func (j *Journal) Append(state raftpb.HardState, entries []raftpb.Entry) error {
	if len(entries) > 0 {
		if first := entries[0].Index; first > j.Last()+1 || first <= j.log.base.Index {
			return fmt.Errorf("append entry %d to a log that has %d to %d", first, j.First(), j.Last())
		}
	}
	return j.write(state, nil, entries)
}

// Reset drops all entries: the log continues after base, which a snapshot has. The snapshot must
// be durable.
func (j *Journal) Reset(state raftpb.HardState, base Base) error { return j.write(state, &base, nil) }

// write appends records to the last segment, or to a new one if that may have no space for all of them.
func (j *Journal) write(state raftpb.HardState, reset *Base, entries []raftpb.Entry) error {
	if j.failed != nil {
		return j.failed
	}
	most := int64(maxHead)
	if reset != nil {
		most += int64(reset.Members.Size())
	}
	for i := range entries {
		most += int64(cost(&entries[i]))
	}
	j.seals.data = j.seals.data[:0]
	if n := len(j.segments); n == 0 || j.offset+most > j.segments[n-1].file.Size() {
		if err := j.nextSegment(max(j.segmentBytes, most)); err != nil {
			return j.fail("begin a segment of the log", err)
		}
	}
	target := j.segments[len(j.segments)-1]
	places := j.encode(state, reset, entries)
	end := j.offset + int64(len(j.seals.data))
	_, err := target.file.WriteAt(j.seals.data, j.offset)
	if err == nil && (end > j.zeros || j.offset == 0) {
		j.zeros = min(end+zerosAhead, target.file.Size())
		_, err = target.file.WriteAt(zeros[:j.zeros-end], end)
	}
	if err != nil {
		return j.fail("write to the log", err)
	}
	if err := target.file.Sync(); err != nil {
		return j.fail("make the log durable", err)
	}
	j.offset, j.state = end, state
	if cap(j.seals.data) > keptBytes {
		j.seals.data = nil
	}
	if reset != nil {
		j.log, j.cache = index{base: *reset}, cache{}
	}
	if len(entries) > 0 {
		j.log.put(entries[0].Index, places)
		j.cache.put(entries, j.cacheBytes)
	}
	return nil
}

const (
	// zerosAhead is how many zeros are written behind the records, where there are some already, once that many bytes of records
	// have come. A file system notes which reserved space was ever written, and a sync that waits for such a note takes twice as
	// long.
	zerosAhead = 256 << 10
	// keptBytes bounds the memory that is kept for the next append.
	keptBytes = 4 << 20
	// maxHead is more than an append takes without its entries and the members of a base.
	maxHead = 256
)

var zeros [zerosAhead]byte

// encode appends the records of an append, and returns where the entries will be.
func (j *Journal) encode(state raftpb.HardState, reset *Base, entries []raftpb.Entry) []location {
	s := &j.seals
	at := s.begin(kindState)
	s.data = appendState(s.data, state)
	s.seal(at, reset == nil && len(entries) == 0)
	if reset != nil {
		at = s.begin(kindReset)
		s.data = reset.Append(s.data)
		s.seal(at, true)
	}
	if len(entries) == 0 {
		return nil
	}
	places := make([]location, len(entries))
	previous, _ := j.log.term(entries[0].Index - 1) // Append has checked that it is there
	for i := range entries {
		e := &entries[i]
		at := s.begin(kindEntry)
		s.data = binary.AppendUvarint(s.data, e.Index)
		s.data = binary.AppendUvarint(s.data, e.Term)
		s.data = binary.AppendUvarint(s.data, previous)
		s.data = binary.AppendUvarint(s.data, uint64(e.Type))
		s.data = append(s.data, e.Data...)
		places[i] = location{segment: j.segments[len(j.segments)-1].number, offset: uint32(j.offset) + uint32(at), size: uint32(len(s.data) - at), term: e.Term}
		s.seal(at, i == len(entries)-1)
		previous = e.Term
	}
	return places
}

// nextSegment makes a file, and begins the first append in it with a head that repeats what the files before it say, as they may be
// removed.
func (j *Journal) nextSegment(size int64) error {
	number := uint64(1)
	if n := len(j.segments); n > 0 {
		number = j.segments[n-1].number + 1
	}
	file, err := j.disk.Create(segmentName(number), size)
	if err != nil {
		return err
	}
	j.segments, j.offset = append(j.segments, &segment{number: number, file: file}), 0
	s := &j.seals
	at := s.begin(kindSegment)
	s.data = append(s.data, version)
	s.data = binary.AppendUvarint(s.data, number)
	s.data = appendState(s.data, j.state)
	last := Base{Index: j.Last()}
	last.Term, _ = j.log.term(last.Index) // the last one is always there
	s.data = last.Append(s.data)
	s.seal(at, false)
	return nil
}

// version is that of the journal's form.
const version = 1

func appendState(dst []byte, s raftpb.HardState) []byte {
	dst = binary.AppendUvarint(dst, s.Term)
	dst = binary.AppendUvarint(dst, s.Vote)
	return binary.AppendUvarint(dst, s.Commit)
}

func (f *fields) state() raftpb.HardState {
	return raftpb.HardState{Term: f.uvarint(), Vote: f.uvarint(), Commit: f.uvarint()}
}

// Append appends the form in which b is stored.
func (b *Base) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, b.Index)
	dst = binary.AppendUvarint(dst, b.Term)
	members, _ := b.Members.Marshal() // writes into memory
	return append(dst, members...)
}

func (f *fields) base() Base {
	b := Base{Index: f.uvarint(), Term: f.uvarint()}
	f.bad = f.bad || b.Members.Unmarshal(f.data) != nil
	return b
}

// ParseBase undoes Append.
func ParseBase(data []byte) (Base, error) {
	f := fields{data: data}
	b := f.base()
	if f.bad {
		return b, errBadPayload
	}
	return b, nil
}

const segmentSuffix = ".journal"

func segmentName(number uint64) string { return fmt.Sprintf("%016x%s", number, segmentSuffix) }

func (j *Journal) fail(attempted string, err error) error {
	j.failed = fmt.Errorf("%s: %w", attempted, err)
	return j.failed
}

// Entries returns the entries from lo on and before hi, which is Last()+1 at most, as many as have up to limit bytes of data,
// but one at least. Nobody may change them.
func (j *Journal) Entries(lo, hi, limit uint64) ([]raftpb.Entry, error) {
	if lo <= j.log.base.Index {
		return nil, raft.ErrCompacted
	}
	if found := j.cache.get(lo, hi, limit); found != nil {
		return found, nil
	}
	var entries []raftpb.Entry
	for i, bytes := lo, uint64(0); i < hi; i++ {
		e, err := j.read(i)
		if err != nil {
			return nil, err
		}
		if bytes += uint64(len(e.Data)); len(entries) > 0 && bytes > limit {
			break
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// read reads one entry from the disk.
func (j *Journal) read(i uint64) (raftpb.Entry, error) {
	p := j.log.at(i)
	data := make([]byte, p.size)
	file := j.segments[p.segment-j.segments[0].number].file
	if _, err := file.ReadAt(data, int64(p.offset)); err != nil {
		return raftpb.Entry{}, fmt.Errorf("read entry %d of the log: %w", i, err)
	}
	r, err := parse(data)
	var e raftpb.Entry
	if err == nil {
		e, _, err = parseEntry(r.payload)
	}
	if err != nil || e.Index != i || e.Term != p.term {
		return raftpb.Entry{}, fmt.Errorf("%w: entry %d, at offset %d of %s", ErrDamaged, i, p.offset, segmentName(p.segment))
	}
	return e, nil
}

var errBadPayload = errors.New("a record of an unknown form")

// parseEntry reads an entry, whose data remains a part of the payload, and the term of the entry before it.
func parseEntry(payload []byte) (e raftpb.Entry, previous uint64, err error) {
	f := fields{data: payload}
	e.Index, e.Term, previous = f.uvarint(), f.uvarint(), f.uvarint()
	e.Type = raftpb.EntryType(f.uvarint())
	if f.bad {
		return e, 0, errBadPayload
	}
	if len(f.data) > 0 {
		e.Data = f.data
	}
	return e, previous, nil
}

// Compact forgets the entries up to an index, which a durable snapshot has, and removes the
// segments that have no others.
func (j *Journal) Compact(to uint64) error {
	if to <= j.log.base.Index {
		return nil
	}
	j.log.compact(to)
	needed := j.segments[len(j.segments)-1].number
	if to < j.Last() {
		needed = j.log.at(to + 1).segment
	}
	for len(j.segments) > 1 && j.segments[0].number < needed {
		oldest := j.segments[0]
		j.segments = j.segments[1:]
		if err := errors.Join(oldest.file.Close(), j.disk.Remove(segmentName(oldest.number))); err != nil {
			return j.fail("remove a segment of the log", err)
		}
	}
	return nil
}

// Close closes the files.
func (j *Journal) Close() error {
	var err error
	for _, s := range j.segments {
		err = errors.Join(err, s.file.Close())
	}
	j.segments = nil
	if j.failed == nil {
		j.failed = errors.New("the log is closed")
	}
	return err
}
