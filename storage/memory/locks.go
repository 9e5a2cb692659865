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

// lockTable maps each locked row to its holder. Rows are parts of the lock keys that name them, and the names of
// resources and tables are there once: so a row takes no memory for a text of its own.
type lockTable struct {
	tables map[table]*tableLocks // none is empty
	count  int
	// bulks are the rows that are kept as a whole, by branch.
	bulks map[int64]*bulk
	// bulkFrom is the length of a lock key from which that is so.
	bulkFrom int
	// made is the last bulk that was checked, and mostly is locked next.
	made atomic.Pointer[bulk]
}

func newLockTable() lockTable {
	return lockTable{tables: make(map[table]*tableLocks), bulks: make(map[int64]*bulk), bulkFrom: bulkKey}
}

type table struct{ resource, name string }

// tableLocks are the rows of a table that have holders. One transaction may have a row in several places.
type tableLocks struct {
	rows map[string]holder // by primary key
	many []*rowSet         // of bulks, in the order in which they were locked
	// sharers has the shared locks, by primary key; the other fields have the exclusive ones.
	sharers map[string]sharers
}

// holder is the transaction that has a row.
type holder struct {
	txn *txn
	// branch is the first that took the row; 0 when that has let go, and another one has it.
	branch int64
	// times is how often the lock keys of the transaction's branches name the row, which is free when all have let go.
	times int
}

// place is where a row is. Rows with the same storage.RowKey have the same place, whatever is in their names.
func place(resource, name, pk string) (table, string) {
	if strings.IndexByte(resource, '^') >= 0 || strings.IndexByte(name, '^') >= 0 {
		resource, name, pk = storage.NewRowKey(resource, name, pk).Split()
	}
	return table{resource, name}, pk
}

// conflict answers *storage.LockHeld when a row belongs to another transaction than t, which is nil before it begins.
// A request for a shared lock ignores the shared locks of its group.
func (l *lockTable) conflict(t *txn, resource, name, pk, group string, shared bool) error {
	at, row := place(resource, name, pk)
	here := l.tables[at]
	if here == nil {
		return nil
	}
	owner := here.owner(row)
	if owner == nil || owner == t {
		if other, held := here.sharers[row].other(t); held && (!shared || other.Group != group) {
			return &storage.LockHeld{Key: storage.NewRowKey(resource, name, pk), Holder: other}
		}
		return nil
	}
	return &storage.LockHeld{Key: storage.NewRowKey(resource, name, pk), Holder: l.holder(here, at, row)}
}

// owner is the transaction that has a row, or nil.
func (l *tableLocks) owner(row string) *txn {
	if h, held := l.rows[row]; held {
		return h.txn
	}
	if i := l.firstOf(row); i >= 0 {
		return l.many[i].txn
	}
	return nil
}

// firstOf returns the place of the first rowSet that has a row, or -1.
func (l *tableLocks) firstOf(row string) int {
	if len(l.many) == 0 {
		return -1
	}
	sum := hash(row)
	return slices.IndexFunc(l.many, func(set *rowSet) bool { return set.has(row, sum) })
}

// acquire takes the rows of a branch, which are free or the transaction's own.
func (l *lockTable) acquire(t *txn, b *storage.Branch) {
	if l.isBulk(b) {
		l.acquireBulk(t, b)
		return
	}
	_ = storage.EachRowAt(b.LockKey, func(name, pk string, offset int) error { // was checked
		at, row := place(b.ResourceID, name, pk)
		here := l.at(at)
		if group, shared := b.SharedAt(offset); shared {
			l.acquireShared(here, row, sharer{t, b.ID, group})
			return nil
		}
		h, held := here.rows[row]
		if !held {
			if here.firstOf(row) < 0 {
				l.count++
			}
			h = holder{txn: t, branch: b.ID}
		}
		h.times++
		here.rows[row] = h
		return nil
	})
}

// at returns the place for locked rows of a table.
func (l *lockTable) at(at table) *tableLocks {
	here := l.tables[at]
	if here == nil {
		here = &tableLocks{rows: make(map[string]holder)}
		at.name = strings.Clone(at.name) // the lock key may be long
		l.tables[at] = here
	}
	return here
}

// dropIfEmpty forgets a table without locks.
func (l *lockTable) dropIfEmpty(at table, here *tableLocks) {
	if len(here.rows)+len(here.many)+len(here.sharers) == 0 {
		delete(l.tables, at)
	}
}

// release gives back the rows of a branch that has them. What nobody has is free already.
func (l *lockTable) release(b *storage.Branch) {
	if k := l.bulks[b.ID]; k != nil {
		l.releaseBulk(k)
		return
	}
	_ = storage.EachRowAt(b.LockKey, func(name, pk string, offset int) error { // was checked
		at, row := place(b.ResourceID, name, pk)
		here := l.tables[at]
		if here == nil {
			return nil
		}
		if _, shared := b.SharedAt(offset); shared {
			l.releaseShared(here, row, b.ID)
			l.dropIfEmpty(at, here)
			return nil
		}
		h, held := here.rows[row]
		if !held {
			return nil
		}
		if h.times > 1 {
			h.times--
			if h.branch == b.ID {
				h.branch = 0
			}
			here.rows[row] = h
			return nil
		}
		delete(here.rows, row)
		if here.firstOf(row) < 0 {
			l.count--
		}
		l.dropIfEmpty(at, here)
		return nil
	})
}

// holder describes who has a row: the first branch of its transaction that has locked it, and still does.
func (l *lockTable) holder(here *tableLocks, at table, row string) storage.Lock {
	h, held := here.rows[row]
	if i := here.firstOf(row); i >= 0 {
		set := here.many[i]
		if !held {
			return lockOf(set.txn, set.branch)
		}
		h.branch = 0
	}
	branches := h.txn.state.Branches
	for i := 0; h.branch == 0 && i < len(branches); i++ {
		if b := &branches[i]; b.Locked && l.names(b, at, row) {
			h.branch = b.ID
		}
	}
	return lockOf(h.txn, h.branch)
}

func lockOf(t *txn, branch int64) storage.Lock {
	return storage.Lock{XID: t.state.XID, BranchID: branch, Status: t.state.Global.Status}
}

// names reports whether the lock key of a branch names a row for an exclusive lock.
func (l *lockTable) names(b *storage.Branch, at table, row string) (found bool) {
	if k := l.bulks[b.ID]; k != nil {
		set := k.sets[at]
		return set != nil && set.has(row, hash(row))
	}
	_ = storage.EachRowAt(b.LockKey, func(name, pk string, offset int) error { // was checked
		one, key := place(b.ResourceID, name, pk)
		_, shared := b.SharedAt(offset)
		found = found || one == at && key == row && !shared
		return nil
	})
	return found
}

// CheckLocks implements storage.Store.
func (s *Store) CheckLocks(ctx context.Context, xid string, rows []storage.RowKey) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.open(ctx); err != nil {
		return err
	}
	t, _ := s.find(xid)
	for _, key := range rows {
		resource, name, pk := key.Split()
		if err := s.locks.conflict(t, resource, name, pk, "", false); err != nil {
			return err
		}
	}
	return nil
}

// ScanLocks implements storage.Store. f may call the store.
func (s *Store) ScanLocks(ctx context.Context, f func(storage.RowKey, storage.Lock) bool) error {
	s.mu.RLock()
	locks, tables, err := &s.content.locks, maps.Clone(s.locks.tables), s.open(ctx)
	s.mu.RUnlock()
	if err != nil {
		return err
	}
	for at, here := range tables {
		for part := range locks.parts(&s.mu, here, at) {
			if err := ctx.Err(); err != nil {
				return err
			}
			for _, h := range part {
				if !f(storage.NewRowKey(at.resource, at.name, h.row), h.lock) {
					return nil
				}
			}
		}
	}
	return nil
}

// heldRow is a row with its holder.
type heldRow struct {
	row  string
	lock storage.Lock
}

// parts goes through the rows of a table, which may change between two parts.
func (l *lockTable) parts(mu *sync.RWMutex, here *tableLocks, at table) iter.Seq[[]heldRow] {
	return func(yield func([]heldRow) bool) {
		for part := range parts(mu, here.rows, func(row string, _ holder) heldRow { return heldRow{row, l.holder(here, at, row)} }) {
			if !yield(part) {
				return
			}
		}
		mu.RLock()
		many, shared := slices.Clone(here.many), here.sharers
		mu.RUnlock()
		for part := range parts(mu, shared, sharedRows) {
			if !yield(slices.Concat(part...)) {
				return
			}
		}
		for _, set := range many {
			for slots := range slices.Chunk(set.slots, partSize) {
				mu.RLock()
				part := here.partOf(set, slots)
				mu.RUnlock()
				if !yield(part) {
					return
				}
			}
		}
	}
}
