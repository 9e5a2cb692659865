package election

import "time"

const (
	// Interval is the time between two heartbeats of the active node, and between two reads of a standby.
	Interval = 250 * time.Millisecond
	// Lease is how long after sending a successful heartbeat the active node may answer from its memory.
	Lease = 1500 * time.Millisecond
	// Timeout is how long a standby must see the record unchanged before it takes over. It exceeds Lease, so that the
	// rates of two clocks may differ by a third.
	Timeout = 2 * time.Second
)

// Standing is what a node knows of the election.
type Standing struct {
	// Term is the node's own term. It is zero for a standby.
	Term Term
	// LeaseEnd is the time until which no other node can have taken over.
	LeaseEnd time.Duration
	// Leader is the worker id of the node that is believed to be active, or NoLeader.
	Leader int
}

// NoLeader is the Standing.Leader of a node that knows of no active node.
const NoLeader = -1

// Active reports whether the node has a term. It keeps the term while its lease has lapsed, as during an outage of the
// store.
func (s Standing) Active() bool { return s.Term != Term{} }

// Holds reports whether the node is certain to be the only active node. Check it after reading from the store or from
// memory, and before the result leaves the node.
func (s Standing) Holds(now time.Duration) bool { return s.Active() && now < s.LeaseEnd }

// Node is one coordinator's part in the election. It is not safe for concurrent use.
//
// Its caller repeats three steps: call Next, send the Request to the store, and call Answered or Failed. All times are
// readings of the process's monotonic clock, which must keep running while the process is frozen.
type Node struct {
	worker   int
	newToken func() uint64

	term     Term
	leaseEnd time.Duration
	// lastBeat is the number of the latest heartbeat that was sent. No number is sent twice.
	lastBeat uint64

	// seen is the store's latest response, and seenSince the time of the first response with that content. They are
	// valid only if hasSeen is set.
	seen      View
	seenSince time.Duration
	hasSeen   bool

	// resigned is the term that this node has given up last. It leaves the next term to the other nodes for a while.
	resigned Term

	request Request
	sentAt  time.Duration
}

// New returns a standby. newToken must return random numbers.
func New(worker int, newToken func() uint64) *Node {
	return &Node{worker: worker, newToken: newToken}
}

// Standing returns the node's current knowledge.
func (n *Node) Standing() Standing {
	s := Standing{Term: n.term, LeaseEnd: n.leaseEnd, Leader: NoLeader}
	stored := n.seen.Record
	switch {
	case s.Active():
		s.Leader = n.worker
	case stored.Epoch != 0 && !stored.Released && stored.Worker != n.worker:
		s.Leader = stored.Worker
	}
	return s
}

// Next returns the request to send now.
func (n *Node) Next(now time.Duration) Request {
	n.request = n.plan(now)
	n.sentAt = now
	return n.request
}

func (n *Node) plan(now time.Duration) Request {
	next := Record{Worker: n.worker, Server: n.seen.Server}
	switch {
	case n.Standing().Active():
		next.Term = n.term
	case n.mustRelease():
		next.Term = n.resigned
		next.Released = true
	case n.mayTakeOver(now):
		next.Term = Term{Epoch: n.seen.Record.Epoch + 1, Token: n.newToken()}
	default:
		return Request{}
	}
	// A repeated number could be mistaken for the success of this request, although an earlier request has written
	// it. The lease would then be counted from too late a time.
	n.lastBeat++
	next.Beat = n.lastBeat
	return Request{Swap: true, Old: n.seen, New: next}
}

// mustRelease reports whether the store still admits the term from which this node has resigned. After a failover it
// does not, and the record must stay: the release may have been lost together with a successor that holds a lease.
func (n *Node) mustRelease() bool { return n.hasSeen && n.seen.Admits(n.resigned) }

// mayTakeOver reports whether every lease has certainly ended, provided that the store still has the state n.seen.
func (n *Node) mayTakeOver(now time.Duration) bool {
	if !n.hasSeen {
		return false
	}
	// On another server, a released record may have had a successor whose takeover was lost in the failover.
	stored := n.seen.Record
	isFree := stored.Released && stored.Server == n.seen.Server && stored.Term != n.resigned
	return isFree || now-n.seenSince >= Timeout
}

// Answered reports the store's response to the latest request. It returns how long to wait before the next request.
func (n *Node) Answered(now time.Duration, found View) (pause time.Duration) {
	swapped := n.request.Swap && found == View{Record: n.request.New, Server: n.request.Old.Server}
	switch {
	case swapped && !found.Record.Released && found.Record.Term != n.resigned:
		n.term = found.Record.Term
		n.leaseEnd = n.sentAt + Lease
	case n.Standing().Active() && !n.termSurvives(now, found):
		n.end()
	}
	if !n.hasSeen || found != n.seen {
		n.seen = found
		n.seenSince = now
		n.hasSeen = true
	}

	if n.Standing().Active() && !swapped || n.mustRelease() || n.mayTakeOver(now) {
		return 0
	}
	return Interval
}

// termSurvives reports whether the term goes on after a heartbeat has found an unexpected state. That is harmless if
// an earlier heartbeat has arrived although it seemed to fail.
func (n *Node) termSurvives(now time.Duration, found View) bool {
	wentBack := found.Record.Beat < n.seen.Record.Beat
	// While the lease had lapsed, another node may have been active on the former server, and left no trace.
	mayHideTerm := found.Server != n.seen.Server && now >= n.leaseEnd
	return found.Record.heldBy(n.term) && !wentBack && !mayHideTerm
}

// Failed reports that the latest request has got no response. It may still take effect. Failed returns how long to wait
// before the next request.
func (n *Node) Failed() (pause time.Duration) {
	// The active node probably cannot reach the store either. A standby therefore begins to wait anew, so that the term
	// and the active node's memory outlast the outage.
	n.hasSeen = n.Standing().Active()
	return Interval
}

// Resign ends the node's term at once, and makes the next request release the record. Call it when the node stops, or
// when the store has lost a write of this term. The caller must publish the new Standing before it calls Next.
func (n *Node) Resign() {
	if n.Standing().Active() {
		n.resigned = n.term
		n.end()
	}
}

func (n *Node) end() {
	n.term = Term{}
	n.leaseEnd = 0
}
