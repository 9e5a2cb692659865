package coordinator

import (
	"context"
	"sync"

	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// readLocksPerGeneration bounds the cache, which keeps two generations of at most
// this many branches.
const readLocksPerGeneration = 1 << 14

// readLocks caches which branches hold read locks. A read lock is a global row lock that a query has taken without
// changing the row. The cache lets a conflict message explain this without reading the store.
type readLocks struct {
	mu       sync.Mutex
	branches aging.Map[int64, lockOrigin]
}

// lockOrigin records whether a branch has taken its locks for a read or for a write.
type lockOrigin uint8

const (
	unknownOrigin lockOrigin = iota
	fromRead
	fromWrite
)

func isReadLock(t protocol.BranchType, applicationData string) bool {
	return t == protocol.TypeAT && ext.LocksOnly(applicationData)
}

func (l *readLocks) note(branchID int64, origin lockOrigin) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.branches.PutBounded(branchID, origin, readLocksPerGeneration)
}

// originOf returns the cached origin of a lock. Until this node has seen a read lock, it assumes that every lock comes
// from a write.
func (l *readLocks) originOf(held *storage.LockHeld) lockOrigin {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.branches.Young() == 0 {
		return fromWrite
	}
	return l.branches.Get(held.Holder.BranchID)
}

// lookUp loads the origin of a lock from the store if it is not cached, for example because another node has registered
// the branch. After an error, the origin stays unknown.
func (l *readLocks) lookUp(ctx context.Context, store storage.Store, held *storage.LockHeld) {
	if l.originOf(held) != unknownOrigin {
		return
	}
	s, err := store.Load(ctx, held.Holder.XID)
	if err != nil {
		return
	}
	origin := fromWrite
	if b := s.Branch(held.Holder.BranchID); b != nil && isReadLock(b.Type, b.ApplicationData) {
		origin = fromRead
	}
	l.note(held.Holder.BranchID, origin)
}

// explain appends ext.ReadLockAdvice to a conflict message if held is a read lock. An empty message stays empty.
func (l *readLocks) explain(text string, held *storage.LockHeld) string {
	if text == "" || l.originOf(held) != fromRead {
		return text
	}
	return text + "; " + ext.ReadLockAdvice
}
