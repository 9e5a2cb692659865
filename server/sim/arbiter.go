package sim

import (
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// In a simulated run (a world), several coordinator nodes may share one store.
// Clients reserve rows in a lock queue before they write them, and only one node,
// the arbiter, keeps that queue. The other nodes forward reservations to it.

// arbiter returns the node that keeps the row reservations, or nil. It is the first node with a running coordinator. In
// a world with a Raft log, that is the leader.
func (w *world) arbiter() *node {
	if i := slices.IndexFunc(w.nodes, func(n *node) bool { return n.up }); i >= 0 {
		return w.nodes[i]
	}
	return nil
}

// askArbiter implements coordinator.Config.Arbiter by forwarding the request over
// the simulated network. It returns false if the node must handle the request
// itself. In worlds that lose messages, it sometimes declines to forward. That
// simulates a lost link, with which nodes disagree about the arbiter.
func (n *node) askArbiter(from coordinator.Caller, m protocol.Message, head ext.Head, done func(protocol.Message, ext.Head, error)) bool {
	w := n.w
	generation := n.generation // It changes when the node's coordinator stops, and the reply is then dropped.
	to := w.arbiter()
	if !n.up || to == n || w.chance(2*w.plan.Loss) {
		return false
	}
	w.reach("a node asks the arbiter") // Count the situation, so that tests can verify that it occurs.
	n.pending++
	// finish is called for both the response and the timeout, but only the first call counts.
	finished := false
	finish := func(m protocol.Message, head ext.Head, err error) {
		n.whenResumed(func() {
			if !finished && n.generation == generation {
				finished = true
				n.pending--
				done(m, head, err)
			}
		})
	}

	forwarded := ext.Head{}
	maps.Copy(forwarded, head)
	ext.Forwarded{ClientID: from.ClientID, Extended: from.Qiao}.Set(forwarded)
	r := request{from: from, message: m, head: forwarded, once: true}
	to.request(r, func(m protocol.Message, head ext.Head) { finish(m, head, nil) })
	w.after(r.wait()+time.Second, func() { finish(nil, nil, errNoAnswer) })
	return true
}
