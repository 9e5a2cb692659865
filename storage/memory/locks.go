package memory

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/storage"
)

// lockTable holds the global row locks: it maps each locked row to the transaction that holds it.
//
// A branch lists its rows in a lock key, such as "stock:1,2;orders:7". The primary keys in the maps are substrings of
// these lock keys, and each resource and table name is stored only once. So a locked row needs no string allocation.
type lockTable struct {
	tables map[table]*tableLocks // only tables that have locks
	// count is the number of locks: one for each exclusively locked row, and one for each branch that shares a row.
	count int
	// bulks holds, by branch id, the locks of branches with very long lock keys.
	// Such a branch keeps its rows in hash tables of its own, one rowSet for each
	// table, instead of in the maps (see bulk.go).
	bulks map[int64]*bulk
	// bulkFrom is the length from which a lock key is stored as a bulk.
	bulkFrom int
	// lastBulk caches the most recently built bulk. A bulk that was just checked for conflicts is usually locked next.
	lastBulk atomic.Pointer[bulk]
}

func newLockTable() lockTable {
	return lockTable{tables: make(map[table]*tableLocks), bulks: make(map[int64]*bulk), bulkFrom: minBulkKeyBytes}
}

// table identifies a database table by its resource id and its name.
type table struct{ resource, name string }

// tableLocks holds the locked rows of one table. A transaction may hold the same row in several of these fields.
type tableLocks struct {
	rows     map[string]holder // exclusive locks, by primary key
	bulkSets []*rowSet         // exclusive locks of bulks, oldest first
	// sharers holds the shared locks, by primary key.
	sharers map[string]sharers
}

// holder records which transaction has the exclusive lock on a row.
type holder struct {
	txn *txn
	// branch is the id of the first branch that locked the row. It is 0 if that branch has released the row and another
	// branch still holds it.
	branch int64
	// refCount is how often the row occurs in the lock keys of the transaction's branches. The row is free when all of
	// them have released it.
	refCount int
}

// rowLocation returns the table and the primary key under which a row is stored. Rows with the same storage.RowKey must get
// the same result. So names that contain "^", the character of RowKey's separator, are joined into a RowKey and split
// again.
func rowLocation(resource, name, pk string) (table, string) {
	if strings.IndexByte(resource, '^') >= 0 || strings.IndexByte(name, '^') >= 0 {
		resource, name, pk = storage.NewRowKey(resource, name, pk).Split()
	}
	return table{resource, name}, pk
}

// conflict returns a *storage.LockHeld if a transaction other than t holds the row.
// t is nil if the transaction has not begun yet. A request for a shared lock does
// not conflict with shared locks of the same lock group, such as other debits of the
// same column.
func (l *lockTable) conflict(t *txn, resource, name, pk, group string, shared bool) error {
	tableID, row := rowLocation(resource, name, pk)
	locks := l.tables[tableID]
	if locks == nil {
		return nil
	}
	owner := locks.owner(row)
	if owner != nil && owner != t {
		return &storage.LockHeld{Key: storage.NewRowKey(resource, name, pk), Holder: l.exclusiveLock(locks, tableID, row)}
	}
	other, held := locks.sharers[row].otherHolder(t)
	if !held {
		return nil
	}
	if shared && other.Group == group {
		return nil
	}
	return &storage.LockHeld{Key: storage.NewRowKey(resource, name, pk), Holder: other}
}

// owner returns the transaction that holds the exclusive lock on a row, or nil.
func (l *tableLocks) owner(row string) *txn {
	if h, held := l.rows[row]; held {
		return h.txn
	}
	if i := l.firstSetWith(row); i >= 0 {
		return l.bulkSets[i].txn
	}
	return nil
}

// firstSetWith returns the index in l.bulkSets of the first rowSet that contains row, or -1.
func (l *tableLocks) firstSetWith(row string) int {
	if len(l.bulkSets) == 0 {
		return -1
	}
	sum := hash(row)
	return slices.IndexFunc(l.bulkSets, func(set *rowSet) bool { return set.has(row, sum) })
}

// acquire locks the rows of branch b for t. The caller has already checked for conflicts.
func (l *lockTable) acquire(t *txn, b *storage.Branch) {
	if l.isBulk(b) {
		l.acquireBulk(t, b)
		return
	}
	_ = storage.EachRowAt(b.LockKey, func(name, pk string, offset int) error { // The lock key was validated before.
		tableID, row := rowLocation(b.ResourceID, name, pk)
		locks := l.tableLocksFor(tableID)
		if group, shared := b.SharedAt(offset); shared {
			l.acquireShared(locks, row, sharer{t, b.ID, group})
			return nil
		}
		h, held := locks.rows[row]
		if !held {
			if locks.firstSetWith(row) < 0 { // otherwise a bulk has already counted the row
				l.count++
			}
			h = holder{txn: t, branch: b.ID}
		}
		h.refCount++
		locks.rows[row] = h
		return nil
	})
}

// tableLocksFor returns the locks of a table, and creates the entry if necessary.
func (l *lockTable) tableLocksFor(tableID table) *tableLocks {
	locks := l.tables[tableID]
	if locks == nil {
		locks = &tableLocks{rows: make(map[string]holder)}
		tableID.name = strings.Clone(tableID.name) // do not keep a long lock key alive
		l.tables[tableID] = locks
	}
	return locks
}

// dropIfEmpty removes the entry of a table that has no locks left.
func (l *lockTable) dropIfEmpty(tableID table, locks *tableLocks) {
	if len(locks.rows)+len(locks.bulkSets)+len(locks.sharers) == 0 {
		delete(l.tables, tableID)
	}
}

// release unlocks the rows of branch b. It ignores rows that are already free.
func (l *lockTable) release(b *storage.Branch) {
	if k := l.bulks[b.ID]; k != nil {
		l.releaseBulk(k)
		return
	}
	_ = storage.EachRowAt(b.LockKey, func(name, pk string, offset int) error { // The lock key was validated before.
		tableID, row := rowLocation(b.ResourceID, name, pk)
		locks := l.tables[tableID]
		if locks == nil {
			return nil
		}
		if _, shared := b.SharedAt(offset); shared {
			l.releaseShared(locks, row, b.ID)
			l.dropIfEmpty(tableID, locks)
			return nil
		}
		h, held := locks.rows[row]
		if !held {
			return nil
		}
		if h.refCount > 1 {
			h.refCount--
			if h.branch == b.ID {
				h.branch = 0
			}
			locks.rows[row] = h
			return nil
		}
		delete(locks.rows, row)
		if locks.firstSetWith(row) < 0 {
			l.count--
		}
		l.dropIfEmpty(tableID, locks)
		return nil
	})
}

// exclusiveLock describes the exclusive lock on a row, which must be locked. If several branches of the transaction hold the
// row, it names the earliest of them.
func (l *lockTable) exclusiveLock(locks *tableLocks, tableID table, row string) storage.Lock {
	h, held := locks.rows[row]
	if i := locks.firstSetWith(row); i >= 0 {
		set := locks.bulkSets[i]
		if !held {
			return lockOf(set.txn, set.branch)
		}
		h.branch = 0 // The bulk's branch may be the earlier one.
	}
	// If the earliest branch is not known, search for it.
	branches := h.txn.state.Branches
	for i := 0; h.branch == 0 && i < len(branches); i++ {
		if b := &branches[i]; b.Locked && l.locksExclusively(b, tableID, row) {
			h.branch = b.ID
		}
	}
	return lockOf(h.txn, h.branch)
}

func lockOf(t *txn, branch int64) storage.Lock {
	return storage.Lock{XID: t.state.XID, BranchID: branch, Status: t.state.Global.Status}
}

// locksExclusively reports whether b's lock key lists the row for an exclusive lock.
func (l *lockTable) locksExclusively(b *storage.Branch, tableID table, row string) (found bool) {
	if k := l.bulks[b.ID]; k != nil {
		set := k.sets[tableID]
		return set != nil && set.has(row, hash(row))
	}
	_ = storage.EachRowAt(b.LockKey, func(name, pk string, offset int) error { // The lock key was validated before.
		rowTable, key := rowLocation(b.ResourceID, name, pk)
		_, shared := b.SharedAt(offset)
		if rowTable == tableID && key == row && !shared {
			found = true
		}
		return nil
	})
	return found
}

// CheckLocks implements storage.Store.
func (s *Store) CheckLocks(ctx context.Context, xid string, rows []storage.RowKey) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.checkOpen(ctx); err != nil {
		return err
	}
	t, _ := s.find(xid)
	for _, key := range rows {
		resource, name, pk := key.Split()
		if err := s.locks.conflict(t, resource, name, pk, "" /* group */, false /* shared */); err != nil {
			return err
		}
	}
	return nil
}

// ScanLocks implements storage.Store. f may call the store.
func (s *Store) ScanLocks(ctx context.Context, f func(storage.RowKey, storage.Lock) bool) error {
	s.mu.RLock()
	locks := &s.content.locks
	tables := maps.Clone(s.locks.tables)
	err := s.checkOpen(ctx)
	s.mu.RUnlock()
	if err != nil {
		return err
	}
	for tableID, locksOfTable := range tables {
		for part := range locks.lockChunks(&s.mu, locksOfTable, tableID) {
			if err := ctx.Err(); err != nil {
				return err
			}
			for _, h := range part {
				if !f(storage.NewRowKey(tableID.resource, tableID.name, h.row), h.lock) {
					return nil
				}
			}
		}
	}
	return nil
}

// heldRow is a locked row's primary key, together with its lock.
type heldRow struct {
	row  string
	lock storage.Lock
}

// lockChunks iterates over the locks of one table in chunks. It holds mu only while it collects a chunk, so locks may change
// between two chunks.
func (l *lockTable) lockChunks(mu *sync.RWMutex, locks *tableLocks, tableID table) iter.Seq[[]heldRow] {
	return func(yield func([]heldRow) bool) {
		exclusiveRow := func(row string, _ holder) heldRow { return heldRow{row, l.exclusiveLock(locks, tableID, row)} }
		for part := range readInChunks(mu, locks.rows, exclusiveRow) {
			if !yield(part) {
				return
			}
		}

		mu.RLock()
		bulkSets := slices.Clone(locks.bulkSets)
		shared := locks.sharers
		mu.RUnlock()
		for part := range readInChunks(mu, shared, sharedRows) {
			if !yield(slices.Concat(part...)) {
				return
			}
		}

		for _, set := range bulkSets {
			for slots := range slices.Chunk(set.slots, scanChunkSize) {
				mu.RLock()
				part := locks.locksInSlots(set, slots)
				mu.RUnlock()
				if !yield(part) {
					return
				}
			}
		}
	}
}
