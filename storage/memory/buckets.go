package memory

import "iter"

// buckets is an index that groups transactions by a numeric key. The store has two such indexes: by due time and by id.
//
// Each bucket is an unordered, doubly linked list. So inserting or removing a transaction usually only changes a few
// pointers. Readers sort a bucket when they need it in order.
type buckets struct {
	// linkIndex selects the element of txn.links that this index uses: byDue or byID.
	linkIndex int
	// heads maps the key of each non-empty bucket to the head of its list.
	heads map[int64]*txn
	keys  sortedSet // the keys of heads, in order
}

// These constants number the indexes that link a transaction (see txn.links).
const (
	byDue = iota
	byID
	indexCount
)

// neighbours holds a transaction's links in the list of its bucket.
type neighbours struct{ next, prev *txn }

func newBuckets(linkIndex int) buckets {
	return buckets{linkIndex: linkIndex, heads: make(map[int64]*txn)}
}

func (b *buckets) insert(t *txn, key int64) {
	head := b.heads[key]
	if head == nil {
		b.keys.add(key)
	} else {
		head.links[b.linkIndex].prev = t
	}
	t.links[b.linkIndex].next = head
	b.heads[key] = t
}

func (b *buckets) remove(t *txn, key int64) {
	links := &t.links[b.linkIndex]
	if links.next != nil {
		links.next.links[b.linkIndex].prev = links.prev
	}
	switch {
	case links.prev != nil:
		links.prev.links[b.linkIndex].next = links.next
	case links.next != nil:
		b.heads[key] = links.next
	default:
		delete(b.heads, key)
		b.keys.remove(key)
	}
	*links = neighbours{}
}

// in iterates over the transactions of a bucket, in no particular order.
func (b *buckets) in(key int64) iter.Seq[*txn] {
	return func(yield func(*txn) bool) {
		for t := b.heads[key]; t != nil; t = t.links[b.linkIndex].next {
			if !yield(t) {
				return
			}
		}
	}
}
