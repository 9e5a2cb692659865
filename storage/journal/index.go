package journal

import "go.etcd.io/raft/v3"

// location is where an entry is on the disk.
type location struct {
	segment uint64
	term    uint64
	offset  uint32
	size    uint32 // without the zeros at its end
}

// index reports where each entry is.
type index struct {
	base   Base
	places []location // of the entries after base
}

func (x *index) last() uint64 { return x.base.Index + uint64(len(x.places)) }

func (x *index) at(i uint64) location { return x.places[i-x.base.Index-1] }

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

// put replaces all from an index on.
func (x *index) put(first uint64, places []location) {
	x.places = append(x.places[:first-x.base.Index-1], places...)
}

// compact forgets the entries up to an index. Their memory is given back when that is worth a copy.
func (x *index) compact(to uint64) {
	term := x.at(to).term
	rest := x.places[to-x.base.Index:]
	if len(rest) < cap(rest)/2 {
		rest = append([]location(nil), rest...)
	}
	x.places, x.base = rest, Base{Index: to, Term: term}
}
