package quorum

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/qiao-tx/qiao/storage/journal"
)

// ErrChanging: a change of members is under way. Ask again.
var ErrChanging = errors.New("the members of the cluster change already")

// ChangeMembers proposes other members, among them at least one that votes. The change holds when it is applied, of which
// World.Stands tells. Several at once go through a joint majority of the old and the new ones.
func (n *Node) ChangeMembers(changes ...raftpb.ConfChangeSingle) error {
	defer n.recoverRaftPanic()
	switch {
	case n.status.Leads == nil:
		return ErrNotLeader
	case n.confChangePending():
		return ErrChanging
	}
	if err := n.raw.ProposeConfChange(raftpb.ConfChangeV2{Changes: changes}); err != nil {
		return fmt.Errorf("%w: %w", ErrNotLeader, err)
	}
	n.changing = true
	return nil
}

// confChangePending reports whether a change of members is under way.
func (n *Node) confChangePending() bool {
	return n.changing || len(n.applied.Members.VotersOutgoing) > 0
}

// Settled reports whether no change of members is under way, and all who vote know of the last one but those that are
// silent. Until then this leader must not be stopped: the others might need the votes of nodes that have left.
func (n *Node) Settled() bool {
	away := n.Silent()
	return !n.confChangePending() && !slices.ContainsFunc(n.applied.Members.Voters, func(id uint64) bool {
		return id != n.config.ID && n.promises.acked[id] <= n.changed && !slices.Contains(away, id)
	})
}

func (n *Node) applyChange(e *raftpb.Entry) error {
	var change raftpb.ConfChangeV2
	if err := change.Unmarshal(e.Data); err != nil {
		return fmt.Errorf("%w: entry %d, a change of members: %w", journal.ErrDamaged, e.Index, err)
	}
	n.applied.Members = *n.raw.ApplyConfChange(change)
	n.changed, n.changing = n.now, false
	n.publishStatus()
	return nil
}
