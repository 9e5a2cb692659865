package history

import (
	"context"
	"math"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage/archive"
)

const (
	// Loose fragments are looked for from maxSkew milliseconds before a transaction's begin to maxLate after its end.
	maxSkew = 60_000
	maxLate = 600_000
	// joinTime bounds that, and maxJoined the bytes that are read for one transaction.
	joinTime  = 2 * time.Second
	maxJoined = 512 << 10
)

// addTimelines gives the transactions of the page their timelines. What cannot be read makes them incomplete, but does
// not fail the search.
func (s *search) addTimelines(ctx context.Context, h *History) {
	if len(s.page.Items) == 0 {
		return
	}
	entries, sizes := map[string][]entry{}, map[string]int{}
	for i := range s.page.Items {
		xid := s.page.Items[i].XID
		entries[xid] = appendEntries(nil, s.attached[xid])
	}
	complete := s.eachLoose(ctx, h, func(r *record) {
		if known, wanted := entries[r.xid]; wanted {
			xid := strings.Clone(r.xid) // or the maps would keep the whole block
			if sizes[xid] += len(r.name); sizes[xid] <= maxJoined {
				entries[xid] = appendEntries(known, r.name)
			}
		}
	})
	for i := range s.page.Items {
		if f := &s.page.Items[i]; len(entries[f.XID]) > 0 {
			f.Timeline = assemble(entries[f.XID], f.Uncertain)
			f.Timeline.Incomplete = f.Timeline.Incomplete || !complete || sizes[f.XID] > maxJoined
		}
	}
	s.order.boundEvents(&s.page)
}

// eachLoose calls f with the loose fragments that may belong to the page, and reports whether it has read them all.
func (s *search) eachLoose(ctx context.Context, h *History, f func(*record)) (complete bool) {
	items, from, deadline := s.page.Items, int64(math.MaxInt64), time.Now().Add(joinTime)
	until := int64(0)
	for i := range items {
		from = min(from, items[i].Began.UnixMilli()-maxSkew)
		until = max(until, items[i].Ended.UnixMilli()+maxLate)
	}
	r := archive.Range{Before: idAt(until + blockSpan + 1), Until: until, Limit: listLimit}
	if len(items) == 1 {
		r.Term = archive.TermOf(items[0].XID)
	}
	for complete = true; ; {
		list, err := h.list(ctx, r)
		for i := range list {
			b := &list[i]
			switch r.Before = b.ID; {
			case lastOf(b) < from:
				return complete
			case b.Class != loose || !b.Filter.MayHave(r.Term) || !overlaps(b, items):
			case time.Now().After(deadline):
				return false
			default:
				data, err := h.read(ctx, b)
				complete = err == nil && (data == nil || unpack(data, f)) && complete
			}
		}
		if err != nil || len(list) < r.Limit {
			return complete && err == nil
		}
	}
}

// overlaps reports whether a block is from the time of one of the transactions, which may be weeks apart.
func overlaps(b *archive.Block, items []operator.Finished) bool {
	for i := range items {
		if f := &items[i]; lastOf(b) >= f.Began.UnixMilli()-maxSkew && b.First <= f.Ended.UnixMilli()+maxLate {
			return true
		}
	}
	return false
}
