package journal

import "go.etcd.io/raft/v3"

// location holds the position of an entry's record on the disk, and the entry's term.
type location struct {
	segment uint64
	term    uint64
	offset  uint32
	size    uint32 // without the padding
}

// index maps each entry of the log to its location on the disk.
type index struct {
	base      Base       // the entry just before the first one, which a snapshot covers
	locations []location // locations[0] belongs to the entry that follows base
}

func (x *index) last() uint64 { return x.base.Index + uint64(len(x.locations)) }

func (x *index) at(i uint64) location { return x.locations[i-x.base.Index-1] }

func (x *index) term(i uint64) (uint64, error) {
	switch {
	case i < x.base.Index:
		return 0, raft.ErrCompacted
	case i == x.base.Index:
		return x.base.Term, nil
	case i > x.last():
		return 0, raft.ErrUnavailable
	}
	return x.at(i).term, nil
}

// put sets the locations of the entries from index first on, and drops any later entries.
func (x *index) put(first uint64, locations []location) {
	x.locations = append(x.locations[:first-x.base.Index-1], locations...)
}

// compact drops the entries up to and including index to. It copies the remaining locations to a smaller array if they
// fill less than half of the capacity.
func (x *index) compact(to uint64) {
	term := x.at(to).term
	rest := x.locations[to-x.base.Index:]
	if len(rest) < cap(rest)/2 {
		rest = append([]location(nil), rest...)
	}
	x.locations = rest
	x.base = Base{Index: to, Term: term}
}
