package coordinator

import (
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// Stats counts what a Coordinator has done since it started.
type Stats struct {
	Begun, Committed, RolledBack, TimedOut, Parked uint64
	Branches, LockConflicts, Refused               uint64
	// Batches were applied; Moved are decisions taken again because another
	// node was faster.
	Batches, Moved uint64
	// Orders counts the phase-two requests sent to resource managers; Unanswered are those without a proper answer.
	// Withheld were not sent: this node had stalled for longer than their answers are awaited.
	Orders, Unanswered, Withheld uint64
	// BeginTimes are how long requests to begin a transaction took, and BeginTime is their sum. They
	// wait for the store, but for the embedded log only while that is slow.
	BeginTimes Times
	BeginTime  time.Duration
	// Found are the transactions that waited for an operator at the start, which Parked
	// does not count.
	Found uint64
	// NewlyParked is Parked summed over all leaderships of this node.
	NewlyParked uint64
	// Ticking and OrdersWaiting are how much is under way now, ForOperator the transactions
	// that wait for an operator now.
	Ticking, OrdersWaiting, ForOperator int
	// Failing counts the transactions whose phase two fails and that this node has tried last. FailingFor is the age of
	// the oldest such failure.
	Failing    int
	FailingFor time.Duration
}

// Over is the Stats of a Coordinator that has ended: nothing is under way.
func (n Stats) Over() Stats {
	n.Ticking, n.OrdersWaiting, n.ForOperator = 0, 0, 0
	n.Failing = 0
	n.FailingFor = 0
	return n
}

// Plus adds what an earlier Coordinator of the same server has done. What is under
// way now is the later one's.
func (n Stats) Plus(earlier Stats) Stats {
	for _, sum := range [][2]*uint64{
		{&n.Begun, &earlier.Begun}, {&n.Committed, &earlier.Committed}, {&n.RolledBack, &earlier.RolledBack},
		{&n.TimedOut, &earlier.TimedOut}, {&n.Branches, &earlier.Branches}, {&n.NewlyParked, &earlier.NewlyParked},
		{&n.LockConflicts, &earlier.LockConflicts}, {&n.Refused, &earlier.Refused}, {&n.Batches, &earlier.Batches},
		{&n.Moved, &earlier.Moved}, {&n.Orders, &earlier.Orders}, {&n.Unanswered, &earlier.Unanswered}, {&n.Withheld, &earlier.Withheld},
	} {
		*sum[0] += *sum[1]
	}
	n.BeginTimes, n.BeginTime = n.BeginTimes.Plus(earlier.BeginTimes), n.BeginTime+earlier.BeginTime
	// What waited at the later one's start includes what the earlier one has parked.
	n.Found = max(n.Found, earlier.Found+earlier.Parked)
	return n
}

type counters struct {
	begun, committed, rolledBack, timedOut, parked atomic.Uint64
	branches, conflicts, refused                   atomic.Uint64
	batches, moved, orders, unanswered, withheld   atomic.Uint64
	found                                          atomic.Uint64
	begins                                         histogram
}

// decided counts the decision of an undecided transaction.
func (n *counters) decided(s protocol.GlobalStatus, late bool) {
	if late {
		n.timedOut.Add(1)
		return
	}
	switch s {
	case protocol.StatusAsyncCommitting, protocol.StatusCommitting, protocol.StatusCommitted:
		n.committed.Add(1)
	case protocol.StatusRollbacking, protocol.StatusRollbacked:
		n.rolledBack.Add(1)
	}
}

func (n *counters) ended(s protocol.GlobalStatus) {
	if hasFailed(s) {
		n.parked.Add(1)
	}
}

// hasFailed reports whether a transaction stopped because it cannot go on.
func hasFailed(s protocol.GlobalStatus) bool {
	return s == protocol.StatusCommitFailed || s == protocol.StatusRollbackFailed || s == protocol.StatusTimeoutRollbackFailed
}

// Stats returns the counts as of now.
func (c *Coordinator) Stats() Stats {
	n := &c.stats
	c.due.mu.Lock()
	ticking := len(c.due.ticking)
	c.due.mu.Unlock()
	failing, failingFor := c.failing.summary(c.nowMillis())
	times, time := n.begins.now()
	return Stats{
		BeginTimes: times, BeginTime: time,
		Begun: n.begun.Load(), Committed: n.committed.Load(), RolledBack: n.rolledBack.Load(),
		TimedOut: n.timedOut.Load(), Parked: n.parked.Load(), NewlyParked: n.parked.Load(), Found: n.found.Load(),
		Branches: n.branches.Load(), LockConflicts: n.conflicts.Load(), Refused: n.refused.Load(),
		Batches: n.batches.Load(), Moved: n.moved.Load(),
		Orders: n.orders.Load(), Unanswered: n.unanswered.Load(), Withheld: n.withheld.Load(),
		Ticking: ticking, OrdersWaiting: c.queues.waiting(), ForOperator: c.parked.count(),
		Failing: failing, FailingFor: failingFor,
	}
}
