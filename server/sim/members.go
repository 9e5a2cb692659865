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

// Members come and go: disks are lost or damaged, and operators take nodes out of the cluster and back. What follows from
// that is for the store's own rules to say (replica.View).

// fate is what becomes of a node as a member.
type fate int

const (
	stays fate = iota
	// leaves: operators do not want it any more, and will stop it.
	leaves
	// gone: it was stopped.
	gone
)

func (n *node) name() string { return strconv.Itoa(n.index) }

// scheduleMembers has members come and go, and the leader arrange them.
func (w *world) scheduleMembers() {
	if !w.plan.Log || w.plan.Nodes == 1 {
		return
	}
	w.arrange()
	w.every(w.plan.LostDisk, func() {
		n := w.nodes[w.rng.IntN(len(w.nodes))]
		if !w.whole() || !n.alive {
			return // operators repair one node at a time, as a majority is needed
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

// whole reports whether all nodes vote, with the disks that they have now.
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

// arrange has the leader make the next change of members, again and again.
func (w *world) arrange() {
	if leader := w.sure(); leader != nil && leader.n.stillUntil <= w.now {
		leader.arrange()
	}
	for _, n := range w.nodes {
		n.member.operate()
	}
	w.after(electionTimeout/4, w.arrange)
}

// arrange is what replica.Store does a few times a second while it leads.
func (m *member) arrange() {
	w := m.n.w
	v := replica.View{Self: m.n.name(), Names: w.directories, Now: m.raft.Applied().Members, Answers: make(map[string]uint64), Behind: make(map[uint64]uint64)}
	m.raft.Behind(v.Behind)
	for _, n := range w.nodes {
		o := n.member
		if o.fate == stays {
			v.Wanted = append(v.Wanted, replica.Member{Name: n.name()})
		}
		if o.raft != nil && n.stillUntil <= w.now && !w.cut[link{m.n, n}] && !w.cut[link{n, m.n}] {
			v.Answers[n.name()], w.directories[o.id] = o.id, n.name()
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

// operate is what operators do about a node.
func (m *member) operate() {
	w := m.n.w
	switch m.fate {
	case leaves:
		leader := w.sure()
		if leader == nil || leader == m || slices.Contains(leader.raft.Applied().Members.Voters, m.id) ||
			slices.Contains(leader.raft.Applied().Members.VotersOutgoing, m.id) {
			return // it still votes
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

// empty gives the node an empty disk. With that it is another member.
func (m *member) empty() {
	m.n.w.lastID++
	m.id = m.n.w.lastID
	m.disk, m.saved, m.founds = simdisk.New(), saved{}, false
	m.rotten = false
}

// rot flips a bit of the log, before its last file, and reports whether there is such a file.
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

// damaged reports whether an error is the consequence of a flipped bit, for which the node gets an empty disk.
func (m *member) damaged(err error) bool {
	if !m.rotten || !errors.Is(err, journal.ErrDamaged) {
		return false
	}
	m.n.w.logf("node %d finds the damage: %v", m.n.index, err)
	m.empty()
	return true
}

// founders are the members with which the log begins.
func (w *world) founders() (all raftpb.ConfState) {
	for _, n := range w.nodes {
		all.Voters = append(all.Voters, n.member.id)
	}
	return all
}
