package memory

import (
	"hash/maphash"
	"math"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/storage"
)

// minBulkKeyBytes is the length of a lock key from which the branch's rows are stored as a bulk. (A lock key lists the
// rows that a branch locks, for example "stock:1,2;orders:7".)
//
// Inserting a map entry for each of so many rows would block the store for too long. A bulk is built before the store's
// mutex is taken, and under the mutex it is only compared with the existing locks.
const minBulkKeyBytes = 32 << 10

// maxBulkComparisons limits the cost of comparing a new bulk with the existing bulks, to that of comparing it with this many
// bulks of its own size. Beyond that cost, ordinary map entries are faster.
const maxBulkComparisons = 4

// bulk holds the row locks of a branch with a very long lock key, as one rowSet for each table. It is locked and
// released as a unit. See minBulkKeyBytes.
type bulk struct {
	branch  int64
	lockKey string
	sets    map[table]*rowSet
}

// rowSet holds the rows that a bulk locks in one table. It is a hash table with linear probing that is at most three
// quarters full. The slots contain no pointers: they refer to a row by the offset of its primary key in lockKey.
type rowSet struct {
	txn     *txn
	branch  int64
	lockKey string
	count   int
	// Each slot holds the upper 32 bits of the row's hash, followed by 32 bits with the row's offset in lockKey plus 1.
	// A free slot is 0.
	slots []uint64
}

var seed = maphash.MakeSeed()

func hash(row string) uint64 { return maphash.String(seed, row) }

// isBulk reports whether the rows of a new branch should be stored as a bulk. That
// requires a long lock key, no shared locks, and an acceptable cost (see
// maxBulkComparisons).
//
// A branch with "^" in its lock key or resource id is never a bulk. Row keys use
// "^^^" as their separator, so the function rowLocation may split such names
// differently from the lock key, and offsets could not identify the rows.
func (l *lockTable) isBulk(b *storage.Branch) bool {
	size := len(b.LockKey)
	if size < l.bulkFrom || b.Shares() {
		return false
	}
	compared := 0 // Comparing two bulks costs one lookup for each row of the smaller bulk.
	for _, other := range l.bulks {
		compared += min(size, len(other.lockKey))
	}
	if compared > maxBulkComparisons*size {
		return false
	}
	return strings.IndexByte(b.LockKey, '^') < 0 && strings.IndexByte(b.ResourceID, '^') < 0
}

// bulkOf builds the bulk of a branch, or returns it from the cache l.lastBulk. It may be called without the store's
// mutex. It fails if the lock key is malformed.
func (l *lockTable) bulkOf(b *storage.Branch) (*bulk, error) {
	cached := l.lastBulk.Load()
	if cached != nil && cached.branch == b.ID && cached.lockKey == b.LockKey {
		return cached, nil
	}

	// The first pass counts the rows of each table, to size the hash tables. The second pass fills them.
	built := &bulk{branch: b.ID, lockKey: b.LockKey, sets: make(map[table]*rowSet)}
	if err := built.eachRow(b, func(set *rowSet, _ string, _ int) { set.count++ }); err != nil {
		return nil, err
	}
	for _, set := range built.sets {
		slots := 4
		for slots*3 < set.count*4 { // at most three quarters full
			slots *= 2
		}
		set.slots = make([]uint64, slots)
		set.count = 0 // add counts the rows again, without duplicates.
	}
	_ = built.eachRow(b, func(set *rowSet, row string, at int) { set.add(row, at) }) // The first pass has validated the key.
	l.lastBulk.Store(built)
	return built, nil
}

// eachRow calls f for each row in b's lock key, with the set of the row's table and the row's offset. It creates missing
// sets.
func (k *bulk) eachRow(b *storage.Branch, f func(set *rowSet, row string, at int)) error {
	var set *rowSet
	lastTable := ""
	return storage.EachRowAt(b.LockKey, func(name, pk string, at int) error {
		if set == nil || name != lastTable {
			lastTable = name
			set = k.sets[table{b.ResourceID, name}]
			if set == nil {
				set = &rowSet{branch: b.ID, lockKey: b.LockKey}
				k.sets[table{b.ResourceID, name}] = set
			}
		}
		f(set, pk, at)
		return nil
	})
}

// offsetBits is the number of low bits of a slot that hold the row's offset.
const offsetBits = 32

// row returns the primary key that an occupied slot refers to.
func (s *rowSet) row(slot uint64) string {
	rest := s.lockKey[uint32(slot)-1:]
	if end := strings.IndexAny(rest, ",;"); end >= 0 {
		return rest[:end]
	}
	return rest
}

// refersTo reports whether an occupied slot refers to row.
func (s *rowSet) refersTo(slot uint64, row string) bool {
	rest := s.lockKey[uint32(slot)-1:]
	if !strings.HasPrefix(rest, row) {
		return false
	}
	// The primary key must also end where row ends.
	return len(rest) == len(row) || rest[len(row)] == ',' || rest[len(row)] == ';'
}

// find returns the index of the slot that holds row, or of the free slot where row belongs. sum must be hash(row).
func (s *rowSet) find(row string, sum uint64) int {
	mask := len(s.slots) - 1
	i := int(sum) & mask
	for s.slots[i] != 0 {
		sameHash := s.slots[i]>>offsetBits == sum>>offsetBits
		if sameHash && s.refersTo(s.slots[i], row) {
			break
		}
		i = (i + 1) & mask
	}
	return i
}

func (s *rowSet) has(row string, sum uint64) bool { return s.slots[s.find(row, sum)] != 0 }

func (s *rowSet) add(row string, offset int) {
	sum := hash(row)
	if i := s.find(row, sum); s.slots[i] == 0 {
		hashBits := sum >> offsetBits << offsetBits
		s.slots[i] = hashBits | uint64(offset+1)
		s.count++
	}
}

// position returns the offset of row in the lock key plus 1, or 0 if the set does not contain row.
func (s *rowSet) position(row string) uint32 { return uint32(s.slots[s.find(row, hash(row))]) }

// eachOverlap calls f for each row of set that is also in l.rows (the table's
// ordinary exclusive locks) or in another rowSet, with the transaction that holds it
// there. It always iterates over the smaller side. Shared locks are ignored.
func (l *tableLocks) eachOverlap(set *rowSet, f func(row string, owner *txn)) {
	if len(l.rows) < set.count {
		for row, h := range l.rows {
			if set.has(row, hash(row)) {
				f(row, h.txn)
			}
		}
	} else {
		set.each(func(row string) {
			if h, held := l.rows[row]; held {
				f(row, h.txn)
			}
		})
	}
	for _, other := range l.bulkSets {
		if other == set {
			continue
		}
		smaller, larger := set, other
		if smaller.count > larger.count {
			smaller, larger = larger, smaller
		}
		smaller.each(func(row string) {
			if larger.has(row, hash(row)) {
				f(row, other.txn)
			}
		})
	}
}

func (s *rowSet) each(f func(row string)) {
	for _, slot := range s.slots {
		if slot != 0 {
			f(s.row(slot))
		}
	}
}

// conflictOfBulk checks all rows of a bulk branch, as conflict checks a single row. If other transactions hold some of
// the rows, it returns a *storage.LockHeld for the row that comes first in the lock key.
func (l *lockTable) conflictOfBulk(t *txn, b *storage.Branch) error {
	k, err := l.bulkOf(b)
	if err != nil {
		return err
	}
	firstPosition := uint32(math.MaxUint32) // position of the earliest conflict found so far
	var held *storage.LockHeld
	for tableID, set := range k.sets {
		locks := l.tables[tableID]
		if locks == nil {
			continue
		}
		locks.eachOverlap(set, func(row string, owner *txn) {
			position := set.position(row)
			if owner != t && position < firstPosition {
				firstPosition = position
				held = &storage.LockHeld{Key: storage.NewRowKey(tableID.resource, tableID.name, row), Holder: l.exclusiveLock(locks, tableID, row)}
			}
		})
		for row, holders := range locks.sharers {
			position := set.position(row)
			other, found := holders.otherHolder(t)
			if found && position != 0 && position < firstPosition {
				firstPosition = position
				held = &storage.LockHeld{Key: storage.NewRowKey(tableID.resource, tableID.name, row), Holder: other}
			}
		}
	}
	if held != nil {
		l.lastBulk.Store(nil) // Free the cached bulk: it may be large, and the branch may never be retried.
		return held
	}
	return nil
}

// acquireBulk locks the rows of branch b for t as a bulk. The caller has already checked for conflicts.
func (l *lockTable) acquireBulk(t *txn, b *storage.Branch) {
	k, _ := l.bulkOf(b) // the lock key was validated before
	l.lastBulk.CompareAndSwap(k, nil)
	l.bulks[b.ID] = k
	for tableID, set := range k.sets {
		locks := l.tableLocksFor(tableID)
		set.txn = t
		l.count += set.count - locks.countOverlap(set)
		locks.bulkSets = append(locks.bulkSets, set)
	}
}

func (l *lockTable) releaseBulk(k *bulk) {
	delete(l.bulks, k.branch)
	for tableID, set := range k.sets {
		locks := l.tables[tableID]
		locks.bulkSets = slices.DeleteFunc(locks.bulkSets, func(other *rowSet) bool { return other == set })
		l.count -= set.count - locks.countOverlap(set)
		l.dropIfEmpty(tableID, locks)
	}
}

// countOverlap counts the rows of set that its transaction also holds in l.rows or in another rowSet. The lock count must
// include such rows only once.
func (l *tableLocks) countOverlap(set *rowSet) int {
	rows := make(map[string]struct{})
	l.eachOverlap(set, func(row string, _ *txn) { rows[row] = struct{}{} })
	return len(rows)
}

// locksInSlots returns the locks for a range of set's slots. It skips rows that are also in l.rows or in an earlier set, so
// that a scan reports each row once.
func (l *tableLocks) locksInSlots(set *rowSet, slots []uint64) (locks []heldRow) {
	setIndex := slices.Index(l.bulkSets, set)
	if setIndex < 0 {
		return nil // the set has been released
	}
	for _, slot := range slots {
		if slot == 0 {
			continue
		}
		row := set.row(slot)
		if _, elsewhere := l.rows[row]; !elsewhere && l.firstSetWith(row) == setIndex {
			locks = append(locks, heldRow{row, lockOf(set.txn, set.branch)})
		}
	}
	return locks
}
