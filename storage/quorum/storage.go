package quorum

import (
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/qiao-tx/qiao/storage/journal"
)

// logStorage shows a Node's journal to Raft.
type logStorage Node

var _ raft.Storage = (*logStorage)(nil)

// StartingPoint returns the entry up to which all is applied at the start, or an error if a log and the newest snapshot do not go together.
// The process may have ended after it had installed a leader's snapshot, and before it had reset the log.
func StartingPoint(log *journal.Journal, snapshot journal.Base) (journal.Base, error) {
	if snapshot.Index == 0 {
		if base := log.Base(); base.Index > Beginning || base.Index > 0 && len(base.Members.Voters) == 0 {
			return base, fmt.Errorf("%w: it begins after entry %d, and there is no snapshot of the earlier entries", journal.ErrDamaged, base.Index)
		}
		return log.Base(), nil
	}
	term, err := log.Term(snapshot.Index)
	if err == nil && term == snapshot.Term {
		return snapshot, nil
	}
	if log.First() > snapshot.Index+1 {
		return snapshot, fmt.Errorf("%w: it begins with entry %d, and the newest snapshot ends with %d", journal.ErrDamaged, log.First(), snapshot.Index)
	}
	state := log.State()
	if state.Term < snapshot.Term {
		return snapshot, fmt.Errorf("%w: it knows no term after %d, and the newest snapshot is of term %d: its files were lost", journal.ErrDamaged, state.Term, snapshot.Term)
	}
	state.Commit = snapshot.Index
	return snapshot, log.Reset(state, snapshot)
}

func (s *logStorage) InitialState() (raftpb.HardState, raftpb.ConfState, error) {
	state := s.config.Journal.State()
	state.Commit = max(state.Commit, s.applied.Index)
	return state, s.applied.Members, nil
}

func (s *logStorage) Entries(lo, hi, limit uint64) ([]raftpb.Entry, error) {
	entries, err := s.config.Journal.Entries(lo, hi, limit)
	if err != nil && err != raft.ErrCompacted {
		s.failed, err = err, raft.ErrUnavailable
	}
	return entries, err
}

func (s *logStorage) Term(i uint64) (uint64, error) { return s.config.Journal.Term(i) }
func (s *logStorage) FirstIndex() (uint64, error)   { return s.config.Journal.First(), nil }
func (s *logStorage) LastIndex() (uint64, error)    { return s.config.Journal.Last(), nil }

// Snapshot is for a node that needs more than the log has. A node that is new since the newest snapshot would not
// take it, as it does not name that node.
func (s *logStorage) Snapshot() (raftpb.Snapshot, error) {
	if s.snapshot.Index == 0 || s.snapshot.Members.Equivalent(s.applied.Members) != nil {
		s.snapshotWanted = true
		return raftpb.Snapshot{}, raft.ErrSnapshotTemporarilyUnavailable
	}
	return raftpb.Snapshot{Metadata: raftpb.SnapshotMetadata{Index: s.snapshot.Index, Term: s.snapshot.Term, ConfState: s.snapshot.Members}}, nil
}

// raftLogger takes what Raft's library has to say, which is for its developers, and why it cannot go on.
type raftLogger struct{ *raft.DefaultLogger }

func (raftLogger) Panicf(format string, v ...any) { panic(contradiction(fmt.Sprintf(format, v...))) }

// contradiction is why Raft's library cannot go on.
type contradiction string

// contradicts reports whether a leader has another entry than this node in a place up to which all is decided. Raft's
// library would answer that it has the leader's.
func (n *Node) contradicts(m *Message) bool {
	if m.Type != raftpb.MsgApp || m.Term < n.state.Term || m.Index > n.applied.Index {
		return false
	}
	term, err := n.config.Journal.Term(m.Index)
	return err == nil && term != m.LogTerm
}

// recoverRaftPanic is deferred by what may read the log, or compare it with the leader's. Raft's library panics if it cannot go
// on; the next call of Turn returns an error instead.
func (n *Node) recoverRaftPanic() { n.failOnPanic(recover()) }

// failOnPanic makes an error of a panic of Raft's library.
func (n *Node) failOnPanic(cause any) {
	if cause == nil || n.failed != nil { // by the disk, of which the library knows only that something failed
		return
	}
	contradiction, ofRaft := cause.(contradiction)
	if !ofRaft {
		panic(cause)
	}
	n.failed = fmt.Errorf("the leader's log contradicts what was decided here (%s): were most other nodes given older copies of their directories? "+
		"Give them the latest ones back", string(contradiction))
}
