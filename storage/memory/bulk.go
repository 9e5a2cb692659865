package memory

import (
	"hash/maphash"
	"math"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/storage"
)

// bulkKey is the length of a lock key from which its rows are kept as a whole. A map entry for each row would take so long that all
// others wait; a rowSet is made beforehand, and then only compared with what else is locked.
const bulkKey = 32 << 10

// equalBulks is with how many of its own size a bulk is compared at most. Beyond that, map entries take less time.
const equalBulks = 4

// bulk has the rows of a branch, by table.
type bulk struct {
	branch  int64
	lockKey string
	sets    map[table]*rowSet
}

// rowSet has the rows of a branch in one table: a hash table with linear probing that is at most three quarters full. It has no
// pointers to the rows, which are parts of the lock key.
type rowSet struct {
	txn     *txn
	branch  int64
	lockKey string
	count   int
	// slots have a part of the row's hash above the place of the row in the lock key, counted from 1. 0 is a free one.
	slots []uint64
}

var seed = maphash.MakeSeed()

func hash(row string) uint64 { return maphash.String(seed, row) }

// isBulk reports whether the rows of a new branch are to be kept as a whole. Where a name has a ^ a row is not where
// the lock key says.
func (l *lockTable) isBulk(b *storage.Branch) bool {
	size := len(b.LockKey)
	if size < l.bulkFrom || b.Shares() {
		return false
	}
	compared := 0 // of two bulks, the rows of the smaller one are looked up in the other
	for _, other := range l.bulks {
		compared += min(size, len(other.lockKey))
	}
	return compared <= equalBulks*size && strings.IndexByte(b.LockKey, '^') < 0 && strings.IndexByte(b.ResourceID, '^') < 0
}

// bulkOf makes the bulk of a branch, unless it is the one that was made last. It may be called without the store's lock.
// The error is that of a bad lock key.
func (l *lockTable) bulkOf(b *storage.Branch) (*bulk, error) {
	if made := l.made.Load(); made != nil && made.branch == b.ID && made.lockKey == b.LockKey {
		return made, nil
	}
	made := &bulk{branch: b.ID, lockKey: b.LockKey, sets: make(map[table]*rowSet)}
	if err := made.each(b, func(set *rowSet, _ string, _ int) { set.count++ }); err != nil {
		return nil, err
	}
	for _, set := range made.sets {
		slots := 4
		for slots*3 < set.count*4 {
			slots *= 2
		}
		set.slots, set.count = make([]uint64, slots), 0
	}
	_ = made.each(b, func(set *rowSet, row string, at int) { set.add(row, at) })
	l.made.Store(made)
	return made, nil
}

// each calls f with each row and its set.
func (k *bulk) each(b *storage.Branch, f func(set *rowSet, row string, at int)) error {
	var set *rowSet
	last := ""
	return storage.EachRowAt(b.LockKey, func(name, pk string, at int) error {
		if set == nil || name != last {
			last = name
			if set = k.sets[table{b.ResourceID, name}]; set == nil {
				set = &rowSet{branch: b.ID, lockKey: b.LockKey}
				k.sets[table{b.ResourceID, name}] = set
			}
		}
		f(set, pk, at)
		return nil
	})
}

const placeBits = 32

// row is what a slot stands for.
func (s *rowSet) row(slot uint64) string {
	rest := s.lockKey[uint32(slot)-1:]
	if end := strings.IndexAny(rest, ",;"); end >= 0 {
		return rest[:end]
	}
	return rest
}

// is reports whether a slot stands for a row.
func (s *rowSet) is(slot uint64, row string) bool {
	rest := s.lockKey[uint32(slot)-1:]
	return strings.HasPrefix(rest, row) && (len(rest) == len(row) || rest[len(row)] == ',' || rest[len(row)] == ';')
}

// find returns the slot of a row, or the free one where it belongs.
func (s *rowSet) find(row string, sum uint64) int {
	mask := len(s.slots) - 1
	i := int(sum) & mask
	for s.slots[i] != 0 && (s.slots[i]>>placeBits != sum>>placeBits || !s.is(s.slots[i], row)) {
		i = (i + 1) & mask
	}
	return i
}

func (s *rowSet) has(row string, sum uint64) bool { return s.slots[s.find(row, sum)] != 0 }

func (s *rowSet) add(row string, at int) {
	sum := hash(row)
	if i := s.find(row, sum); s.slots[i] == 0 {
		s.slots[i] = sum>>placeBits<<placeBits | uint64(at+1)
		s.count++
	}
}

// eachOverlap calls f with the rows of a set that others have, too, and their owners.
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
	for _, other := range l.many {
		few, many := set, other
		if few.count > many.count {
			few, many = other, set
		}
		if other == set {
			continue
		}
		few.each(func(row string) {
			if many.has(row, hash(row)) {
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

// conflictOfBulk is conflict for all rows of a branch. It names the first in the lock key that another transaction has.
func (l *lockTable) conflictOfBulk(t *txn, b *storage.Branch) error {
	k, err := l.bulkOf(b)
	if err != nil {
		return err
	}
	first := uint32(math.MaxUint32)
	var held *storage.LockHeld
	for at, set := range k.sets {
		here := l.tables[at]
		if here == nil {
			continue
		}
		here.eachOverlap(set, func(row string, owner *txn) {
			if place := uint32(set.slots[set.find(row, hash(row))]); owner != t && place < first {
				first, held = place, &storage.LockHeld{Key: storage.NewRowKey(at.resource, at.name, row), Holder: l.holder(here, at, row)}
			}
		})
		for row, all := range here.sharers {
			place := uint32(set.slots[set.find(row, hash(row))]) // 0 if the set lacks it
			if other, found := all.other(t); found && place != 0 && place < first {
				first, held = place, &storage.LockHeld{Key: storage.NewRowKey(at.resource, at.name, row), Holder: other}
			}
		}
	}
	if held != nil {
		l.made.Store(nil) // it may be large, and may never come again
		return held
	}
	return nil
}

func (l *lockTable) acquireBulk(t *txn, b *storage.Branch) {
	k, _ := l.bulkOf(b) // was checked
	l.made.CompareAndSwap(k, nil)
	l.bulks[b.ID] = k
	for at, set := range k.sets {
		here := l.at(at)
		set.txn = t
		l.count += set.count - here.overlap(set)
		here.many = append(here.many, set)
	}
}

func (l *lockTable) releaseBulk(k *bulk) {
	delete(l.bulks, k.branch)
	for at, set := range k.sets {
		here := l.tables[at]
		here.many = slices.DeleteFunc(here.many, func(other *rowSet) bool { return other == set })
		l.count -= set.count - here.overlap(set)
		l.dropIfEmpty(at, here)
	}
}

// overlap counts the rows of a set that its transaction has in other places, too.
func (l *tableLocks) overlap(set *rowSet) int {
	rows := make(map[string]struct{})
	l.eachOverlap(set, func(row string, _ *txn) { rows[row] = struct{}{} })
	return len(rows)
}

// partOf lists the rows of some slots that neither the map nor an earlier set has.
func (l *tableLocks) partOf(set *rowSet, slots []uint64) (part []heldRow) {
	place := slices.Index(l.many, set)
	if place < 0 {
		return nil // it was released
	}
	for _, slot := range slots {
		if slot == 0 {
			continue
		}
		row := set.row(slot)
		if _, elsewhere := l.rows[row]; !elsewhere && l.firstOf(row) == place {
			part = append(part, heldRow{row, lockOf(set.txn, set.branch)})
		}
	}
	return part
}
