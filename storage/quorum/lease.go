package quorum

import (
	"math"
	"slices"
	"sync/atomic"
	"time"
)

// Leadership is one node's lead in one term, from the moment at which it has applied all that was
// committed before. Its methods may be called by any goroutine. DESIGN.md, "The lease", says on what it rests.
type Leadership struct {
	Term  uint64
	until atomic.Int64 // on the node's clock; 0 when it is over
}

// Holds reports whether the lease is valid at now, on the node's clock. If so, no other node can lead, and the applied
// state is current.
func (l *Leadership) Holds(now time.Duration) bool { return now < time.Duration(l.until.Load()) }

// Overdue is for how long another node may have led without this one having found out.
func (l *Leadership) Overdue(now time.Duration) time.Duration {
	until := time.Duration(l.until.Load())
	if until == 0 {
		return 0
	}
	return max(0, now-until)
}

// The lease and the promise as shares of the election time-out, in percent. A follower's clock may be a quarter faster than
// the leader's. One that was late makes up for up to three ticks just after it has followed, so it may stand for election
// itself after 17 of 20: a longer promise would be of no use.
const (
	leaseShare   = 65
	promiseShare = 85
)

// promises is the basis of the leader lease: by accepting a leader's message, a follower promises not to vote for
// promiseDuration.
type promises struct {
	// until is when this node may vote again; term, leader and asked are of the message that it
	// has followed last.
	until  time.Duration
	term   uint64
	leader uint64
	asked  time.Duration
	// disconnectedAt is when the connection to that leader ended, or 0. nextCampaign is the earliest time to retry an election.
	disconnectedAt, nextCampaign time.Duration
	// acked has, while this node leads, for each other the newest of its own messages that the
	// other has followed.
	acked map[uint64]time.Duration
}

// promiseDuration is how long a follower refuses to vote after a message from its leader. It exceeds the leader's
// lease: see leaseShare.
func (n *Node) promiseDuration() time.Duration { return n.config.Timeout * promiseShare / 100 }

// extendPromise records that this node has accepted a leader's message.
func (n *Node) extendPromise(m *Message) {
	p := &n.promises
	p.until = n.now + n.promiseDuration()
	if m.Term != p.term || m.From != p.leader {
		p.term, p.leader, p.asked, p.disconnectedAt, p.nextCampaign = m.Term, m.From, 0, 0, 0
	}
	p.asked = max(p.asked, m.Asked)
}

// echo returns the timestamp that a response echoes to the leader, which counts its lease from it.
func (p *promises) echo(to, term uint64) time.Duration {
	if to != p.leader || term != p.term {
		return 0
	}
	return p.asked
}

// isSoleVoter reports whether nobody else can lead.
func (n *Node) isSoleVoter() bool {
	members := &n.applied.Members
	return len(members.Voters) == 1 && members.Voters[0] == n.config.ID && len(members.VotersOutgoing) == 0
}

// leaseExpiry returns until when no other node can lead, as a majority of each group of voters has promised to follow this one.
func (n *Node) leaseExpiry() time.Duration {
	if n.isSoleVoter() {
		return math.MaxInt64
	}
	members := &n.applied.Members
	since := n.majoritySince(members.Voters)
	if len(members.VotersOutgoing) > 0 {
		since = min(since, n.majoritySince(members.VotersOutgoing))
	}
	if since == 0 {
		return 0
	}
	return since + n.config.Timeout*leaseShare/100
}

// majoritySince is the time from which on a majority has promised to follow this node.
func (n *Node) majoritySince(voters []uint64) time.Duration {
	var times [16]time.Duration
	heard := times[:0]
	for _, id := range voters {
		if id == n.config.ID {
			heard = append(heard, n.now)
		} else {
			heard = append(heard, n.promises.acked[id])
		}
	}
	slices.Sort(heard)
	return heard[(len(heard)-1)/2]
}

// silentAfter is how many election time-outs a member may be silent before it counts as away. One that is busy with its disk
// for a moment does not.
const silentAfter = 4

// Silent lists the members that have followed nothing that this node has sent lately, though it leads. A frozen process or one whose
// disk hangs keeps its connections.
func (n *Node) Silent() (ids []uint64) {
	if n.status.Leads == nil {
		return nil
	}
	members := &n.applied.Members
	for _, id := range slices.Concat(members.Voters, members.VotersOutgoing, members.Learners) {
		if id != n.config.ID && n.now-max(n.leaderSince, n.promises.acked[id]) > silentAfter*n.config.Timeout {
			ids = append(ids, id)
		}
	}
	return ids
}
