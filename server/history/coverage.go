package history

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

// This file computes the "coverage" that accompanies search results: since when the
// history of finished transactions is complete, and which gaps it has. It is
// computed from the checkpoints, in which each node records its own gaps and how far
// it has written. The start is separate for the two classes of records, committed
// and failed, because they are retained for different times.

// maxGaps is the maximum length of a list of gaps. A gap is a period for which records may be missing from the history.
const maxGaps = 32

func newGap(from, to int64, cause operator.GapCause) operator.Gap {
	return operator.Gap{From: utc(from), To: utc(to), Cause: cause}
}

func gapsOverlap(a, b operator.Gap) bool { return !a.From.After(b.To) && !b.From.After(a.To) }

// addGap adds g to gaps. If a gap within heartbeatMillis of g has the same cause, it
// widens that gap instead. If the list would exceed maxGaps, it merges the two
// oldest gaps.
func addGap(gaps []operator.Gap, g operator.Gap) []operator.Gap {
	near := operator.Gap{From: g.From.Add(-heartbeatMillis * time.Millisecond), To: g.To.Add(heartbeatMillis * time.Millisecond)}
	i := slices.IndexFunc(gaps, func(old operator.Gap) bool { return old.Cause == g.Cause && gapsOverlap(old, near) })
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
	hasUnwritten := h.Stats().Err != nil || w.writeQueue(ctx) != nil
	merged := checkpoint{Since: h.cfg.retentionCutoffs()}
	merged.absorb(w.checkpoint, true /* alive */)
	for i := range others {
		merged.absorb(&others[i], h.cfg.isAlive(others[i].Node))
	}
	if hasUnwritten {
		merged.Gaps = addGap(merged.Gaps, newGap(w.checkpoint.Reached.Time, time.Now().UnixMilli(), operator.GapUnwritten))
	}
	for _, g := range merged.Gaps {
		for class, since := range merged.Since {
			if g.From.UnixMilli() < since {
				// The gap starts before the covered period, so move the start of that period past it.
				merged.Since[class] = max(since, g.To.UnixMilli())
			}
		}
	}
	c := operator.Coverage{CommittedSince: utc(merged.Since[classCommitted]), FailedSince: utc(merged.Since[classFailed])}
	// Failures are retained longest, so a gap that starts before FailedSince is
	// outside the covered period.
	c.Gaps = slices.DeleteFunc(merged.Gaps, func(g operator.Gap) bool { return g.From.Before(c.FailedSince) })
	return c, nil
}

// unionCoverage returns the combined coverage of two nodes' copies of the history. A gap in one copy remains only if the other
// copy does not cover that period.
func unionCoverage(a, b operator.Coverage) operator.Coverage {
	both := operator.Coverage{
		CommittedSince: earlier(a.CommittedSince, b.CommittedSince), FailedSince: earlier(a.FailedSince, b.FailedSince),
	}
	addUncovered := func(gaps []operator.Gap, other operator.Coverage) {
		for _, g := range gaps {
			overlapsGap := func(o operator.Gap) bool { return gapsOverlap(o, g) }
			if g.From.Before(other.CommittedSince) || slices.ContainsFunc(other.Gaps, overlapsGap) {
				both.Gaps = addGap(both.Gaps, g)
			}
		}
	}
	addUncovered(a.Gaps, b)
	addUncovered(b.Gaps, a)
	return both
}
