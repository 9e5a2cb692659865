package memory

import "iter"

// buckets is an index of transactions by a number. Adding and removing touch a linked list
// and, most of the time, nothing else: order inside a bucket is made when it is asked for.
type buckets struct {
	// which of a transaction's places are of this index.
	which int
	// first has the first transaction of each bucket.
	first map[int64]*txn
	keys  sortedSet // of first
}

// The indexes of a transaction.
const (
	byDue = iota
	byID
	indexes
)

// neighbours are the transactions beside one in its bucket.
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

// in has the transactions of a bucket, in no order.
func (b *buckets) in(key int64) iter.Seq[*txn] {
	return func(yield func(*txn) bool) {
		for t := b.first[key]; t != nil && yield(t); t = t.beside[b.which].next {
		}
	}
}
