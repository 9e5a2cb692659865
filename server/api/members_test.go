package api

import (
	"cmp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
)

// parseMembers builds a list of members from a text such as "a leader, b follower away". A member is reachable unless
// it is marked as away.
func parseMembers(text string) (all []operator.Member) {
	for part := range strings.SplitSeq(text, ", ") {
		words := strings.Fields(part)
		all = append(all, operator.Member{Name: words[0], Address: words[0] + ":8091", Role: operator.Position(words[1]), Answers: len(words) == 2})
	}
	return all
}

func TestWhatWouldHarmAClusterIsRefused(t *testing.T) {
	const add, remove, lead = operator.AddNode, operator.RemoveNode, operator.PassLead
	for _, test := range []struct {
		nodes      string
		kind       operator.Kind
		name, to   string
		code, want string // empty if the action is allowed
	}{
		{"a leader", add, "b", "b:8091", "", ""},
		{"a leader", add, "", "b:8091", operator.CodeBadRequest, "cannot be the name of a node"},
		{"a leader", add, "b", "b", operator.CodeBadRequest, "give host:port"},
		{"a leader", add, "b", ":8091", operator.CodeBadRequest, "give host:port"},
		{"a leader", add, "b", "a:8091", operator.CodeConflict, "node a has the address a:8091"},
		{"a leader, b follower", add, "b", "b:8091", operator.CodeConflict, "a member of the cluster already"},
		{"a leader, b follower", add, "b", "new:8091", operator.CodeConflict, "a member of the cluster already, at b:8091"},
		{"a leader, b follower away", add, "b", "new:8091", "", ""},
		{"a leader, b leaving", add, "b", "b:8091", "", ""},
		{"a leader, b follower, c follower", remove, "c", "", "", ""},
		{"a leader, b follower, c follower away", remove, "c", "", "", ""},
		{"a leader, b follower, c follower away", remove, "b", "", operator.CodeRefused, "would lose its majority: 1 of the 2 others that vote do not answer: start them, or remove them first: c"},
		{"a leader, b follower", remove, "a", "", "", ""},
		{"a leader, b learner", remove, "a", "", operator.CodeRefused, "the only one that has a vote"},
		{"a leader, b leaving", remove, "a", "", operator.CodeRefused, "the last one of the cluster"},
		{"a leader, b leaving", remove, "b", "", operator.CodeConflict, "stop its server"},
		{"a leader, b follower", remove, "d", "", operator.CodeNotFound, "there are a, b"},
		{"a leader, b follower", lead, "b", "", "", ""},
		{"a leader, b follower", lead, "a", "", operator.CodeConflict, "leads already"},
		{"a leader, b follower away", lead, "b", "", operator.CodeRefused, "does not answer at b:8091"},
		{"a leader, b learner", lead, "b", "", operator.CodeRefused, "still gets the log"},
		{"a leader, b follower", "explode", "b", "", operator.CodeBadRequest, "there is no action"},
	} {
		t.Run(string(test.kind)+" "+test.name+" of "+test.nodes, func(t *testing.T) {
			var changes []string
			w := newWorld(t, func(c *Config) {
				c.Cluster = fakeCluster{leads: true, members: parseMembers(test.nodes), changes: &changes}
			})
			err := w.ActOnMember(t.Context(), cmp.Or(test.name, "?"), operator.MemberAction{Kind: test.kind, Address: test.to, Who: "Li"})
			if test.code == "" {
				require.NoError(t, err)
				require.Equal(t, []string{string(test.kind) + " " + test.name + " " + test.to + " by Li"}, changes)
				return
			}
			var refused *operator.Error
			require.ErrorAs(t, err, &refused)
			require.Equal(t, test.code, refused.Code)
			require.ErrorContains(t, err, test.want)
			require.Empty(t, changes)
		})
	}
}

// A follower gets the members from the leader to validate a change, and then requests the change itself.
func TestAnyNodeChangesTheMembers(t *testing.T) {
	var changes []string
	leader := newWorld(t, func(c *Config) {
		c.Cluster = fakeCluster{leads: true, members: parseMembers("a leader, b follower"), changes: &changes}
	})
	follower := newWorld(t, func(c *Config) {
		c.Cluster = fakeCluster{leader: leader.server.Listener.Addr().String(), changes: &changes}
	})
	page, err := follower.Members(t.Context())
	require.NoError(t, err)
	require.Equal(t, parseMembers("a leader, b follower"), page.Items)
	require.NoError(t, follower.ActOnMember(t.Context(), "c", operator.MemberAction{Kind: operator.AddNode, Address: "c:8091"}))
	require.Error(t, follower.ActOnMember(t.Context(), "b", operator.MemberAction{Kind: operator.AddNode, Address: "b:8091"}))
	require.Equal(t, []string{"add-node c c:8091 by "}, changes)

	alone := newWorld(t)
	page, err = alone.Members(t.Context())
	require.NoError(t, err)
	require.Empty(t, page.Items)
	require.ErrorContains(t, alone.ActOnMember(t.Context(), "c", operator.MemberAction{Kind: operator.AddNode, Address: "c:8091"}), "no node of a cluster")
	cut := newWorld(t, func(c *Config) { c.Cluster = fakeCluster{} })
	require.ErrorContains(t, cut.ActOnMember(t.Context(), "c", operator.MemberAction{Kind: operator.AddNode, Address: "c:8091"}), "no leader")
}
