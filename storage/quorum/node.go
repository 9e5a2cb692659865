package quorum

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/qiao-tx/qiao/storage/journal"
)

// World is a node's transport and state machine. Its methods are called by Turn, and must not call the Node.
type World interface {
	// Send sends a message, or loses it.
	Send(Message)
	// Apply gets committed entries, in the order of the log and each once, on every node.
	Apply([]Committed)
	// Install replaces all that was applied by a snapshot that has arrived, and makes it the one to
	// start from, durably.
	Install(journal.Base) error
	// Stands is called whenever the node's status changes.
	Stands(Standing)
}

// Standing is a node's Raft status: term, leader and members.
type Standing struct {
	Term uint64
	// Leader is the node that leads, or 0.
	Leader uint64
	// Leads is this node's leadership, or nil.
	Leads *Leadership
	// Members are those of the newest applied change.
	Members raftpb.ConfState
}

// Committed is an entry that no node can lose.
type Committed = raftpb.Entry

// Config is what a node needs.
type Config struct {
	// ID is the node's for as long as it has its directory. A node that has lost that is another one.
	ID uint64
	// Timeout is how long a node follows a leader that it does not hear; the same on all nodes.
	Timeout time.Duration
	Journal *journal.Journal
	// Snapshot is the end of the snapshot that the node starts from, which has been applied; or zero.
	Snapshot journal.Base
	World    World
	// Now is the time on the node's clock, which never goes back while the node runs.
	Now    time.Duration
	Logger *slog.Logger
}

// firstTerm is that of the entry with which a log begins, and Beginning its index. Leaders have later ones.
const (
	firstTerm = 1
	Beginning = 1
)

const (
	electionTicks  = 20
	heartbeatTicks = 2
	// maxTicks bounds what a node makes up for after it stalled. Messages that have come in the meantime count first.
	maxTicks = 2

	maxMessageBytes = 1 << 20
	maxInflight     = 256
	// maxInflightBytes is how much a node that lags is sent before it answers. It writes all of that at once, and answers no heartbeat
	// meanwhile: if the leader needs it for a majority, that must not take a slow disk as long as the election time-out.
	maxInflightBytes  = 8 << 20
	maxUncommitted    = 64 << 20
	maxCommittedBytes = 4 << 20
)

// Node is one member of a cluster. It is for one goroutine, which calls Receive, Propose and the like
// for whatever has happened, and then Turn.
type Node struct {
	config   Config
	raw      *raft.RawNode
	now      time.Duration
	ticked   time.Duration
	promises promises
	// state is what the journal is to have with the next write, and written when the last one was.
	state   raftpb.HardState
	written time.Duration

	status      Standing
	isLeader    bool          // as Raft sees it
	leaderSince time.Duration // when the current leadership began
	// transferredTerm: the leadership of this term was given away, and cannot be had again.
	transferredTerm uint64
	applied         journal.Base
	snapshot        journal.Base  // the newest one, which other nodes get
	snapshotWanted  bool          // a follower needs a snapshot that does not exist yet
	failed          error         // why this node cannot go on
	changing        bool          // this leadership has a change of members in the log that is not applied
	changed         time.Duration // when one was applied last
	answered        []uint64      // who has answered to a heartbeat since the last Turn
}

// Open starts a node from what its disk has.
func Open(config Config) (node *Node, err error) {
	config.Logger = cmp.Or(config.Logger, slog.New(slog.DiscardHandler))
	n := &Node{
		config: config, now: config.Now, ticked: config.Now, snapshot: config.Snapshot,
		// A node that restarts has forgotten whom it has promised to follow.
		promises: promises{until: config.Now + config.Timeout, acked: map[uint64]time.Duration{}},
	}
	if n.applied, err = StartingPoint(config.Journal, config.Snapshot); err != nil {
		return nil, err
	}
	defer func() {
		if n.failOnPanic(recover()); n.failed != nil {
			node, err = nil, n.failed
		}
	}()
	n.state = config.Journal.State()
	n.raw, err = raft.NewRawNode(&raft.Config{
		ID: config.ID, ElectionTick: electionTicks, HeartbeatTick: heartbeatTicks,
		Storage: (*logStorage)(n), Applied: n.applied.Index,
		MaxSizePerMsg: maxMessageBytes, MaxInflightMsgs: maxInflight, MaxInflightBytes: maxInflightBytes,
		MaxUncommittedEntriesSize: maxUncommitted, MaxCommittedSizePerReady: maxCommittedBytes,
		CheckQuorum: true, PreVote: true, DisableProposalForwarding: true, StepDownOnRemoval: true,
		Logger: raftLogger{&raft.DefaultLogger{Logger: slog.NewLogLogger(config.Logger.Handler(), slog.LevelDebug)}},
	})
	if err != nil {
		return nil, fmt.Errorf("start Raft: %w", err)
	}
	n.publishStatus()
	if n.state.Term <= firstTerm {
		n.promises.until = 0 // it has never followed anybody
		if slices.Contains(n.applied.Members.Voters, config.ID) {
			return n, n.raw.Campaign() // nobody has led yet
		}
	}
	return n, nil
}

// ErrNotLeader: this node does not lead. Nothing was written.
var ErrNotLeader = errors.New("this node does not lead the cluster")

// Propose has an entry written in the term of a leadership. Until that is over, of which World.Stands tells, these entries are applied
// in this order and no others, as a leader alone makes those of its term. What becomes of the rest is decided elsewhere.
func (n *Node) Propose(in *Leadership, data []byte) error {
	defer n.recoverRaftPanic()
	if in == nil || in != n.status.Leads {
		return ErrNotLeader
	}
	if err := n.raw.Propose(data); err != nil {
		return fmt.Errorf("%w: %w", ErrNotLeader, err)
	}
	return nil
}

// Receive takes a message from another node.
func (n *Node) Receive(m Message, now time.Duration) {
	defer n.recoverRaftPanic()
	n.now = max(n.now, now)
	if m.To != n.config.ID || !betweenNodes(m.Type) {
		return
	}
	if isUnforcedVoteRequest(&m) {
		// Raft refuses, too, while it knows of a leader. But it forgets its leader when anyone
		// tells it of a higher term, and the promise to the leader is for a time.
		if n.now < n.promises.until {
			return
		}
		_ = n.raw.ForgetLeader() // Raft counts ticks, which may go on for a moment
	}
	if toLeader(m.Type) && n.isLeader && m.Term == n.status.Term && m.Echo > n.promises.acked[m.From] {
		n.promises.acked[m.From] = m.Echo
	}
	if m.Type == raftpb.MsgHeartbeatResp && m.Term == n.state.Term {
		if slices.Contains(n.answered, m.From) {
			return // for each one Raft's library may send the same entries again
		}
		n.answered = append(n.answered, m.From)
	}
	if last := n.config.Journal.Last(); m.Type == raftpb.MsgHeartbeat && m.Term >= n.state.Term && m.Commit > last {
		// A leader names only what this node has acknowledged to it.
		n.failed = fmt.Errorf("%w: it ends with entry %d, and this node has acknowledged entry %d: its files are an old copy, or some were lost",
			journal.ErrDamaged, last, m.Commit)
		return
	}
	if n.contradicts(&m) {
		n.failOnPanic(contradiction(fmt.Sprintf("entry %d is of term %d there", m.Index, m.LogTerm)))
		return
	}
	_ = n.raw.Step(m.Message) // which only refuses answers of nodes that take no part any more
	if status := n.raw.BasicStatus(); FromLeader(m.Type) && status.Lead == m.From && status.Term == m.Term {
		n.extendPromise(&m)
	}
}

// Unreachable tells that the connection to a node has ended, and messages for it are lost.
func (n *Node) Unreachable(id uint64) {
	n.raw.ReportUnreachable(id)
	if id == n.promises.leader {
		n.promises.disconnectedAt = n.now
	}
}

// SnapshotSent reports whether another node has got the snapshot that a message was about.
func (n *Node) SnapshotSent(to uint64, arrived bool) {
	status := raft.SnapshotFailure
	if arrived {
		status = raft.SnapshotFinish
	}
	n.raw.ReportSnapshot(to, status)
}

// Applied is the last entry that was applied, with the members as of then. It is what a snapshot ends with that
// is taken between two calls of Turn.
func (n *Node) Applied() journal.Base { return n.applied }

// Behind notes how many entries each member lacks, as far as this leader knows. A member is missing there as long as it has
// nothing, or needs a snapshot: then the number says little about how long it will take.
func (n *Node) Behind(behind map[uint64]uint64) {
	last := n.config.Journal.Last()
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if p.Match > 0 && p.State != tracker.StateSnapshot {
			behind[id] = last - min(last, p.Match)
		}
	})
}

// WantsSnapshot reports whether another node needs a snapshot, and there is none that it would take.
func (n *Node) WantsSnapshot() bool { return n.snapshotWanted }

// Snapshot is the end of the newest one.
func (n *Node) Snapshot() journal.Base { return n.snapshot }

// Compact records a durable snapshot, and forgets the log up to the one before it: a node that has missed less needs
// none.
func (n *Node) Compact(snapshot journal.Base) error {
	before := n.snapshot
	n.snapshotWanted = false
	if snapshot.Index <= before.Index {
		return nil // a leader's has come in the meantime
	}
	n.snapshot = snapshot
	return n.config.Journal.Compact(before.Index)
}

// Transfer transfers the leadership to another voter. This node gives up its lease at once, and does not lead again in
// this term even if the transfer fails.
func (n *Node) Transfer(to uint64) error {
	defer n.recoverRaftPanic()
	if n.status.Leads == nil || n.raw.BasicStatus().RaftState != raft.StateLeader {
		return ErrNotLeader // a message since the last Turn may have ended it
	}
	if to == n.config.ID || !slices.Contains(n.applied.Members.Voters, to) {
		return fmt.Errorf("node %d cannot lead: it is not another voting member", to)
	}
	if n.confChangePending() || n.promises.acked[to] <= n.changed {
		return ErrChanging // the next leader would need the votes of nodes that have left, and perhaps that of this one, which may end
	}
	n.endLeadership()
	n.transferredTerm = n.status.Term
	n.raw.TransferLeader(to)
	return nil
}

// Wake returns the deadline for the next call of Turn.
func (n *Node) Wake() time.Duration {
	wake := n.ticked + n.tick()
	if at, stands := n.electionDeadline(); stands {
		wake = min(wake, at)
	}
	return wake
}

func (n *Node) tick() time.Duration { return n.config.Timeout / electionTicks }

// Turn advances Raft's clock and processes every Ready: it persists, sends and applies. After an error the node is to
// be closed; nothing that had failed was acknowledged.
func (n *Node) Turn(now time.Duration) (err error) {
	defer func() {
		if n.failOnPanic(recover()); n.failed != nil {
			err = n.failed
		}
	}()
	if n.failed != nil {
		return n.failed
	}
	n.now, n.answered = max(n.now, now), n.answered[:0]
	for i := 0; n.now >= n.ticked+n.tick(); i++ {
		n.ticked += n.tick()
		if i >= maxTicks {
			n.ticked = n.now
			break
		}
		n.raw.Tick()
	}
	n.maybeCampaign()
	if n.isLeader && n.transferredTerm == n.status.Term {
		n.leaveTerm()
	}
	for n.raw.HasReady() {
		if err := n.handleReady(n.raw.Ready()); err != nil {
			return err
		}
	}
	n.renewLease()
	if n.now-n.written >= n.config.Timeout {
		return n.persistCommit(n.state.Commit) // nothing else is written that could take the commit index along
	}
	return nil
}

// Stop persists the commit index, and must be the last call. After a restart the node applies the same entries, even if
// no other node runs.
func (n *Node) Stop() error { return n.persistCommit(n.state.Commit) }

// persistCommit writes the commit index, unless the stored one already covers entry.
func (n *Node) persistCommit(entry uint64) error {
	if n.config.Journal.State().Commit >= entry {
		return nil
	}
	return n.append(nil)
}

// append writes the state, and entries.
func (n *Node) append(entries []raftpb.Entry) error {
	n.written = n.now
	return n.config.Journal.Append(n.state, entries)
}

// leaveTerm ends a term whose leadership was given away and that nobody took. The node to which it was
// given may still get the message, and would be elected at once in spite of all promises. So the lead can
// be had again only in a later term, in which that message counts for nothing.
func (n *Node) leaveTerm() {
	if n.raw.BasicStatus().LeadTransferee != raft.None {
		return // it may still take it
	}
	for _, id := range n.applied.Members.Voters {
		if id != n.config.ID {
			// This is what a follower answers that has seen a later term.
			_ = n.raw.Step(raftpb.Message{Type: raftpb.MsgHeartbeatResp, From: id, To: n.config.ID, Term: n.status.Term + 1})
			return
		}
	}
}

func (n *Node) handleReady(ready raft.Ready) error {
	n.updateStatus(&ready)
	n.send(ready.Messages, false)
	if err := n.write(&ready); err != nil {
		return err
	}
	n.send(ready.Messages, true)
	if err := n.apply(ready.CommittedEntries); err != nil {
		return err
	}
	n.raw.Advance(ready)
	return nil
}

// write makes durable what must be before anything is promised.
func (n *Node) write(ready *raft.Ready) error {
	if !raft.IsEmptySnap(ready.Snapshot) {
		meta := ready.Snapshot.Metadata
		base := journal.Base{Index: meta.Index, Term: meta.Term, Members: meta.ConfState}
		// The term goes first: a snapshot of a later one than the log knows is what a lost log looks like.
		state := n.state
		state.Commit = n.config.Journal.State().Commit // the new one is not about the entries that are there
		if err := n.config.Journal.Append(state, nil); err != nil {
			return err
		}
		if err := n.config.World.Install(base); err != nil {
			return fmt.Errorf("install the leader's snapshot up to entry %d: %w", base.Index, err)
		}
		if err := n.config.Journal.Reset(n.state, base); err != nil {
			return err
		}
		n.snapshot, n.applied = base, base
		n.publishStatus()
	}
	if len(ready.Entries) > 0 || ready.MustSync {
		return n.append(ready.Entries)
	}
	// A new commit index can wait for the next write, but for a change of members: a node that starts again takes part as of the index that it
	// has written, and the directories that have left may be lost by then. A leader counts on that as soon as this node answers.
	for _, e := range ready.CommittedEntries {
		if e.Type == raftpb.EntryConfChangeV2 {
			if err := n.persistCommit(e.Index); err != nil {
				return err
			}
		}
	}
	return nil
}

func (n *Node) apply(entries []raftpb.Entry) error {
	first := 0 // of those that the world has not got
	for i := range entries {
		e := &entries[i]
		n.applied.Index, n.applied.Term = e.Index, e.Term
		if e.Type == raftpb.EntryNormal && len(e.Data) > 0 {
			continue
		}
		if first < i {
			n.config.World.Apply(entries[first:i])
		}
		first = i + 1
		switch {
		case e.Type == raftpb.EntryConfChangeV2:
			if err := n.applyChange(e); err != nil {
				return err
			}
		case n.isLeader && e.Term == n.status.Term && n.status.Leads == nil && n.transferredTerm != e.Term:
			// The first entry of this node's term: all that was committed before is applied.
			n.status.Leads, n.leaderSince, n.changing = &Leadership{Term: e.Term}, n.now, false
			n.renewLease()
			n.publishStatus()
		default: // an empty entry stands for a change of members that Raft's library has refused
			n.changing = false
		}
	}
	if first < len(entries) {
		n.config.World.Apply(entries[first:])
	}
	return nil
}

// send sends those messages that may leave before the write, or the others.
func (n *Node) send(messages []raftpb.Message, written bool) {
	for _, m := range messages {
		if needsDurableState(m.Type) != written {
			continue
		}
		envelope := Message{Message: m}
		switch {
		case FromLeader(m.Type):
			envelope.Asked = n.now
		case toLeader(m.Type):
			envelope.Echo = n.promises.echo(m.To, m.Term)
		}
		n.config.World.Send(envelope)
	}
}

// updateStatus records the term and the leader of a Ready.
func (n *Node) updateStatus(ready *raft.Ready) {
	if !raft.IsEmptyHardState(ready.HardState) {
		n.state = ready.HardState
	}
	begins := n.state.Term > n.status.Term
	if begins {
		n.endLeadership()
		n.status.Term = n.state.Term
		clear(n.promises.acked)
	}
	if s := ready.SoftState; s != nil {
		if n.isLeader = s.RaftState == raft.StateLeader; !n.isLeader {
			n.endLeadership()
		}
		n.status.Leader = s.Lead
	}
	if begins || ready.SoftState != nil {
		n.publishStatus()
	}
}

// endLeadership revokes the lease. It must run before any message reveals that this node has stepped down.
func (n *Node) endLeadership() {
	if n.status.Leads != nil {
		n.status.Leads.until.Store(0)
		n.status.Leads = nil
		n.publishStatus()
	}
}

func (n *Node) publishStatus() {
	n.status.Members = n.applied.Members
	n.config.World.Stands(n.status)
}

// renewLease extends the lease according to the followers' responses.
func (n *Node) renewLease() {
	if l := n.status.Leads; l != nil {
		l.until.Store(int64(n.leaseExpiry()))
	}
}
