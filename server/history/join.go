package history

import (
	"context"
	"iter"
	"math"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage/archive"
)

// This file adds timelines to the results of a search. A timeline lists the events
// of one transaction, and is stored in pieces called fragments. An "attached"
// fragment lies directly before the transaction's record, so the search has already
// read it. A "loose" fragment lies in a separate block of the archive, because it
// was written at another time, for example when an operator retried the transaction.
// Loose fragments are found by time, and joined to their transactions by XID.
//
// A fragment is encoded as a record whose name field holds the events ("entries").

const (
	// The loose fragments of a transaction are searched for from maxSkewMillis milliseconds before it began until maxLateMillis
	// milliseconds after it ended.
	maxSkewMillis = 60_000
	maxLateMillis = 600_000
	// joinTimeout limits the duration of that search. maxJoinedBytes limits the bytes of fragments that are used for one
	// transaction.
	joinTimeout    = 2 * time.Second
	maxJoinedBytes = 512 << 10
)

// addTimelines builds the timeline of each transaction on the page, from its attached and loose fragments. If fragments
// cannot be read, the timelines are marked as incomplete, but the search does not fail.
func (s *search) addTimelines(ctx context.Context, h *History) {
	if len(s.page.Items) == 0 {
		return
	}
	entries, complete := h.joinFragments(ctx, s.page.Items, s.attached)
	for i := range s.page.Items {
		if f := &s.page.Items[i]; len(entries[f.XID]) > 0 {
			f.Timeline = buildTimeline(entries[f.XID], f.Uncertain)
			f.Timeline.Incomplete = f.Timeline.Incomplete || !complete(f.XID)
			setKey(f.Timeline, f.Key)
		}
	}
	s.order.limitEvents(&s.page)
}

// joinFragments collects the timeline entries of items, keyed by XID. It decodes the fragments in attached, and adds the loose
// fragments from the archive. complete reports whether all loose fragments of a transaction were read.
func (h *History) joinFragments(ctx context.Context, items []operator.Finished, attached map[string]string) (_ map[string][]entry, complete func(xid string) bool) {
	entries := map[string][]entry{}
	sizes := map[string]int{}
	for i := range items {
		xid := items[i].XID
		entries[xid] = appendEntries(nil, attached[xid])
	}
	readAll := h.eachLooseFragment(ctx, items, func(r *record) {
		if known, wanted := entries[r.xid]; wanted {
			xid := strings.Clone(r.xid) // Without a copy, the map keys would keep the whole block in memory.
			sizes[xid] += len(r.name)
			if sizes[xid] <= maxJoinedBytes {
				entries[xid] = appendEntries(known, r.name)
			}
		}
	})
	return entries, func(xid string) bool { return readAll && sizes[xid] <= maxJoinedBytes }
}

// eachLooseFragment calls f with each loose fragment that may belong to one of the items. It returns false if it had to skip
// some, because of an error or the time limit.
func (h *History) eachLooseFragment(ctx context.Context, items []operator.Finished, f func(*record)) (complete bool) {
	deadline := time.Now().Add(joinTimeout)
	from := int64(math.MaxInt64)
	until := int64(0)
	for i := range items {
		from = min(from, items[i].Began.UnixMilli()-maxSkewMillis)
		until = max(until, items[i].Ended.UnixMilli()+maxLateMillis)
	}
	// A scan can test the blocks' Bloom filters for only one term, so it uses them
	// only for a single transaction.
	var term archive.Term
	if len(items) == 1 {
		term = archive.TermOf(items[0].XID)
	}
	complete = true
	for b, err := range h.looseBlocks(until, term).downTo(ctx, from) {
		if err != nil {
			return false
		}
		if !overlapsAnyItem(b, items) {
			continue
		}
		if time.Now().After(deadline) {
			return false
		}
		data, err := h.readBlock(ctx, b)
		if err != nil {
			complete = false
			continue
		}
		// data is nil if the block has been deleted since it was listed.
		if data != nil && !unpack(data, f) {
			complete = false
		}
	}
	return complete
}

// looseScan iterates over the blocks of loose fragments, newest first. It can be resumed.
type looseScan struct {
	h    *History
	next archive.Range
	// listed holds the blocks, of any class, that have been listed but not visited yet.
	listed    []archive.Block
	exhausted bool
}

// looseBlocks starts a scan of the blocks that may contain loose fragments from the time until or earlier. If term is
// not 0, the scan skips blocks whose Bloom filter lacks it.
func (h *History) looseBlocks(until int64, term archive.Term) *looseScan {
	// A block's id starts with the time of its latest fragment. So a block with a
	// fragment from the time until can have an id up to blockSpan later.
	return &looseScan{h: h, next: archive.Range{Before: firstIDAt(until + blockSpan + 1), Until: until, Limit: listLimit, Term: term}}
}

// downTo continues the scan. It yields the blocks whose latest fragment is not older than from, and ends after an
// error.
func (s *looseScan) downTo(ctx context.Context, from int64) iter.Seq2[*archive.Block, error] {
	return func(yield func(*archive.Block, error) bool) {
		for {
			if err := s.fill(ctx); err != nil {
				yield(nil, err)
				return
			}
			if len(s.listed) == 0 || latestTime(&s.listed[0]) < from {
				return
			}
			b := &s.listed[0]
			s.listed = s.listed[1:]
			s.next.Before = b.ID
			if b.Class != classLoose || !b.Filter.MayHave(s.next.Term) {
				continue
			}
			if !yield(b, nil) {
				return
			}
		}
	}
}

// fill lists the next blocks from the archive, if all listed blocks have been visited.
func (s *looseScan) fill(ctx context.Context) (err error) {
	if len(s.listed) == 0 && !s.exhausted {
		s.listed, err = s.h.listBlocks(ctx, s.next)
		s.exhausted = len(s.listed) < s.next.Limit
	}
	return err
}

// overlapsAnyItem reports whether block b overlaps the lifetime of one of the items. The items of a page may be weeks apart,
// so most blocks between them need not be read.
func overlapsAnyItem(b *archive.Block, items []operator.Finished) bool {
	for i := range items {
		from := items[i].Began.UnixMilli() - maxSkewMillis
		until := items[i].Ended.UnixMilli() + maxLateMillis
		if latestTime(b) >= from && b.First <= until {
			return true
		}
	}
	return false
}
