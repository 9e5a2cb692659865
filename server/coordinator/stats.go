package coordinator

import (
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// Stats holds a Coordinator's counters since its start, and gauges of its current work.
type Stats struct {
	// Parked counts the transactions whose phase two has failed permanently, so that
	// they wait for an operator.
	Begun, Committed, RolledBack, TimedOut, Parked uint64
	Branches, LockConflicts, Refused               uint64
	// Batches counts the applied Batches, the atomic writes to the store. Moved
	// counts the decisions that were repeated because another node had changed the
	// transaction first.
	Batches, Moved uint64
	// Orders counts the phase-two requests sent to resource managers, and Unanswered the requests without a valid
	// response. Withheld counts the requests that were not sent because this node had stalled for longer than the
	// timeout of a round.
	Orders, Unanswered, Withheld uint64
	// BeginTimes is a histogram of the latency of begin requests, and BeginTime is the sum of these latencies. A begin
	// waits for the store. With the embedded log, it does so only while the log is slow.
	BeginTimes Times
	BeginTime  time.Duration
	// Found counts the transactions that were already waiting for an operator at the start. They are not included in
	// Parked.
	Found uint64
	// NewlyParked equals Parked, except that Plus sums it over all of this node's terms as leader.
	NewlyParked uint64
	// Ticking is the number of transactions whose timeout or retry is being
	// processed, and OrdersWaiting the number of queued phase-two requests.
	// ForOperator is the number of transactions that currently wait for an operator.
	Ticking, OrdersWaiting, ForOperator int
	// Failing counts the transactions whose phase two fails and that this node has tried last. FailingFor is the age of
	// the oldest such failure.
	Failing    int
	FailingFor time.Duration
}

// Over returns n with all gauges set to zero, for a Coordinator that has stopped.
func (n Stats) Over() Stats {
	n.Ticking = 0
	n.OrdersWaiting = 0
	n.ForOperator = 0
	n.Failing = 0
	n.FailingFor = 0
	return n
}

// Plus returns n with the counters of an earlier Coordinator of the same server added, for example from an earlier term
// as leader. The gauges keep their values from n.
func (n Stats) Plus(earlier Stats) Stats {
	n.Begun += earlier.Begun
	n.Committed += earlier.Committed
	n.RolledBack += earlier.RolledBack
	n.TimedOut += earlier.TimedOut
	n.Branches += earlier.Branches
	n.NewlyParked += earlier.NewlyParked
	n.LockConflicts += earlier.LockConflicts
	n.Refused += earlier.Refused
	n.Batches += earlier.Batches
	n.Moved += earlier.Moved
	n.Orders += earlier.Orders
	n.Unanswered += earlier.Unanswered
	n.Withheld += earlier.Withheld
	n.BeginTimes = n.BeginTimes.Plus(earlier.BeginTimes)
	n.BeginTime += earlier.BeginTime
	// Do not sum Found and Parked. The later Coordinator has found the transactions that the earlier Coordinator had
	// parked.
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

// decided counts a decision with the status s. late is true if the transaction has timed out.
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

// hasFailed reports whether s means that phase two has failed permanently.
func hasFailed(s protocol.GlobalStatus) bool {
	return s == protocol.StatusCommitFailed || s == protocol.StatusRollbackFailed || s == protocol.StatusTimeoutRollbackFailed
}

// Stats returns the current statistics.
func (c *Coordinator) Stats() Stats {
	n := &c.stats
	c.due.mu.Lock()
	ticking := len(c.due.ticking)
	c.due.mu.Unlock()
	failing, failingFor := c.failing.summary(c.nowMillis())
	beginTimes, beginTime := n.begins.snapshot()
	return Stats{
		BeginTimes: beginTimes, BeginTime: beginTime,
		Begun: n.begun.Load(), Committed: n.committed.Load(), RolledBack: n.rolledBack.Load(),
		TimedOut: n.timedOut.Load(), Parked: n.parked.Load(), NewlyParked: n.parked.Load(), Found: n.found.Load(),
		Branches: n.branches.Load(), LockConflicts: n.conflicts.Load(), Refused: n.refused.Load(),
		Batches: n.batches.Load(), Moved: n.moved.Load(),
		Orders: n.orders.Load(), Unanswered: n.unanswered.Load(), Withheld: n.withheld.Load(),
		Ticking: ticking, OrdersWaiting: c.queues.waiting(), ForOperator: c.parked.count(),
		Failing: failing, FailingFor: failingFor,
	}
}
