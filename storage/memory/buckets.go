package memory

import "iter"

// buckets is an index that groups transactions by a numeric key. The store has two such indexes: by due time and by id.
//
// Each bucket is an unordered, doubly linked list. So inserting or removing a transaction usually only changes a few
// pointers. Readers sort a bucket when they need it in order.
type buckets struct {
	// linkIndex selects the element of txn.links that this index uses: byDue or byID.
	which int
	// heads maps the key of each non-empty bucket to the head of its list.
	first map[int64]*txn
	keys  sortedSet // the keys of heads, in order
}

// These constants number the indexes that link a transaction (see txn.links).
const (
	byDue = iota
	byID
	indexes
)

// neighbours holds a transaction's links in the list of its bucket.
type neighbours struct{ next, prev *txn }

func newBuckets(which int) buckets { return buckets{which: which, first: make(map[int64]*txn)} }

func (b *buckets) insert(t *txn, key int64) {
	first := b.first[key]
	if first == nil {
		b.keys.add(key)
	} else {
		first.beside[b.which].prev = t
	}
	t.beside[b.which].next = first
	b.first[key] = t
}

func (b *buckets) remove(t *txn, key int64) {
	beside := &t.beside[b.which]
	if beside.next != nil {
		beside.next.beside[b.which].prev = beside.prev
	}
	switch {
	case beside.prev != nil:
		beside.prev.beside[b.which].next = beside.next
	case beside.next != nil:
		b.first[key] = beside.next
	default:
		delete(b.first, key)
		b.keys.remove(key)
	}
	*beside = neighbours{}
}

// in iterates over the transactions of a bucket, in no particular order.
func (b *buckets) in(key int64) iter.Seq[*txn] {
	return func(yield func(*txn) bool) {
		for t := b.first[key]; t != nil; t = t.beside[b.which].next {
			if !yield(t) {
				return
			}
		}
	}
}
