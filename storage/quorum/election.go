package quorum

import "time"

// A silent leader is replaced when the promises to it expire: the other voters campaign one after another, in the order
// of their ids. They start at once if the connection to it has ended, as its process probably has; otherwise after a
// whole time-out, as it may only be slow.

// electionDeadline returns when this node campaigns to replace the leader that it followed last.
func (n *Node) electionDeadline() (at time.Duration, stands bool) {
	p := &n.promises
	if n.isSoleVoter() && !n.isLeader {
		return p.nextCampaign, true
	}
	if p.leader == 0 || p.term != n.status.Term || n.isLeader {
		return 0, false
	}
	followed := p.until - n.promiseDuration()
	at = followed + n.config.Timeout
	// What the leader had sent may be read later, by a node that is busy. If more comes, the leader is there.
	if p.disconnectedAt > 0 && followed <= p.disconnectedAt+electionTicks/2*n.tick() {
		at = max(p.until, p.disconnectedAt)
	}
	at = max(at, p.nextCampaign)
	for _, id := range n.applied.Members.Voters {
		if id == n.config.ID {
			return at, true
		}
		if id != p.leader {
			at += n.tick()
		}
	}
	return 0, false
}

// maybeCampaign starts an election if this node's deadline has passed.
func (n *Node) maybeCampaign() {
	if at, stands := n.electionDeadline(); stands && n.now >= at {
		n.promises.nextCampaign = n.now + time.Duration(len(n.applied.Members.Voters))*n.tick()
		_ = n.raw.Campaign() // which does nothing where this node cannot lead
	}
}
