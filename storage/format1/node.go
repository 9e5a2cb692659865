package format1

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"
)

// Text is the content of the file "format" in a directory of format 1.
const Text = "qiao data directory 1\n"

// LogDir is the subdirectory with the log.
const LogDir = "log"

// Place is a position in the Raft log.
type Place struct{ Index, Term uint64 }

// Node is the Raft state read from a format 1 data directory. The snapshot and the entries are not kept in memory;
// [Node.State] and [Node.EntriesAfter] read them again.
type Node struct {
	Identity
	// Term is the latest term that the node knows.
	Term uint64
	// VotedFor is the name of the member that got this node's vote in Term. For a standalone node, the name is
	// Identity.NodeID. VotedFor is empty if the node has not voted, and Unknown if it voted for a node that is not a
	// member.
	VotedFor string
	// Joined is false for a cluster node that started with an empty directory, and has not received the log from a
	// leader yet. Such a node may be the replacement for a node that lost its disk. Its empty log must therefore not
	// count in decisions about the data that the other nodes have stored.
	Joined bool
	// Members lists the cluster's members. A standalone node is its own only member.
	Members []Member
	// Snapshot is the position of the newest snapshot, or zero if there is none. Last is the position of the last log
	// entry, or equal to Snapshot if no entry follows the snapshot.
	Snapshot, Last Place
	// SnapshotAt is when the snapshot was taken.
	SnapshotAt time.Time
	// SnapshotBytes is the size of the snapshot. LogBytes is the total size of the data in the entries after it.
	SnapshotBytes, LogBytes int64
	// Entries is the number of entries after the snapshot.
	Entries int

	dir  string
	pass readPass
}

// Unknown is the value of Node.VotedFor for a vote that went to none of the members.
const Unknown = "?"

// Open reads and verifies a whole data directory, without modifying it. No other process may have the directory open.
// If progress is not nil, Open calls it with the number of bytes read so far and the total. If the directory is
// corrupt, the error wraps ErrDamaged and gives the location.
func Open(dir string, progress func(done, total int64)) (*Node, error) {
	n := &Node{dir: dir}
	if err := n.pass.begin(dir, progress); err != nil {
		return nil, err
	}
	if n.pass.identityErr != nil {
		return nil, n.pass.identityErr
	}
	n.Identity = n.pass.identity
	if err := n.scanSnapshot(); err != nil {
		return nil, err
	}
	if err := n.pass.scanLog(n.recordEntry); err != nil {
		return nil, err
	}
	return n, n.readTermAndVote()
}

// scanSnapshot verifies the newest snapshot, if there is one, and records its position, size and members.
func (n *Node) scanSnapshot() error {
	file, err := n.pass.openSnapshot()
	if file == nil {
		return err
	}
	defer file.Close()
	n.pass.chain.snapshotMark, err = readSnapshotHead(file)
	if err != nil {
		return fmt.Errorf("%w: snapshot %s: %w", ErrDamaged, file.name, err)
	}
	n.Snapshot = Place{file.meta.Index, file.meta.Term}
	n.SnapshotBytes = file.meta.Size
	n.SnapshotAt = time.UnixMilli(n.pass.snapshots[0].millis)
	n.Last = n.Snapshot
	n.Members = membersOf(file.meta.Configuration.Servers)
	return file.check()
}

// recordEntry updates n's members, last position and counters for one log entry.
func (n *Node) recordEntry(e *Entry) (err error) {
	if e.Kind == configuration {
		if e.Index > 1 { // Only the log's first entry may list the members.
			return fmt.Errorf("%w: %w", ErrDamaged, errMembersChanged)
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

// readTermAndVote reads the term and the vote from the metadata, and verifies that they are consistent with the log.
func (n *Node) readTermAndVote() error {
	meta := &n.pass.meta
	n.Term = meta.number("CurrentTerm")
	n.Joined = n.Node == "" || len(meta.Stable["qiao-joined"]) > 0 // A standalone node has no name, and nothing to join.
	if n.Last.Index == 0 && n.Term > 1 {
		return fmt.Errorf("%w: the log is empty, though its term is %d already", ErrDamaged, n.Term)
	}
	if n.Term < n.Last.Term {
		return fmt.Errorf("%w: the log ends in term %d, and its metadata knows none after %d: it is older, or lost", ErrDamaged, n.Last.Term, n.Term)
	}
	if n.Last.Index > 0 && len(n.Members) == 0 {
		return fmt.Errorf("%w: the log does not begin with its members", ErrDamaged)
	}

	// A vote from an earlier term no longer counts.
	voted := string(meta.Stable["LastVoteCand"])
	if voted != "" && meta.number("LastVoteTerm") == n.Term {
		n.VotedFor = Unknown
		for _, m := range n.Members {
			if m.Address == voted || m.Name == voted {
				n.VotedFor = m.Name
			}
		}
	}
	return nil
}

// State returns a reader for the newest snapshot, in the format of memory.Store.Restore. The checksum is verified at
// the end: if the snapshot is damaged, the last Read returns an error instead of io.EOF.
func (n *Node) State() (io.ReadCloser, error) {
	file, err := n.pass.newPass().openSnapshot()
	if file == nil {
		return nil, errors.Join(err, errors.New("there is no snapshot"))
	}
	if _, err := readSnapshotHead(file); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &snapshotReader{file}, nil
}

// snapshotReader reads a snapshot, and verifies its checksum at the end of the file.
type snapshotReader struct{ file *snapshotFile }

func (s *snapshotReader) Read(p []byte) (int, error) {
	n, err := s.file.Read(p)
	if err == io.EOF {
		if damage := s.file.check(); damage != nil {
			err = damage
		}
	}
	return n, err
}

func (s *snapshotReader) Close() error { return s.file.Close() }

// EntriesAfter calls visit for each log entry after index, in order. The entry is valid only until visit returns.
func (n *Node) EntriesAfter(index uint64, visit func(*Entry) error) error {
	return n.pass.newPass().scanLog(func(e *Entry) error {
		if e.Index <= index {
			return nil
		}
		return visit(e)
	})
}

// readPass holds the state of one sequential read of a directory: first the small files, then the snapshot, and then
// the log.
type readPass struct {
	dir      string
	identity Identity
	// identityErr is kept instead of returned, so that Read can recover the transactions even if identity.json is
	// damaged.
	identityErr error
	snapshots   []snapshotName
	meta        metadata
	chain       chain
	progress    func(done, total int64)
	done, total int64
	// tornBytes is the size of an incomplete last append.
	tornBytes int64
}

// begin loads the node's identity, the list of snapshots and the log's metadata. It also adds up the file sizes for
// progress reports.
func (r *readPass) begin(dir string, progress func(done, total int64)) (err error) {
	r.dir = dir
	r.progress = progress
	r.identity, r.identityErr = readIdentity(dir)
	r.snapshots, err = listSnapshots(filepath.Join(dir, snapshotsDir))
	if err != nil {
		return err
	}
	log := filepath.Join(dir, LogDir)
	r.meta, err = readMetadata(log)
	if err != nil {
		return err
	}
	paths, err := filepath.Glob(filepath.Join(log, "*.wal"))
	if len(r.snapshots) > 0 {
		paths = append(paths, filepath.Join(dir, snapshotsDir, r.snapshots[0].name, stateName))
	}
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil { // a missing file is reported later
			r.total += info.Size()
		}
	}
	return err
}

// newPass returns a new pass over the same directory, without progress reports. It reuses the metadata that r has loaded.
func (r *readPass) newPass() *readPass {
	return &readPass{
		dir: r.dir, identity: r.identity, snapshots: r.snapshots, meta: r.meta,
		chain: chain{snapshotIndex: r.chain.snapshotIndex, snapshotMark: r.chain.snapshotMark},
	}
}

// reportProgress reports progress, given the offset in the file that is being read.
func (r *readPass) reportProgress(offset int64) {
	if r.progress != nil {
		r.progress(min(r.done+offset, r.total), r.total)
	}
}

// openSnapshot opens the newest snapshot. It returns nil if there is none.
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
	r.chain.snapshotIndex = r.snapshots[0].index
	file.progress = r.reportProgress
	return file, nil
}

// scanLog verifies the log, and calls visit for each entry. It skips an obsolete log, which remains if the node installed a
// leader's snapshot and crashed before it deleted its old entries.
func (r *readPass) scanLog(visit func(*Entry) error) error {
	r.chain.installedIndex = r.meta.number("qiao-installed")
	segments := r.meta.Log.Segments
	snapshotIsInstalled := r.chain.installedIndex != 0 && r.chain.installedIndex == r.chain.snapshotIndex
	hasOldEntries := len(segments) > 0 && segments[0].MinIndex <= r.chain.snapshotIndex
	if snapshotIsInstalled && hasOldEntries {
		return nil
	}

	if len(r.snapshots) > 0 {
		r.done = r.snapshotBytes()
	}
	var current *segmentFile
	visitWithProgress := func(f *segmentFile, offset int64, e *Entry) error {
		if current != nil && current != f {
			r.done += current.size
		}
		current = f
		r.reportProgress(offset)
		return visit(e)
	}
	s := &logScanner{dir: filepath.Join(r.dir, LogDir), chain: &r.chain, visit: visitWithProgress}
	if err := s.read(&r.meta); err != nil {
		return err
	}

	r.tornBytes = s.tornBytes
	r.done = r.total
	r.reportProgress(0)
	return nil
}

func (r *readPass) snapshotBytes() int64 {
	info, err := os.Stat(filepath.Join(r.dir, snapshotsDir, r.snapshots[0].name, stateName))
	if err != nil {
		return 0 // unlikely, because the file was read a moment ago
	}
	return info.Size()
}

// appendTimeOf returns the time at which an entry was appended, or the zero time if it is unknown.
func appendTimeOf(e *Entry) (t time.Time) {
	if t.UnmarshalBinary(e.appended) != nil {
		return time.Time{}
	}
	return t
}
