package sim

import (
	"errors"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/qiao-tx/qiao/storage/journal"
	"github.com/qiao-tx/qiao/storage/journal/simdisk"
	"github.com/qiao-tx/qiao/storage/replica"
)

// This file simulates membership changes. Disks are lost or corrupted, and operators remove nodes from the cluster and
// add them again. The store's production rules (replica.View) decide how the cluster reacts.

// removalStage is a node's stage in being removed from the cluster.
type fate int

const (
	// staying means that the node is not being removed.
	stays fate = iota
	// leaving means that operators have asked for the node's removal, and will stop it when it has lost its vote.
	leaves
	// removed means that the node has been stopped.
	gone
)

func (n *node) name() string { return strconv.Itoa(n.index) }

// scheduleMembers schedules disk losses and node removals, and starts the leader's periodic membership changes.
func (w *world) scheduleMembers() {
	if !w.plan.Log || w.plan.Nodes == 1 {
		return
	}
	w.arrange()
	w.every(w.plan.LostDisk, func() {
		n := w.nodes[w.rng.IntN(len(w.nodes))]
		if !w.whole() || !n.alive {
			return // Operators repair one node at a time, because the cluster needs a majority.
		}
		w.faults[lostDisk]++
		if w.rng.IntN(2) == 0 && n.member.rot() {
			n.crash()
			return
		}
		w.logf("node %d loses its disk", n.index)
		n.member.empty()
		n.crash()
	})
	w.every(w.plan.Removal, func() {
		n := w.nodes[w.rng.IntN(len(w.nodes))]
		if w.whole() && n.alive {
			w.faults[removal]++
			w.logf("node %d is to leave", n.index)
			n.member.fate = leaves
		}
	})
}

// whole reports whether the cluster has a leader, and every node is a voter with its current disk.
func (w *world) whole() bool {
	leader := w.sure()
	if leader == nil {
		return false
	}
	now := leader.raft.Applied().Members
	if len(now.VotersOutgoing) > 0 || len(now.Voters) != len(w.nodes) {
		return false
	}
	for _, n := range w.nodes {
		if n.member.fate != stays || !slices.Contains(now.Voters, n.member.id) {
			return false
		}
	}
	return true
}

// arrange lets the leader and the operators take their next step in any membership change, and then reschedules itself.
func (w *world) arrange() {
	if leader := w.sure(); leader != nil && !leader.n.isSuspended() {
		leader.arrange()
	}
	for _, n := range w.nodes {
		n.member.operate()
	}
	w.after(electionTimeout/4, w.arrange)
}

// arrange makes the next membership change, as replica.Store does a few times per second while it leads.
func (m *member) arrange() {
	w := m.n.w
	v := replica.View{Self: m.n.name(), Names: w.directories, Now: m.raft.Applied().Members, Answers: make(map[string]uint64), Behind: make(map[uint64]uint64)}
	m.raft.Behind(v.Behind)
	for _, n := range w.nodes {
		o := n.member
		if o.fate == stays {
			v.Wanted = append(v.Wanted, replica.Member{Name: n.name()})
		}
		connected := !w.cut[link{m.n, n}] && !w.cut[link{n, m.n}]
		if o.raft != nil && !n.isSuspended() && connected {
			v.Answers[n.name()] = o.id
			w.directories[o.id] = n.name()
		}
	}
	if m.fate != stays {
		if heir := v.Heir(); heir != 0 {
			_ = m.raft.Transfer(heir)
			m.roundAt(0)
			return
		}
	}
	changes := v.Step()
	if len(changes) == 0 {
		return
	}
	if err := m.raft.ChangeMembers(changes...); err == nil {
		w.logf("node %d changes the members %v: %v", m.n.index, v.Now, changes)
	}
	m.roundAt(0)
}

// operate plays the operators' part in removing a node. They stop it once it has lost its vote, and later bring it back
// with an empty disk.
func (m *member) operate() {
	w := m.n.w
	switch m.fate {
	case leaves:
		leader := w.sure()
		if leader == nil || leader == m {
			return // The node may still be a voter.
		}
		members := leader.raft.Applied().Members
		if slices.Contains(members.Voters, m.id) || slices.Contains(members.VotersOutgoing, m.id) {
			return
		}
		w.logf("node %d is stopped for good", m.n.index)
		m.fate = gone
		m.n.crash()
		back := w.between(0, 5*time.Second)
		w.after(back, func() {
			w.logf("node %d is to come back, with an empty disk", m.n.index)
			m.fate = stays
			m.empty()
			m.n.start()
		})
	case stays, gone:
	}
}

// empty gives the node an empty disk, and with it a new Raft ID.
func (m *member) empty() {
	m.n.w.lastID++
	m.id = m.n.w.lastID
	m.disk = simdisk.New()
	m.saved = saved{}
	m.founds = false
	m.rotten = false
}

// rot arranges for the next crash to flip a bit in one of the log's files other than the last. It returns false if the
// log has only one file.
func (m *member) rot() bool {
	names, _ := m.disk.Names()
	if len(names) < 2 {
		return false
	}
	m.n.w.logf("a bit of node %d's log flips", m.n.index)
	m.rotten = true
	m.rots = func() {
		m.rots = nil
		content := m.disk.Bytes(names[m.n.w.rng.IntN(len(names)-1)])
		content[m.n.w.rng.IntN(len(content))] ^= 1 << m.n.w.rng.IntN(8)
		m.disk.Reload()
	}
	return true
}

// damaged reports whether an error was caused by an injected bit flip. If so, it gives the node an empty disk.
func (m *member) damaged(err error) bool {
	if !m.rotten || !errors.Is(err, journal.ErrDamaged) {
		return false
	}
	m.n.w.logf("node %d finds the damage: %v", m.n.index, err)
	m.empty()
	return true
}

// founders returns the cluster's initial Raft configuration.
func (w *world) founders() (all raftpb.ConfState) {
	for _, n := range w.nodes {
		all.Voters = append(all.Voters, n.member.id)
	}
	return all
}
