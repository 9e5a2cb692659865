package history

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

// maxGaps is the maximum length of a list of gaps. A gap is a period for which records may be missing from the history.
const maxGaps = 32

func gap(from, to int64, cause operator.GapCause) operator.Gap {
	return operator.Gap{From: utc(from), To: utc(to), Cause: cause}
}

func overlap(a, b operator.Gap) bool { return !a.From.After(b.To) && !b.From.After(a.To) }

// addGap adds g to gaps. If a nearby gap has the same cause, it widens that gap instead. If the list would exceed
// maxGaps, it merges the two oldest gaps.
func addGap(gaps []operator.Gap, g operator.Gap) []operator.Gap {
	near := operator.Gap{From: g.From.Add(-heartbeat * time.Millisecond), To: g.To.Add(heartbeat * time.Millisecond)}
	i := slices.IndexFunc(gaps, func(old operator.Gap) bool { return old.Cause == g.Cause && overlap(old, near) })
	if i < 0 {
		gaps = append(gaps, g)
		if len(gaps) <= maxGaps {
			return gaps
		}
		// The list is too long. Remove the oldest gap, and widen the next gap to include it.
		g = gaps[0]
		gaps = gaps[1:]
		i = 0
	}
	gaps[i].From = earlier(gaps[i].From, g.From)
	if g.To.After(gaps[i].To) {
		gaps[i].To = g.To
	}
	return gaps
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// coverage reports since when the history is complete, and which gaps it has. It first tries to write the queue, so
// that a search finds the transactions that have just ended.
func (w *writer) coverage(ctx context.Context) (operator.Coverage, error) {
	h := w.h
	others, err := w.loadCheckpoints(ctx)
	if err != nil {
		return operator.Coverage{}, err
	}
	behind := h.Stats().Err != nil || w.drain(ctx) != nil
	all := checkpoint{Since: h.cfg.oldest()}
	all.absorb(w.own, true)
	for i := range others {
		all.absorb(&others[i], h.cfg.isAlive(others[i].Node))
	}
	if behind {
		all.Gaps = addGap(all.Gaps, gap(w.own.Reached.Time, time.Now().UnixMilli(), operator.GapUnwritten))
	}
	for _, g := range all.Gaps {
		for class, since := range all.Since {
			if g.From.UnixMilli() < since {
				// The gap starts before the covered period, so move the start of that period past it.
				all.Since[class] = max(since, g.To.UnixMilli())
			}
		}
	}
	c := operator.Coverage{CommittedSince: utc(all.Since[committed]), FailedSince: utc(all.Since[failed])}
	c.Gaps = slices.DeleteFunc(all.Gaps, func(g operator.Gap) bool { return g.From.Before(c.FailedSince) })
	return c, nil
}

// union returns the combined coverage of two nodes' copies of the history. A gap in one copy remains only if the other
// copy does not cover that period.
func union(a, b operator.Coverage) operator.Coverage {
	both := operator.Coverage{
		CommittedSince: earlier(a.CommittedSince, b.CommittedSince), FailedSince: earlier(a.FailedSince, b.FailedSince),
	}
	addUncovered := func(gaps []operator.Gap, other operator.Coverage) {
		for _, g := range gaps {
			overlapsGap := func(o operator.Gap) bool { return overlap(o, g) }
			if g.From.Before(other.CommittedSince) || slices.ContainsFunc(other.Gaps, overlapsGap) {
				both.Gaps = addGap(both.Gaps, g)
			}
		}
	}
	addUncovered(a.Gaps, b)
	addUncovered(b.Gaps, a)
	return both
}
