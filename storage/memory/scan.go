package memory

import (
	"context"
	"math"

	"github.com/qiao-tx/qiao/storage"
)

// idWidth is the number of consecutive ids in one bucket of the id index. A scan reads a whole bucket without releasing
// the store's mutex.
const idWidth = 1 << 10

// scanCursor is the cursor of a Store.Scan.
type scanCursor struct {
	// after is the id after which the scan continues. latest is the store's last id when the scan began. Later
	// transactions are skipped, so that a stream of new transactions cannot keep the scan from ending.
	after, latest int64
	states        []*storage.State
}

// scanNext fills cursor.states with the next transactions, sorted by id. At the end of the scan, cursor.states is
// empty.
func (s *Store) scanNext(ctx context.Context, cursor *scanCursor) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.checkOpen(ctx); err != nil {
		return err
	}
	if cursor.latest == 0 {
		cursor.latest = s.lastID
	}
	cursor.states = cursor.states[:0]
	for len(cursor.states) == 0 && cursor.after < math.MaxInt64 {
		key, more := s.idIndex.keys.ceiling((cursor.after + 1) / idWidth)
		if !more {
			return nil
		}
		for t := range s.idIndex.in(key) {
			id := t.state.Global.ID
			predatesScan := storage.LaterID(cursor.latest, id) == cursor.latest
			if id > cursor.after && predatesScan {
				cursor.states = append(cursor.states, t.state)
			}
		}
		cursor.after = key*idWidth + idWidth - 1 // the last id of this bucket
	}
	sortByID(cursor.states)
	return nil
}
