package memory

import (
	"context"
	"math"

	"github.com/qiao-tx/qiao/storage"
)

// idWidth is the number of consecutive ids in one bucket of the id index. A scan reads a whole bucket without releasing
// the store's mutex.
const idWidth = 1 << 10

// scan is the cursor of a Store.Scan.
type scan struct {
	// after is the id after which the scan continues. latest is the store's last id when the scan began. Later
	// transactions are skipped, so that a stream of new transactions cannot keep the scan from ending.
	after, latest int64
	part          []*storage.State
}

// scanNext fills cursor.states with the next transactions, sorted by id. At the end of the scan, cursor.states is
// empty.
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
			id := t.state.Global.ID
			predatesScan := storage.LaterID(n.latest, id) == n.latest
			if id > n.after && predatesScan {
				n.part = append(n.part, t.state)
			}
		}
		n.after = key*idWidth + idWidth - 1 // the last id of this bucket
	}
	sortByID(n.part)
	return nil
}
