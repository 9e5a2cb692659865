package api

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/operator"
)

const (
	// recentPeriod is the period covered by the activity charts and the summary of rollbacks.
	recentPeriod = time.Hour
	// Intervals start at multiples of activityInterval, so that the counts of different nodes can be added.
	activityInterval = 10 * time.Second
)

// activityLog holds this node's transaction counts for the last hour, in intervals of activityInterval. The console
// draws its charts from them.
type activityLog struct {
	mu sync.Mutex
	// lastSample holds the values of the coordinator's counters at the previous sample.
	lastSample coordinator.Stats
	intervals  []operator.Interval
}

// RecordActivity samples the coordinator's counters for the console's charts until ctx ends.
func (s *Server) RecordActivity(ctx context.Context) {
	for {
		var backlog *operator.Backlog
		if s.cfg.Store.ReadsAtOnce() {
			// Sample the backlog only from an in-memory store. A database would have to scan its tables even when
			// nobody is viewing the charts.
			backlog = s.backlog()
		}
		s.sampleActivity(backlog)
		nextInterval := time.Now().Truncate(activityInterval).Add(activityInterval)
		select {
		case <-time.After(time.Until(nextInterval)):
		case <-ctx.Done():
			return
		}
	}
}

// backlog returns the number of open transactions and of locked rows.
func (s *Server) backlog() *operator.Backlog {
	counts := s.storeCounts()
	return &operator.Backlog{Open: counts.Globals, Locks: counts.Locks}
}

// sampleActivity brings the log up to date, and returns a copy of its intervals. backlog may be nil.
func (s *Server) sampleActivity(backlog *operator.Backlog) []operator.Interval {
	l := &s.recentActivity
	l.mu.Lock()
	defer l.mu.Unlock()

	start := time.Now().Truncate(activityInterval).UTC()
	counts := s.cfg.Coordinator.Stats()
	growth := growthSince(&l.lastSample, &counts)
	growth.Start = start
	if len(l.intervals) > 0 { // The growth belongs to the interval of the previous sample, which may have just ended.
		growth.Start = l.intervals[len(l.intervals)-1].Start
	}
	l.intervals = addInterval(l.intervals, growth)
	l.intervals = addInterval(l.intervals, operator.Interval{Start: start, Backlog: backlog})

	l.intervals = slices.DeleteFunc(l.intervals, func(i operator.Interval) bool {
		return start.Sub(i.Start) > recentPeriod || i.Start.After(start) // the clock may have been set back
	})
	return slices.Clone(l.intervals)
}

// growthSince returns the increase of each counter from previous to current, and advances previous to current.
func growthSince(previous, current *coordinator.Stats) operator.Interval {
	advance := func(before *uint64, after uint64) uint64 {
		growth := after - min(*before, after)
		*before += growth
		return growth
	}
	interval := operator.Interval{
		Begun: advance(&previous.Begun, current.Begun), Committed: advance(&previous.Committed, current.Committed),
		RolledBack: advance(&previous.RolledBack, current.RolledBack), TimedOut: advance(&previous.TimedOut, current.TimedOut),
		Conflicts: advance(&previous.LockConflicts, current.LockConflicts),
	}
	var times coordinator.Times
	for bucket, n := range current.BeginTimes {
		times[bucket] = advance(&previous.BeginTimes[bucket], n)
		if times[bucket] > 0 {
			interval.BeginTimes = times[:bucket+1] // omit the empty buckets at the end
		}
	}
	return interval
}

// addInterval adds the counts in more to the interval with the same start time. If list has no such interval, it
// inserts more. list must be sorted by start time.
func addInterval(list []operator.Interval, more operator.Interval) []operator.Interval {
	at, found := slices.BinarySearchFunc(list, more.Start, func(i operator.Interval, start time.Time) int { return i.Start.Compare(start) })
	if !found {
		return slices.Insert(list, at, more)
	}
	sum := &list[at]
	sum.Begun += more.Begun
	sum.Committed += more.Committed
	sum.RolledBack += more.RolledBack
	sum.TimedOut += more.TimedOut
	sum.Conflicts += more.Conflicts
	// All nodes see the same transactions, so their backlogs are not added.
	sum.Backlog = cmp.Or(more.Backlog, sum.Backlog)
	// Allocate a new histogram, because copies of the list share the old slice.
	times := make([]uint64, max(len(sum.BeginTimes), len(more.BeginTimes)))
	copy(times, sum.BeginTimes)
	for bucket, n := range more.BeginTimes {
		times[bucket] += n
	}
	sum.BeginTimes = times
	return list
}

// activity returns the counts for the last hour, summed over all nodes.
func (s *Server) activity(ctx context.Context, q *request) (any, error) {
	total := operator.Activity{Seconds: int(activityInterval / time.Second)}
	fetch := func(ctx context.Context, c *operator.Client) (operator.Activity, error) { return c.Activity(ctx) }
	for _, p := range queryPeers(ctx, s, q, fetch) {
		if p.err != nil {
			total.Missing = append(total.Missing, p.node)
			continue
		}
		for _, i := range p.value.Intervals {
			total.Intervals = addInterval(total.Intervals, i)
		}
	}

	// The node that merges the results counts the backlog itself, so a request from
	// that node needs no new count.
	var backlog *operator.Backlog
	if !q.fromPeer {
		backlog = s.backlog()
	}
	for _, i := range s.sampleActivity(backlog) {
		// Add this node last, so that its backlog takes precedence, as it does in the overview.
		total.Intervals = addInterval(total.Intervals, i)
	}
	total.Now = time.Now().UTC()
	return total, nil
}
