package outbox

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"
)

// entry is a waiting message without its content.
type entry struct {
	id, size        int64
	key, topic, xid string
	done            bool // sent or set aside
	// prev and next link the entries with one key that are not done.
	prev, next *entry
}

// queue is a snapshot of the oldest waiting messages. The relay sends all that it can of one snapshot before it takes
// the next, so blocked messages are not read again for each batch.
//
// Every snapshot starts at the lowest id. A cursor would miss a message that commits late, and let the next one with
// its key overtake it.
type queue struct {
	entries []entry
	left    int             // entries that are not done
	open    map[string]bool // global transactions that have not ended
	partial bool            // the table may have more messages
	aside   int             // about how many set-aside rows the database passes for a snapshot
	newest  int64           // the table's highest id just before the snapshot
	taken   time.Time

	// The entries before pos are done, wait for their transaction or key, or are in passed.
	pos int
	// passed has the suspects of each topic.
	passed map[string]*passed
	// progress counts the entries that were done since pos was zero.
	progress int
}

const (
	// maxBytes bounds the bodies of one call of Send, if it has several messages.
	maxBytes = 4 << 20
	// maxGaps is how many entries batch looks at for each message that it may add. It may have to look again.
	maxGaps = 100
	// The next snapshot waits this long for each row that it would read again, so that the load on the database does
	// not grow with their number: busyPace if there is a sign of new work, otherwise idlePace.
	busyPace = 20 * time.Microsecond
	idlePace = 200 * time.Microsecond
)

// maxLookahead is how many messages the relay passes in search of one that works. It bounds the memory that the
// relay needs during an outage of the broker. A test lowers it.
var maxLookahead = 500_000

// batchBuilder collects messages that may be sent together.
type batchBuilder struct {
	entries []*entry
	width   int
	bytes   int64
	full    bool
}

// add reports whether there was room for e.
func (b *batchBuilder) add(e *entry) bool {
	if b.full || len(b.entries) > 0 && b.bytes+e.size > maxBytes {
		b.full = true
		return false
	}
	b.entries = append(b.entries, e)
	b.bytes += e.size
	b.full = len(b.entries) == b.width
	return true
}

// batch returns up to width messages that are under no suspicion and may be sent together, in their order.
func (q *queue) batch(width int, f *failures) []*entry {
	b := batchBuilder{width: width}
	last := map[string]*entry{} // of each key in the batch
	for i := q.pos; i < min(len(q.entries), q.pos+maxGaps*width) && !b.full; i++ {
		e := &q.entries[i]
		ready := !e.done && !q.open[e.xid] && (e.prev == nil || e.prev == last[e.key])
		switch {
		case ready && !f.suspects(e):
			b.add(e)
			last[e.key] = e
		case len(b.entries) == 0:
			q.pos = i + 1
			q.pass(e, f)
		}
	}
	return b.entries
}

// batchFrom returns up to width messages from one end of a topic's untried ones, with those that follow under their keys.
func (q *queue) batchFrom(p *passed, end source, width int, f *failures) []*entry {
	b := batchBuilder{width: width}
	firsts := slices.All(p.untried)
	if end == newest {
		firsts = slices.Backward(p.untried)
	}
	for _, first := range firsts {
		e := first
		for e != nil && f.isUntried(e) && !q.open[e.xid] && (e.topic == first.topic || !f.suspects(e)) && b.add(e) {
			e = e.next
		}
		if b.full {
			break
		}
	}
	slices.SortFunc(b.entries, func(a, b *entry) int { return cmp.Compare(a.id, b.id) })
	return b.entries
}

// pass adds e to q.passed if it is before pos and waits for nothing. It is called whenever that may have become so,
// and when e has failed.
func (q *queue) pass(e *entry, f *failures) {
	ahead := q.pos < len(q.entries) && e.id >= q.entries[q.pos].id
	if ahead || e.done || e.prev != nil || q.open[e.xid] {
		return
	}
	if q.passed[e.topic] == nil {
		q.passed[e.topic] = &passed{}
	}
	q.passed[e.topic].add(e, f)
}

// rewind makes batch consider all entries again.
func (q *queue) rewind() {
	q.pos = 0
	q.progress = 0
	q.passed = map[string]*passed{}
}

// restoreOrder rewinds after a topic has recovered, so that its messages leave oldest first again, and not key by key.
// It waits until a hundredth of the entries are done, which keeps the cost for each constant.
func (q *queue) restoreOrder() {
	if 100*q.progress >= len(q.entries) {
		q.rewind()
	}
}

// remove marks entries as done, and releases those that wait for them.
func (q *queue) remove(batch []*entry, f *failures) {
	for _, e := range batch {
		e.done = true
	}
	for _, e := range batch {
		if e.prev != nil {
			e.prev.next = e.next
		}
		if e.next != nil {
			e.next.prev = e.prev
			q.pass(e.next, f)
		}
	}
	q.left -= len(batch)
	q.progress += len(batch)
}

// link chains the entries of each key.
func (q *queue) link() {
	last := map[string]*entry{}
	for i := range q.entries {
		e := &q.entries[i]
		if e.key == "" {
			continue
		}
		e.prev = last[e.key]
		if e.prev != nil {
			e.prev.next = e
		}
		last[e.key] = e
	}
}

// hasMore reports whether a larger snapshot should follow at once.
func (q *queue) hasMore() bool {
	return q.partial && (len(q.passed) == 0 || q.left < maxLookahead)
}

// refresh takes a new snapshot with at least page further messages, if that is worth its cost, and reports whether it did.
func (q *queue) refresh(ctx context.Context, o *Outbox, page int, now func() time.Time) (bool, error) {
	within := func(rows int, pace time.Duration) bool {
		return !q.hasMore() && now().Sub(q.taken) < (time.Duration(rows)*pace).Truncate(10*time.Millisecond)
	}
	if within(q.left+q.aside/10, busyPace) { // set-aside rows are cheaper: they stay in the database
		return false, nil
	}
	newest, err := o.newest(ctx)
	if err != nil {
		return false, err
	}
	// A late commit or a Retry below the highest id gives no sign. The snapshot at idlePace finds it.
	idle := newest == q.newest
	if idle && within(q.left+q.aside, idlePace) {
		if open, err := o.open(ctx, q.open); err != nil || maps.Equal(open, q.open) {
			return false, err
		}
	}
	next := queue{newest: newest}
	if newest != noRows {
		// Growing with the rows that are read again keeps the cost for each new message constant.
		limit := 4*q.left + q.aside
		if len(q.passed) > 0 {
			limit = min(limit, maxLookahead)
		}
		next.aside = q.aside
		if err := next.load(ctx, o, page+limit, idle); err != nil {
			return false, err
		}
	}
	next.taken = now()
	*q = next
	q.rewind()
	return true, nil
}

// load fills an empty queue. It counts set-aside rows only when their number decides the next snapshot's size or time.
func (q *queue) load(ctx context.Context, o *Outbox, limit int, idle bool) (err error) {
	if q.entries, err = o.oldest(ctx, limit); err != nil {
		return err
	}
	q.left, q.partial = len(q.entries), len(q.entries) == limit
	q.link()
	writers := map[string]bool{}
	for _, e := range q.entries {
		if e.xid != "" {
			writers[e.xid] = true
		}
	}
	q.open, err = o.open(ctx, writers)
	switch {
	case err != nil:
	case q.partial:
		q.aside, err = o.countAside(ctx, q.entries[limit-1].id)
	case idle:
		q.aside, err = o.countAside(ctx, math.MaxInt64)
	}
	return err
}
