package memory

import (
	"context"
	"math"

	"github.com/qiao-tx/qiao/storage"
)

// bucketWidth returns the number of consecutive ids in the bucket of the id index that holds id. A scan reads a whole
// bucket without releasing the store's mutex. Plain ids are dense, and encrypted ids are spread over their whole range.
func bucketWidth(id int64) int64 {
	if id&(1<<storage.SequenceBits-1) < 1<<storage.EncryptedBits {
		return 1 << (storage.EncryptedBits - 8)
	}
	return 1 << 10
}

// bucketOf returns the first id of the bucket that holds id.
func bucketOf(id int64) int64 { return id &^ (bucketWidth(id) - 1) }

// scanCursor is the cursor of a Store.Scan.
type scanCursor struct {
	// after is the id after which the scan continues. latest is the store's last id when the scan began. Later
	// plain ids are skipped, so that a stream of new transactions cannot keep the scan from ending.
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
		key, more := s.idIndex.keys.ceiling(bucketOf(cursor.after + 1))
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
		cursor.after = key + (bucketWidth(key) - 1) // the last id of this bucket
	}
	sortByID(cursor.states)
	return nil
}
