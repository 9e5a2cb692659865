package outbox

import (
	"context"
	"maps"
	"math"
	"time"
)

// entry is a waiting message without its content.
type entry struct {
	id, size        int64
	key, topic, xid string
	done            bool // sent or set aside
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

	// The entries before pos are done, blocked or suspect.
	pos int
	// blocked has, for a key, the id of the message that later ones wait for.
	blocked map[string]int64
	// suspects are sent one at a time: messages that have failed, and the first untried one of each failing topic.
	suspects []*entry
	probed   map[string]bool // topics with an untried message in suspects
}

const (
	// maxBytes bounds the bodies of one call of Send, if it has several messages.
	maxBytes = 4 << 20
	// The next snapshot waits this long for each row that it would read again, so that the load on the database does
	// not grow with their number: busyPace if there is a sign of new work, otherwise idlePace.
	busyPace = 20 * time.Microsecond
	idlePace = 200 * time.Microsecond
)

// maxLookahead is how many messages the relay passes in search of a topic that works. It bounds the memory that the
// relay needs during an outage of the broker. A test lowers it.
var maxLookahead = 500_000

// batch returns up to width messages that may be sent together, in their order.
func (q *queue) batch(width int, failed *failures) (batch []*entry) {
	var bytes int64
	for i := q.pos; i < len(q.entries) && len(batch) < width; i++ {
		e := &q.entries[i]
		first, blocked := q.blocked[e.key]
		switch {
		case e.done || blocked && e.key != "" && first < e.id:
		case q.open[e.xid]:
			q.blocked[e.key] = e.id
		case failed.suspects(e):
			q.blocked[e.key] = e.id
			if untried := failed.messages[e.id] == nil; len(batch) == 0 && !(untried && q.probed[e.topic]) {
				q.suspects = append(q.suspects, e)
				q.probed[e.topic] = q.probed[e.topic] || untried
			}
		case len(batch) > 0 && bytes+e.size > maxBytes:
			return batch
		default:
			batch, bytes = append(batch, e), bytes+e.size
		}
		if len(batch) == 0 {
			q.pos = i + 1
		}
	}
	return batch
}

// rewind makes batch consider all entries again. It is needed when one may have stopped being a suspect.
func (q *queue) rewind() {
	q.pos, q.suspects, q.blocked, q.probed = 0, nil, map[string]int64{}, map[string]bool{}
}

// remove marks entries as done.
func (q *queue) remove(batch []*entry) {
	for _, e := range batch {
		e.done = true
	}
	q.left -= len(batch)
}

// hasMore reports whether a larger snapshot should follow at once.
func (q *queue) hasMore() bool {
	return q.partial && (len(q.suspects) == 0 || q.left < maxLookahead)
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
		if len(q.suspects) > 0 {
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
