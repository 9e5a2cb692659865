package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/neterr"
	"github.com/qiao-tx/qiao/server/accounts"
	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/replica"
)

// clusterAdmin adapts the replicated store to the api.Cluster interface, through
// which operators list and change the members of a cluster. Changes and their audit
// records are written as notes: small key-value records that the store replicates in
// addition to the transactions.
type clusterAdmin struct {
	store *replica.Store
	notes accounts.Store
}

// Leads implements api.Cluster.
func (l clusterAdmin) Leads() bool {
	role := l.store.Role()
	return role.Leader == role.Name
}

// Leader implements api.Cluster.
func (l clusterAdmin) Leader() string {
	leader, _ := l.store.Leader()
	return leader.Address
}

// Members implements api.Cluster.
func (l clusterAdmin) Members(ctx context.Context) ([]operator.Member, error) {
	parts, err := l.store.Parts(ctx)
	all := make([]operator.Member, len(parts))
	for i, p := range parts {
		all[i] = operator.Member{Name: p.Name, Address: p.Address, Role: roleOf(&p), Answers: p.Answers, Behind: p.Behind}
		// Away is the reason why the leader has no connection to the node. A refused
		// connection only means that the node is not running, which Answers already
		// shows.
		if p.Away != nil && !neterr.Refused(p.Away) {
			all[i].Problem = p.Away.Error()
		}
	}
	return all, err
}

// roleOf returns the role of a member. A replica.Part is the member's status as the
// leader sees it.
func roleOf(p *replica.Part) operator.Position {
	switch {
	case p.Leads:
		return operator.Leader
	case p.Votes: // includes a node that was removed a moment ago
		return operator.Follower
	case p.Leaves:
		return operator.Leaving
	}
	return operator.Learner
}

// Change implements api.Cluster. It requests a change of membership or a transfer of leadership, and writes an audit
// record. The request (a "wish") is stored as a note, which the leader then carries out. So any node can accept the
// request, and it reaches the next leader too.
func (l clusterAdmin) Change(ctx context.Context, name string, a operator.MemberAction, from string) error {
	r := operator.Record{At: time.Now().UTC().Truncate(time.Millisecond), Node: name, Kind: a.Kind, Who: a.Who, From: from, After: a.Address}
	var wish storage.Note
	var before string
	if a.Kind == operator.PassLead {
		wish, before = l.store.WishLeader(name)
	} else {
		wish, before = l.store.WishMember(name, a.Address) // An empty address removes the member.
		r.Before = before
	}
	err := retryNoteWrite(ctx, func() error { return l.notes.SwapNote(ctx, before, wish) })
	if errors.Is(err, storage.ErrMoved) {
		return &operator.Error{Code: operator.CodeConflict, Message: "somebody else has just changed the cluster, so nothing was done", Remedy: "see qiao cluster status, and try again"}
	}
	if err != nil {
		return err
	}
	if err := retryNoteWrite(ctx, func() error { return audit.Write(ctx, l.notes, r, name) }); err != nil {
		return fmt.Errorf("the cluster carries out the change, but the audit record was not written: %w", err)
	}
	return nil
}

// noteRetryTimeout is how long the write of a note is retried. Retries are needed because a change of the cluster may
// itself move the leadership to another node.
const noteRetryTimeout = 10 * time.Second

// retryNoteWrite calls write, and retries it with audit.Insist for up to noteRetryTimeout while the store is unavailable or
// the outcome is unknown. The timeout does not interrupt a write in progress.
func retryNoteWrite(ctx context.Context, write func() error) error {
	ctx, cancel := context.WithTimeout(ctx, noteRetryTimeout)
	defer cancel()
	return audit.Insist(ctx, catchUpEvery, func(context.Context) error { return write() })
}

// compareMembers logs a warning, with a remedy, if the setting cluster.nodes differs from the cluster's actual members.
func (s *coordinatorServer) compareMembers() {
	listed, _ := s.cfg.Cluster.List() // The configuration has been validated.
	members := s.node.Members()
	addCommands := []string{}
	same := len(listed) == len(members)
	for _, n := range listed {
		if !slices.Contains(members, replica.Member{Name: n.Name, Address: n.Address}) {
			same = false
		}
		if !slices.ContainsFunc(members, func(m replica.Member) bool { return m.Name == n.Name }) {
			addCommands = append(addCommands, "qiao cluster add "+n.Name+"="+n.Address)
		}
	}
	if same {
		return
	}
	var actual []string
	for _, m := range members {
		actual = append(actual, m.Name+"="+m.Address)
	}
	remedy := "at your leisure, set cluster.nodes to the members"
	if len(addCommands) > 0 {
		remedy = "if the others are to take part, run: " + strings.Join(addCommands, "; ")
	}
	s.logger.Warn("cluster.nodes differs from the cluster's members; the setting only bootstraps a cluster, which then keeps its own list", "members", strings.Join(actual, ","), "remedy", remedy)
}
