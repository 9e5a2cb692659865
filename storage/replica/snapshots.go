package replica

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/qiao-tx/qiao/storage/disk"
	"github.com/qiao-tx/qiao/storage/journal"
	"github.com/qiao-tx/qiao/storage/memory"
	"github.com/qiao-tx/qiao/storage/quorum"
)

// A snapshot file contains, in this order:
//   - snapshotMark
//   - the time of the state in Unix milliseconds, as a uvarint
//   - the length of the next item, as a uvarint
//   - a journal.Base, which describes the last log entry that the snapshot covers
//   - the state, as storage/memory writes it
//   - a CRC-64 of all the above
//
// The file has the suffix ".unfinished" while it is written, and gets its final name when it is complete.
const (
	snapshotsDir     = "snapshots"
	snapshotMark     = "qiao snapshot 2\n"
	snapshotSuffix   = ".snapshot"
	unfinishedSuffix = ".unfinished"
	keptSnapshots    = 2 // the previous snapshot is kept as a fallback for operators
)

func (s *Store) snapshotDir() string { return filepath.Join(s.config.Dir, snapshotsDir) }

func (s *Store) snapshotPath(b journal.Base) string {
	return filepath.Join(s.snapshotDir(), snapshotName(b))
}

func snapshotName(b journal.Base) string {
	return fmt.Sprintf("%016x-%016x%s", b.Index, b.Term, snapshotSuffix)
}

// pendingSnapshot is a snapshot that is being written.
type pendingSnapshot struct {
	done chan struct{}
	err  error // valid once done is closed
}

// snapshotRetryDelay is how long the store waits before it tries again to write a snapshot for which there was no
// space.
const snapshotRetryDelay = time.Minute

// startSnapshot captures the current state, which ends at the entry base, and writes it to a file in the background.
// When the file is complete, the log is compacted. It must be called on the Raft loop, and only while
// s.snapshotInProgress is nil.
func (s *Store) startSnapshot(base journal.Base) {
	coveredLogBytes := s.bytesSinceSnapshot
	at := time.Now()
	content, _ := s.Content() // cannot fail, because no other snapshot is open
	if latest := content.Latest(); s.leadership.Load() == nil && latest > 0 {
		at = time.UnixMilli(latest) // a follower's state may be old: the cluster may have moved on without it
	}

	pending := &pendingSnapshot{done: make(chan struct{})}
	s.snapshotInProgress = pending
	s.running.Go(func() {
		pending.err = writeSnapshot(s.snapshotDir(), base, at, func(to io.Writer) error {
			return content.Write(&throttledWriter{
				to:           to,
				pause:        func() { s.pause(snapshotPause) },
				dir:          s.dir.path,
				minFreeBytes: 2 * s.config.SegmentBytes,
			})
		})
		content.Release() // release first, because the loop may start the next snapshot immediately
		if pending.err == nil {
			s.dropOldSnapshots()
		}
		s.inbox.call(func(n *quorum.Node) {
			s.snapshotInProgress = nil
			switch {
			case disk.IsFull(pending.err): // try again later; the next snapshot covers these entries too
				s.bytesSinceSnapshot += coveredLogBytes
				s.snapshotRetryAt = clock() + snapshotRetryDelay
				s.config.Logger.Warn("the disk has no room for a snapshot, and the log grows until it has: make room",
					"dir", s.dir.path, "tries again in", snapshotRetryDelay, "cause", pending.err)
			case pending.err != nil:
				s.fail(fmt.Errorf("write a snapshot: %w", pending.err))
			default:
				if err := n.Compact(base); err != nil {
					s.fail(err)
				}
			}
			close(pending.done)
		})
	})
}

// snapshotPause is the pause after each 64 KiB of a snapshot, which take about 1 ms to write. It leaves CPU time and
// disk bandwidth to the log.
const snapshotPause = 2 * time.Millisecond

// throttledWriter writes a snapshot slowly, and aborts it before it uses up the disk space that the log needs.
type throttledWriter struct {
	to io.Writer
	// pause is called after each write.
	pause func()
	dir   string
	// minFreeBytes is the number of bytes that must stay free on the disk.
	minFreeBytes int64
	// uncheckedBytes counts the bytes written since free space was last checked.
	uncheckedBytes int
}

// spaceCheckBytes is the number of bytes written between two checks of the free disk space. A smaller snapshot is never
// checked, because it frees more space than it takes.
const spaceCheckBytes = 16 << 20

func (w *throttledWriter) Write(b []byte) (int, error) {
	w.uncheckedBytes += len(b)
	if w.uncheckedBytes >= spaceCheckBytes {
		w.uncheckedBytes = 0
		if free, err := disk.FreeBytes(w.dir); err == nil && free < w.minFreeBytes {
			// if the check itself fails, the next write reveals a full disk
			return 0, syscall.ENOSPC
		}
	}
	defer w.pause()
	return w.to.Write(b)
}

// writeSnapshot durably writes a snapshot file whose last entry is base. writeState writes the state, and at is the
// time of that state.
func writeSnapshot(dir string, base journal.Base, at time.Time, writeState func(io.Writer) error) error {
	path := filepath.Join(dir, snapshotName(base))
	file, err := os.Create(path + unfinishedSuffix)
	if err != nil {
		return err
	}
	err = encodeSnapshot(file, base, at, writeState)
	err = errors.Join(err, file.Sync(), file.Close())
	if err != nil {
		return errors.Join(err, os.Remove(path+unfinishedSuffix)) // the log may need the space
	}
	if err := os.Rename(path+unfinishedSuffix, path); err != nil {
		return err
	}
	return disk.SyncNames(dir)
}

// encodeSnapshot writes the header, the state and their checksum to file.
func encodeSnapshot(file *os.File, base journal.Base, at time.Time, writeState func(io.Writer) error) error {
	sum := crc64.New(crc64.MakeTable(crc64.ECMA))
	out := io.MultiWriter(disk.Paced(file), sum)
	if _, err := out.Write(snapshotHeader(base, at)); err != nil {
		return err
	}
	if err := writeState(out); err != nil {
		return err
	}
	_, err := file.Write(sum.Sum(nil))
	return err
}

// snapshotHeader encodes the part of a snapshot file that precedes the state.
func snapshotHeader(base journal.Base, at time.Time) []byte {
	encodedBase := base.Append(nil)
	header := binary.AppendUvarint([]byte(snapshotMark), uint64(at.UnixMilli()))
	header = binary.AppendUvarint(header, uint64(len(encodedBase)))
	return append(header, encodedBase...)
}

// listSnapshots returns the file names of the complete snapshots in dir, newest first.
func listSnapshots(dir string) ([]string, error) {
	entries, err := disk.ReadDir(dir) // sorted by name, and therefore by index
	var names []string
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), snapshotSuffix) {
			names = append(names, e.Name())
		}
	}
	slices.Reverse(names)
	return names, err
}

// dropOldSnapshots deletes all but the newest snapshots. The Raft loop and the goroutine that writes a snapshot may call it
// concurrently. A file that cannot be deleted now, such as a file that is being sent on Windows, is deleted by a later
// call.
func (s *Store) dropOldSnapshots() {
	names, err := listSnapshots(s.snapshotDir())
	s.readers.mu.Lock()
	defer s.readers.mu.Unlock()
	for _, name := range names[min(keptSnapshots, len(names)):] {
		if s.readers.countByName[name] > 0 {
			continue // still being read; a later call deletes it
		}
		if removeErr := s.remover.Remove(filepath.Join(s.snapshotDir(), name)); !errors.Is(removeErr, fs.ErrNotExist) {
			err = errors.Join(err, removeErr)
		}
	}
	if err != nil {
		s.config.Logger.Warn("old snapshots cannot be removed now", "cause", err)
	}
}

// snapshotReaders counts the open readers of each snapshot, by file name. The count is per file because a backup may take
// hours, and the other old snapshots must not fill the disk meanwhile.
type snapshotReaders struct {
	mu          sync.Mutex
	countByName map[string]int
}

func (r *snapshotReaders) add(name string, delta int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.countByName == nil {
		r.countByName = map[string]int{}
	}
	r.countByName[name] += delta
	if r.countByName[name] == 0 {
		delete(r.countByName, name)
	}
}

// loadNewestSnapshot deletes unfinished snapshot files, and loads the newest snapshot into the state, if there is a snapshot.
func (s *Store) loadNewestSnapshot() error {
	entries, err := disk.ReadDir(s.snapshotDir())
	for _, e := range entries {
		switch filepath.Ext(e.Name()) { // files that an operator has renamed are left alone
		case unfinishedSuffix, ".arrived": // an earlier release used ".arrived" for received snapshots
			err = errors.Join(err, os.Remove(filepath.Join(s.snapshotDir(), e.Name())))
		}
	}
	if err != nil {
		return err
	}
	s.startupSnapshot, _, err = readNewestSnapshot(s.snapshotDir(), 0, s.state.Restore)
	if err != nil {
		return err
	}
	if s.startupSnapshot.Index == 0 {
		return nil // there is no snapshot
	}
	s.observer.Restored(s.startupSnapshot.Index)
	// The previous process may have ended before the snapshot's name was durable. Sync it now, because the log may be
	// about to drop the entries that this snapshot covers.
	return s.config.syncNames(s.snapshotDir())
}

// receivedSnapshot is a snapshot from another node that waits to be installed, together with its decoded state. The
// state is decoded outside the Raft loop, because a million transactions would block the loop for seconds.
type receivedSnapshot struct {
	base  journal.Base
	path  string
	state *memory.Store
}

// receiveSnapshot stores the content of another node's snapshot in a temporary file, and decodes it. The Raft message
// that announces the snapshot reaches the loop afterwards, and leads to install.
func (s *Store) receiveSnapshot(base journal.Base, content io.Reader) error {
	file, err := os.CreateTemp(s.snapshotDir(), "*"+unfinishedSuffix) // the same snapshot may arrive twice concurrently
	if err != nil {
		return err
	}
	received := receivedSnapshot{base: base, path: file.Name(), state: memory.New()}
	// No space is reserved here, because the old snapshots and the log free more space than the new snapshot takes.
	_, err = io.Copy(disk.Paced(file), content)
	err = errors.Join(err, file.Sync(), file.Close())
	if err != nil {
		return errors.Join(err, os.Remove(received.path))
	}
	if err := s.decodeReceived(&received); err != nil {
		return errors.Join(err, os.Remove(received.path))
	}
	s.inbox.call(func(*quorum.Node) { s.receivedSnapshots = append(s.receivedSnapshots, received) })
	return nil
}

// decodeReceived decodes a received snapshot into received.state. It returns an error if the file is damaged, or does
// not end with the announced entry. Only one snapshot is decoded at a time.
func (s *Store) decodeReceived(received *receivedSnapshot) error {
	s.decodeSnapshotMu.Lock()
	defer s.decodeSnapshotMu.Unlock()
	base, _, err := readSnapshot(received.path, received.state.Restore)
	if errors.Is(err, memory.ErrBadSnapshot) {
		// The file is intact, but comes from a later version of the program. Fail, or the leader would send it again
		// and again.
		s.fail(err)
	}
	if err != nil {
		return err
	}
	if !bytes.Equal(base.Append(nil), received.base.Append(nil)) { // compare the encodings, which include the members
		return fmt.Errorf("%w: the snapshot ends with entry %d of term %d, and was announced with entry %d of term %d or other members",
			journal.ErrDamaged, base.Index, base.Term, received.base.Index, received.base.Term)
	}
	return nil
}

// install replaces the state with the received snapshot that ends at base. It also gives the file its final name, so
// that the next start begins from this snapshot.
func (s *Store) install(base journal.Base) error {
	i := slices.IndexFunc(s.receivedSnapshots, func(a receivedSnapshot) bool { return a.base.Index == base.Index && a.base.Term == base.Term })
	if i < 0 {
		return errors.New("it has not arrived")
	}
	if err := os.Rename(s.receivedSnapshots[i].path, s.snapshotPath(base)); err != nil {
		return err
	}
	if err := s.config.syncNames(s.snapshotDir()); err != nil {
		return err
	}
	s.awaitApplied()
	s.state.Become(s.receivedSnapshots[i].state)
	s.observer.Restored(base.Index)
	s.dropOldSnapshots()
	return nil
}

// dropStaleSnapshots discards the received snapshots that end at or before the applied index. They have either been
// installed, or are no longer needed.
func (s *Store) dropStaleSnapshots(applied uint64) {
	s.receivedSnapshots = slices.DeleteFunc(s.receivedSnapshots, func(a receivedSnapshot) bool {
		if a.base.Index > applied {
			return false
		}
		_ = s.remover.Remove(a.path) // the file is gone if the snapshot was installed
		return true
	})
}
