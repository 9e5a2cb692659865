package memory

import (
	"context"
	"math"

	"github.com/qiao-tx/qiao/storage"
)

// idWidth is the width of a bucket of ids. All of one are listed under one hold of the store's
// lock.
const idWidth = 1 << 10

// scan is where a Scan has come to.
type scan struct {
	// after is the id behind which it goes on, latest the store's when it began: who begins
	// transactions meanwhile does not keep it from its end.
	after, latest int64
	part          []*storage.State
}

// next lists further transactions, in the order of their ids; none at the end.
func (s *Store) next(ctx context.Context, n *scan) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.open(ctx); err != nil {
		return err
	}
	if n.latest == 0 {
		n.latest = s.lastID
	}
	n.part = n.part[:0]
	for len(n.part) == 0 && n.after < math.MaxInt64 {
		key, more := s.order.keys.from((n.after + 1) / idWidth)
		if !more {
			return nil
		}
		for t := range s.order.in(key) {
			if id := t.state.Global.ID; id > n.after && storage.LaterID(n.latest, id) == n.latest {
				n.part = append(n.part, t.state)
			}
		}
		n.after = key*idWidth + idWidth - 1
	}
	sortByID(n.part)
	return nil
}
