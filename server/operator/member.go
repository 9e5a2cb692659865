package operator

import (
	"context"
	"net/http"
	"net/url"
)

// Position is a node's role in a cluster that uses the embedded Raft log.
type Position string

const (
	// Leader is the node that makes all decisions. A Follower votes, and can become the leader.
	Leader   Position = "leader"
	Follower Position = "follower"
	// Learner is a new node, or a node with a new data directory. It becomes a voter when it has caught up with the
	// log.
	Learner Position = "learner"
	// Leaving is a node that has been removed. It has no vote, and forwards its clients' requests until it is stopped.
	Leaving Position = "leaving"
)

// Member describes one node of a cluster that uses the embedded Raft log, as the leader sees it.
type Member struct {
	Name    string   `json:"name"`
	Address string   `json:"address"`
	Role    Position `json:"role"`
	// Answers is true if the leader is connected to the node.
	Answers bool `json:"answers"`
	// Problem explains why the leader cannot connect, for example a TLS error. It is empty if no process listens at the
	// address.
	Problem string `json:"problem,omitempty"`
	// Behind counts the entries of the leader's log that the node is not known to have.
	Behind uint64 `json:"behind"`
}

// Votes reports whether the node is a voting member of the cluster.
func (m *Member) Votes() bool { return m.Role == Leader || m.Role == Follower }

// Kinds of action and audit record for changes of a cluster's members.
const (
	AddNode    Kind = "add-node"
	RemoveNode Kind = "remove-node"
	// PassLead transfers the leadership to another node.
	PassLead Kind = "pass-lead"
)

// MemberAction is a request to add a node, remove a node, or transfer the leadership.
type MemberAction struct {
	Kind Kind `json:"action"`
	// Address is the host:port of the node to add.
	Address string `json:"address,omitempty"`
	// Who is the operator's name, as far as the client knows it.
	Who string `json:"who,omitempty"`
}

// Members lists the nodes of the cluster. The list is empty for a standalone server.
func (c *Client) Members(ctx context.Context) (page Page[Member], err error) {
	return page, c.get(ctx, "members", nil, &page)
}

// ActOnMember requests a change of the named cluster member. The cluster carries out the change asynchronously, in
// several steps. Use Members to follow its progress.
func (c *Client) ActOnMember(ctx context.Context, name string, a MemberAction) error {
	return c.doJSON(ctx, http.MethodPost, "members/"+url.PathEscape(name)+"/actions", a, new(Done))
}
