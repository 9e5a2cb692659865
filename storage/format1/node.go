package format1

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"
)

// Text is what the file "format" of such a directory says.
const Text = "qiao data directory 1\n"

// LogDir is the subdirectory with the log.
const LogDir = "log"

// Place is the end of a log, or a place in it.
type Place struct{ Index, Term uint64 }

// Node is what the directory of a node has.
type Node struct {
	Identity
	// Term is the latest that the node knows, and VotedFor the name of the node that got its vote in that term. For a node
	// alone that is Identity.NodeID; it is empty if nobody got it, and Unknown if it was none of the members.
	Term     uint64
	VotedFor string
	// Joined is false for a node of a cluster whose directory was new, and that no leader has filled yet. It may stand in
	// for a node that has lost its disk, and has no say in what the others remember.
	Joined bool
	// Members are those of the cluster; a node alone is its only one.
	Members []Member
	// Snapshot is the end of the newest one; zero if there is none. Last is the end of the log, or of the snapshot.
	Snapshot, Last Place
	// SnapshotAt is when the snapshot was taken.
	SnapshotAt time.Time
	// SnapshotBytes and LogBytes are what the snapshot takes, and the entries after it, of which there are Entries.
	SnapshotBytes, LogBytes int64
	Entries                 int

	dir  string
	read readPass
}

// Unknown is a node that got a vote and has no name.
const Unknown = "?"

// Open reads all that is in a directory which no other process has open, and changes nothing. progress, when not nil, is
// told how many bytes of how many are read. An error that wraps ErrDamaged says where the damage is.
func Open(dir string, progress func(done, total int64)) (*Node, error) {
	n := &Node{dir: dir}
	err := n.read.begin(dir, progress)
	if err == nil {
		err = n.read.identityErr
	}
	if err != nil {
		return nil, err
	}
	n.Identity = n.read.identity
	if err := n.scanSnapshot(); err != nil {
		return nil, err
	}
	if err := n.read.log(n.take); err != nil {
		return nil, err
	}
	return n, n.finish()
}

func (n *Node) scanSnapshot() error {
	file, err := n.read.openSnapshot()
	if file == nil {
		return err
	}
	defer file.Close()
	if n.read.chain.held, err = readSnapshotHead(file); err != nil {
		return fmt.Errorf("%w: snapshot %s: %w", ErrDamaged, file.name, err)
	}
	n.Snapshot, n.SnapshotBytes = Place{file.meta.Index, file.meta.Term}, file.meta.Size
	n.SnapshotAt = time.UnixMilli(n.read.snapshots[0].millis)
	n.Last, n.Members = n.Snapshot, membersOf(file.meta.Configuration.Servers)
	return file.check()
}

// take records an entry.
func (n *Node) take(e *Entry) (err error) {
	if e.Kind == configuration {
		if e.Index > 1 {
			return fmt.Errorf("%w: %w", ErrDamaged, errOtherMembers)
		}
		if n.Members == nil {
			n.Members, err = parseMembers(e)
		}
	}
	if e.Index > n.Snapshot.Index {
		n.Last = Place{e.Index, e.Term}
		n.Entries++
		n.LogBytes += int64(len(e.Data))
	}
	return err
}

func (n *Node) finish() error {
	meta := &n.read.meta
	n.Term, n.Joined = meta.number("CurrentTerm"), n.Node == "" || len(meta.Stable["qiao-joined"]) > 0
	if n.Last.Index == 0 && n.Term > 1 {
		return fmt.Errorf("%w: the log is empty, though its term is %d already", ErrDamaged, n.Term)
	}
	if n.Term < n.Last.Term {
		return fmt.Errorf("%w: the log ends in term %d, and its metadata knows none after %d: it is older, or lost", ErrDamaged, n.Last.Term, n.Term)
	}
	if n.Last.Index > 0 && len(n.Members) == 0 {
		return fmt.Errorf("%w: the log does not begin with its members", ErrDamaged)
	}
	if voted := string(meta.Stable["LastVoteCand"]); voted != "" && meta.number("LastVoteTerm") == n.Term {
		n.VotedFor = Unknown
		for _, m := range n.Members {
			if m.Address == voted || m.Name == voted {
				n.VotedFor = m.Name
			}
		}
	}
	return nil
}

// State returns the content of the newest snapshot, in the form that memory.Store restores. Damage is an error at its
// end.
func (n *Node) State() (io.ReadCloser, error) {
	file, err := n.read.again().openSnapshot()
	if file == nil {
		return nil, errors.Join(err, errors.New("there is no snapshot"))
	}
	if _, err := readSnapshotHead(file); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &state{file}, nil
}

type state struct{ file *snapshotFile }

func (s *state) Read(p []byte) (int, error) {
	n, err := s.file.Read(p)
	if err == io.EOF {
		if damage := s.file.check(); damage != nil {
			err = damage
		}
	}
	return n, err
}

func (s *state) Close() error { return s.file.Close() }

// EntriesAfter gives the entries of the log after an index to visit, in their order. An entry is good until visit returns.
func (n *Node) EntriesAfter(index uint64, visit func(*Entry) error) error {
	again := n.read.again()
	return again.log(func(e *Entry) error {
		if e.Index <= index {
			return nil
		}
		return visit(e)
	})
}

// readPass is one pass through a directory.
type readPass struct {
	dir         string
	identity    Identity
	identityErr error
	snapshots   []snapshotName
	meta        metadata
	chain       chain
	progress    func(done, total int64)
	done, total int64
	torn        int64
}

// begin reads what is small.
func (r *readPass) begin(dir string, progress func(done, total int64)) (err error) {
	r.dir, r.progress = dir, progress
	r.identity, r.identityErr = readIdentity(dir)
	if r.snapshots, err = listSnapshots(filepath.Join(dir, snapshotsDir)); err != nil {
		return err
	}
	log := filepath.Join(dir, LogDir)
	if r.meta, err = readMetadata(log); err != nil {
		return err
	}
	paths, err := filepath.Glob(filepath.Join(log, "*.wal"))
	if len(r.snapshots) > 0 {
		paths = append(paths, filepath.Join(dir, snapshotsDir, r.snapshots[0].name, stateName))
	}
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil { // a missing one is found later
			r.total += info.Size()
		}
	}
	return err
}

// again is another pass, for the log.
func (r *readPass) again() *readPass {
	return &readPass{dir: r.dir, identity: r.identity, snapshots: r.snapshots, meta: r.meta, chain: chain{snapshotIndex: r.chain.snapshotIndex, held: r.chain.held}}
}

// at reports how far the file that is read now is read.
func (r *readPass) at(offset int64) {
	if r.progress != nil {
		r.progress(min(r.done+offset, r.total), r.total)
	}
}

// openSnapshot opens the newest snapshot; nil if there is none.
func (r *readPass) openSnapshot() (*snapshotFile, error) {
	if len(r.snapshots) == 0 {
		return nil, nil
	}
	nodeID := ""
	if r.identityErr == nil {
		nodeID = r.identity.raftID()
	}
	file, err := openSnapshot(filepath.Join(r.dir, snapshotsDir), r.snapshots[0], nodeID)
	if err != nil {
		return nil, err
	}
	r.chain.snapshotIndex, file.progress = r.snapshots[0].index, r.at
	return file, nil
}

// log reads the log, unless a leader's snapshot has replaced it and a crash has kept the node from removing it.
func (r *readPass) log(visit func(*Entry) error) error {
	if r.chain.installed = r.meta.number("qiao-installed"); r.chain.installed != 0 && r.chain.installed == r.chain.snapshotIndex &&
		len(r.meta.Log.Segments) > 0 && r.meta.Log.Segments[0].MinIndex <= r.chain.snapshotIndex {
		return nil
	}
	if len(r.snapshots) > 0 {
		r.done = r.snapshotBytes()
	}
	var file *segmentFile
	s := &scan{dir: filepath.Join(r.dir, LogDir), chain: &r.chain, visit: func(f *segmentFile, offset int64, e *Entry) error {
		if file != nil && file != f {
			r.done += file.size
		}
		file = f
		r.at(offset)
		return visit(e)
	}}
	err := s.read(&r.meta)
	if err == nil {
		r.torn, r.done = s.torn, r.total
		r.at(0)
	}
	return err
}

func (r *readPass) snapshotBytes() int64 {
	info, err := os.Stat(filepath.Join(r.dir, snapshotsDir, r.snapshots[0].name, stateName))
	if err != nil {
		return 0 // it was read a moment ago
	}
	return info.Size()
}

// timeOf is when an entry was appended; zero if that is not known.
func timeOf(e *Entry) (t time.Time) {
	if t.UnmarshalBinary(e.appended) != nil {
		return time.Time{}
	}
	return t
}
