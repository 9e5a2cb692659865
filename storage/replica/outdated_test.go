package replica_test

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage/links"
)

// afterReplacement returns the nodes b, c and d of a cluster in which d has replaced a. It also returns the outdated
// list of members: a, b and c.
func afterReplacement(t *testing.T) (cluster, []links.Member) {
	old := newCluster(t, "a", "b", "c")
	d := newNode(t, "d")
	apply(t, old, 1)
	old.awaitVoters(t, 3)
	all := append(old[:3:3], d)
	d.start(all.members()...)
	all.requestMember(t, "d", d.Address)
	all.awaitVoters(t, 4)
	all.remove(t, "a")
	all[0].stop()
	all[1:].awaitVoters(t, 3)
	return all[1:], old.members()
}

func (c cluster) transfer(t *testing.T, to *node) {
	eventually(t, to.Name+" leads", func() bool {
		leader := c.leader(t)
		if wish, before := leader.get().WishLeader(to.Name); leader != to && wish.Value != before {
			_ = leader.get().PutNote(t.Context(), wish) // if this fails, eventually tries again
		}
		return leader == to
	})
}

func TestAnEmptyNodeWithAnOutdatedListJoinsTheMajority(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		leader           int
		recovers, cutOff bool
	}{
		"recovering":                     {recovers: true},
		"recovering, cut off from d":     {recovers: true, cutOff: true},
		"the leader is not in the list":  {leader: 2},
		"recovering, with such a leader": {leader: 2, recovers: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes, outdated := afterReplacement(t)
			nodes.transfer(t, nodes[test.leader])
			c, d := nodes[1], nodes[2]
			lost := c.get().Identity().NodeID
			c.stop()
			c.dir = t.TempDir()
			c.recovers = test.recovers
			c.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				if s := c.get(); test.cutOff && address == d.Address && (s == nil || s.Recovering()) {
					return nil, net.ErrClosed
				}
				return new(net.Dialer).DialContext(ctx, network, address)
			}
			c.start(outdated...)
			eventually(t, "c votes", c.get().HasVote)
			require.NotEqual(t, lost, c.get().Identity().NodeID)
			requireTransactions(t, nodes, 1)
		})
	}
}

func TestRecoveryFromANodeThatIsNotInTheList(t *testing.T) {
	t.Parallel()
	nodes, _ := afterReplacement(t)
	nodes.transfer(t, nodes[2])
	for _, n := range nodes[:2] {
		n.stop()
	}
	for _, n := range nodes[:2] {
		n.dir = t.TempDir()
		n.recovers = true
		n.start(nodes[:2].members()...)
	}
	apply(t, nodes, 100)
	requireTransactions(t, nodes, 1, 100)
}
