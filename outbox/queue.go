package outbox

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"
)

// This file holds the relay's view of the outbox table, and picks the messages that
// may be sent next. The relay is the loop that passes batches of messages to the
// application's Send function.
//
// A message must wait until its global transaction has ended, and until all earlier
// messages with its key are sent. A message is set aside if the relay has given up
// on it; its row then stays in the table, and holds up its key.
//
// Failing messages must not block the others. A message is suspect if it has failed
// itself, or if failures have made its topic suspect. Ordinary batches pass over
// suspect messages, which are collected by topic and tried separately. Those that
// have not failed themselves are called untried.

// entry is the metadata of a waiting message. The content is read only just before the message is sent.
type entry struct {
	// id is the row ID, and size is the length of the body in bytes.
	id, size        int64
	key, topic, xid string
	done            bool // sent, or set aside without a key
	aside           bool // set aside
	// prev and next link the entries that have the same key and are not done, in sending order.
	prev, next *entry
}

// queue is the relay's in-memory snapshot of the oldest waiting messages. The relay sends everything that it can from
// one snapshot before it takes the next, so that blocked messages are not read again for each batch.
//
// Every snapshot starts at the lowest row ID. A cursor that continued after the last ID would miss a message whose
// transaction commits late, and the next message with the same key would overtake it.
type queue struct {
	entries        []entry
	remaining      int             // the number of entries that are not done
	unfinishedXIDs map[string]bool // XIDs of the global transactions that have not ended
	partial        bool            // true if the table may have more messages than entries
	asideRows      int             // about how many set-aside rows without a key the snapshot query has to skip
	maxRowID       int64           // the table's highest row ID just before the snapshot
	takenAt        time.Time

	// scanPos is the index at which nextBatch continues its scan. Each entry before scanPos is done or held, or waits
	// for an earlier message with its key, or is in suspects.
	scanPos int
	// suspects holds, by topic, the suspect messages that the scan has passed over.
	suspects map[string]*suspectMessages
	// doneSinceRewind counts the entries that have been done since the last rewind.
	doneSinceRewind int
}

const (
	// maxBatchBytes limits the total size of the bodies in one call of Send. A larger message is sent alone.
	maxBatchBytes = 4 << 20
	// maxScanPerMessage limits the scan of nextBatch to this many entries for each message that the batch has room for.
	// The limit is needed because the next call may have to scan the same entries again.
	maxScanPerMessage = 100
	// busyPace and idlePace set the minimum interval between snapshots, per row that the next snapshot would read
	// again. This keeps the load on the database constant as blocked rows accumulate. busyPace applies if there is a
	// sign of new work, and idlePace otherwise. For example, with 10,000 blocked messages the interval is 0.2 s or 2 s.
	busyPace = 20 * time.Microsecond
	idlePace = 200 * time.Microsecond
)

// maxLookahead limits how many suspect messages the relay loads while it searches for a message that works. It bounds
// the relay's memory during an outage of the broker. It is a variable so that a test can lower it.
var maxLookahead = 500_000

// batchBuilder collects the messages for one call of Send, up to batchSize messages and maxBatchBytes.
type batchBuilder struct {
	entries   []*entry
	batchSize int
	bytes     int64
	full      bool
}

// add appends e to the batch if there is room, and reports whether it did.
func (b *batchBuilder) add(e *entry) bool {
	tooLarge := len(b.entries) > 0 && b.bytes+e.size > maxBatchBytes
	if b.full || tooLarge {
		b.full = true
		return false
	}
	b.entries = append(b.entries, e)
	b.bytes += e.size
	b.full = len(b.entries) == b.batchSize
	return true
}

// isHeld reports whether e waits for the end of its global transaction, or for an operator.
func (q *queue) isHeld(e *entry) bool { return e.aside || q.unfinishedXIDs[e.xid] }

// nextBatch returns up to batchSize messages that are ready to be sent and are not suspect, in ID order. A message is
// ready if it is not held, and every earlier message with its key is done or is in the same batch.
//
// Until it has found the first message, nextBatch advances scanPos past the entries that it cannot use, and records the
// suspect entries in q.suspects.
func (q *queue) nextBatch(batchSize int, f *failureTracker) []*entry {
	b := batchBuilder{batchSize: batchSize}
	lastOfKey := map[string]*entry{} // the last entry of each key in the batch
	// The end of the scan moves forward with q.scanPos.
	for i := q.scanPos; i < min(len(q.entries), q.scanPos+maxScanPerMessage*batchSize) && !b.full; i++ {
		e := &q.entries[i]
		nextInKey := e.prev == nil || e.prev == lastOfKey[e.key]
		ready := !e.done && !q.isHeld(e) && nextInKey
		switch {
		case ready && !f.isSuspect(e):
			b.add(e)
			lastOfKey[e.key] = e
		case len(b.entries) == 0:
			q.scanPos = i + 1
			q.addSuspect(e, f)
		}
	}
	return b.entries
}

// batchFrom builds a batch of up to batchSize messages from the oldest or the newest end of a topic's untried messages.
// With each of these messages it takes the ready messages that follow it under the same key.
func (q *queue) batchFrom(suspects *suspectMessages, end attemptSource, batchSize int, f *failureTracker) []*entry {
	b := batchBuilder{batchSize: batchSize}
	firsts := slices.All(suspects.untried)
	if end == fromNewest {
		firsts = slices.Backward(suspects.untried)
	}
	for _, first := range firsts {
		for e := first; e != nil; e = e.next {
			if !f.isUntried(e) || q.isHeld(e) {
				break
			}
			if e.topic != first.topic && f.isSuspect(e) { // the key continues in another failing topic
				break
			}
			if !b.add(e) {
				break
			}
		}
		if b.full {
			break
		}
	}
	slices.SortFunc(b.entries, func(a, b *entry) int { return cmp.Compare(a.id, b.id) })
	return b.entries
}

// addSuspect adds e to q.suspects if the scan has already passed e, and e is neither held nor waits
// for an earlier message. It is called whenever this may have become true, and after each failure of e.
func (q *queue) addSuspect(e *entry, f *failureTracker) {
	notScannedYet := q.scanPos < len(q.entries) && e.id >= q.entries[q.scanPos].id
	if notScannedYet || e.done || e.prev != nil || q.isHeld(e) {
		return
	}
	if q.suspects[e.topic] == nil {
		q.suspects[e.topic] = &suspectMessages{}
	}
	q.suspects[e.topic].add(e, f)
}

// rewind restarts the scan, so that nextBatch considers all entries again.
func (q *queue) rewind() {
	q.scanPos = 0
	q.doneSinceRewind = 0
	q.suspects = map[string]*suspectMessages{}
}

// restoreOrder rewinds the scan after a topic has recovered, so that the topic's messages are again sent oldest first
// rather than key by key. It does nothing until 1% of the entries have been done since the last rewind, which keeps the
// amortized cost per message constant.
func (q *queue) restoreOrder() {
	if 100*q.doneSinceRewind >= len(q.entries) {
		q.rewind()
	}
}

// remove marks the entries of batch as done, and unblocks the next entry with the same key.
func (q *queue) remove(batch []*entry, f *failureTracker) {
	for _, e := range batch {
		e.done = true
	}
	for _, e := range batch {
		if e.prev != nil {
			e.prev.next = e.next
		}
		if e.next != nil {
			e.next.prev = e.prev
			q.addSuspect(e.next, f)
		}
	}
	q.remaining -= len(batch)
	q.doneSinceRewind += len(batch)
}

// linkByKey connects the entries of each key through their prev and next fields.
func (q *queue) linkByKey() {
	lastOfKey := map[string]*entry{}
	for i := range q.entries {
		e := &q.entries[i]
		if e.key == "" {
			continue
		}
		e.prev = lastOfKey[e.key]
		if e.prev != nil {
			e.prev.next = e
		}
		lastOfKey[e.key] = e
	}
}

// hasMore reports whether the relay should take a larger snapshot without waiting. That is the case if the table has
// more messages, unless suspect messages have filled the snapshot up to maxLookahead.
func (q *queue) hasMore() bool {
	return q.partial && (len(q.suspects) == 0 || q.remaining < maxLookahead)
}

// refresh replaces the queue with a new snapshot, and reports whether it did. The new snapshot has room for at least
// minRows more messages. refresh does nothing if the last snapshot is too recent for its size (see busyPace).
func (q *queue) refresh(ctx context.Context, o *Outbox, minRows int, now func() time.Time) (bool, error) {
	tooSoon := func(rows int, pace time.Duration) bool {
		minInterval := (time.Duration(rows) * pace).Truncate(10 * time.Millisecond)
		return !q.hasMore() && now().Sub(q.takenAt) < minInterval
	}
	if tooSoon(q.remaining+q.asideRows/10, busyPace) { // set-aside rows count a tenth, because the query skips them and does not transfer them
		return false, nil
	}
	maxRowID, err := o.maxRowID(ctx)
	if err != nil {
		return false, err
	}
	// An unchanged highest ID does not prove that there is no new work. A late commit or a call of Retry can add a
	// waiting message with a lower ID. The slower snapshots at idlePace find such messages.
	idle := maxRowID == q.maxRowID
	if idle && tooSoon(q.remaining+q.asideRows, idlePace) {
		// Take an early snapshot only if a global transaction has ended, which may have unblocked messages.
		stillUnfinished, err := o.unfinishedXIDs(ctx, q.unfinishedXIDs)
		if err != nil {
			return false, err
		}
		if maps.Equal(stillUnfinished, q.unfinishedXIDs) {
			return false, nil
		}
	}

	next := queue{maxRowID: maxRowID}
	if maxRowID != noRows {
		// Grow the snapshot in proportion to the rows that must be read again. This keeps the amortized cost per new
		// message constant.
		limit := 4*q.remaining + q.asideRows
		if len(q.suspects) > 0 {
			limit = min(limit, maxLookahead)
		}
		next.asideRows = q.asideRows
		if err := next.load(ctx, o, minRows+limit, idle); err != nil {
			return false, err
		}
	}
	next.takenAt = now()
	*q = next
	q.rewind()
	return true, nil
}

// load fills an empty queue with up to limit messages. It counts the set-aside rows
// only if their number affects the next snapshot: its size, if this snapshot is
// partial, or its time, if the table is idle (its highest ID has not changed).
func (q *queue) load(ctx context.Context, o *Outbox, limit int, idle bool) (err error) {
	q.entries, err = o.oldestEntries(ctx, limit)
	if err != nil {
		return err
	}
	q.remaining = len(q.entries)
	q.partial = len(q.entries) == limit
	q.linkByKey()

	xids := map[string]bool{}
	for _, e := range q.entries {
		if e.xid != "" {
			xids[e.xid] = true
		}
	}
	q.unfinishedXIDs, err = o.unfinishedXIDs(ctx, xids)
	if err != nil {
		return err
	}

	switch {
	case q.partial:
		q.asideRows, err = o.countAside(ctx, q.entries[limit-1].id)
	case idle:
		q.asideRows, err = o.countAside(ctx, math.MaxInt64)
	}
	return err
}
