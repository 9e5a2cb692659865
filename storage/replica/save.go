package replica

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc64"
	"io"
	"math"
	"os"
	"path/filepath"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/disk"
	"github.com/qiao-tx/qiao/storage/journal"
	"github.com/qiao-tx/qiao/storage/quorum"
)

// Saved is an open snapshot file, which can be read once. It contains the store's state at one moment, in the format
// that memory.Store restores. The caller must close it, because the store does not delete the file until then.
type Saved struct {
	At time.Time // the time of the state in the snapshot
	// base describes the last log entry that the snapshot covers.
	base journal.Base
	file *os.File
	in   *bufio.Reader // positioned at the state, after the header
	sum  hash.Hash64   // checksum of all bytes read so far
	// onClose is called by Close, and allows the store to delete the file.
	onClose func()
}

// Save returns a snapshot of the store's current state, for a backup. Unless the newest snapshot is already current, it
// writes a new snapshot, just as the store does periodically. Batches continue to be applied meanwhile. On a follower,
// the snapshot contains the entries that the node has applied.
func (s *Store) Save() (*Saved, error) {
	if s.diskReserve.Low() {
		return nil, fmt.Errorf("%w: it has no room for the snapshot that a backup is made from; make room, or ask another node", storage.ErrFull)
	}
	errNoState := fmt.Errorf("%w: this node has nothing yet", storage.ErrUnavailable)
	if s.Identity().Log == "" { // without a log, the Raft loop may not be running to handle the call
		return nil, errNoState
	}

	// Wait for a snapshot that covers wantIndex, the applied index at the time of the call. A snapshot that is already
	// being written may end earlier, so this can take more than one iteration.
	var wantIndex uint64
	for {
		var newest journal.Base
		var inProgress *pendingSnapshot
		err := s.callInLoop(context.Background(), func(n *quorum.Node) error {
			if wantIndex == 0 {
				wantIndex = n.Applied().Index
			}
			if s.snapshotInProgress == nil && n.Snapshot().Index < wantIndex {
				s.startSnapshot(n.Applied())
			}
			newest = n.Snapshot()
			inProgress = s.snapshotInProgress
			return nil
		})
		switch {
		case err != nil:
			return nil, err
		case wantIndex == 0:
			return nil, errNoState
		case newest.Index >= wantIndex:
			return s.openSnapshot(newest)
		}
		select {
		case <-inProgress.done:
		case <-s.loopEnded:
			return nil, s.unavailableError()
		}
		if disk.IsFull(inProgress.err) {
			return nil, fmt.Errorf("%w: it has no room for a snapshot: %w", storage.ErrFull, inProgress.err)
		}
	}
}

// openSnapshot opens the snapshot that ends at base, and protects its file from deletion until it is closed.
func (s *Store) openSnapshot(base journal.Base) (*Saved, error) {
	name := snapshotName(base)
	s.readers.add(name, 1)
	return openSnapshot(s.snapshotPath(base), sync.OnceFunc(func() { s.readers.add(name, -1) }))
}

// Content implements links.Node.
func (p *linksAdapter) Content(m *raftpb.Snapshot) (io.ReadCloser, error) {
	f, err := (*Store)(p).openSnapshot(baseOf(m))
	if err != nil {
		return nil, err
	}
	wholeFile := io.NewSectionReader(f.file, 0, math.MaxInt64) // including the header and the checksum
	return struct {
		io.Reader
		io.Closer
	}{wholeFile, f}, nil
}

// openSnapshot opens a snapshot file and reads its header. onClose is called when the result is closed, or if opening
// fails.
func openSnapshot(path string, onClose func()) (*Saved, error) {
	file, err := os.Open(path)
	if err != nil {
		onClose()
		return nil, err
	}
	f := &Saved{file: file, sum: crc64.New(crc64.MakeTable(crc64.ECMA)), onClose: onClose}
	if err := f.readHeader(); err != nil {
		return nil, errors.Join(f.damageError(err), f.Close())
	}
	return f, nil
}

func (f *Saved) damageError(cause error) error {
	return fmt.Errorf("%w: snapshot %s: %w", ErrDamaged, filepath.Base(f.file.Name()), cause)
}

// maxBaseBytes limits the encoded journal.Base in a snapshot's header, so that a damaged length cannot cause a huge
// allocation.
const maxBaseBytes = 1 << 16

// readHeader reads the header of the file, and leaves f.in positioned at the state.
func (f *Saved) readHeader() error {
	info, err := f.file.Stat()
	if err != nil {
		return err
	}
	beforeChecksum := io.LimitReader(f.file, info.Size()-crc64.Size)
	f.in = bufio.NewReaderSize(io.TeeReader(beforeChecksum, f.sum), 1<<16)

	mark := make([]byte, len(snapshotMark))
	if _, err := io.ReadFull(f.in, mark); err != nil {
		return err
	}
	if string(mark) != snapshotMark {
		return fmt.Errorf("it does not begin with %q", snapshotMark)
	}

	millis, err := binary.ReadUvarint(f.in)
	if err != nil {
		return err
	}
	f.At = time.UnixMilli(int64(millis))

	length, err := binary.ReadUvarint(f.in)
	if err != nil {
		return errors.Join(err, io.ErrUnexpectedEOF)
	}
	if length > maxBaseBytes {
		return io.ErrUnexpectedEOF
	}
	encodedBase := make([]byte, length)
	_, err = io.ReadFull(f.in, encodedBase)
	if err != nil {
		return err
	}
	f.base, err = journal.ParseBase(encodedBase)
	return err
}

// verifyChecksum reads the rest of the file, and verifies its checksum.
func (f *Saved) verifyChecksum() error {
	if _, err := io.Copy(io.Discard, f.in); err != nil {
		return f.damageError(err)
	}
	want := make([]byte, crc64.Size)
	if _, err := io.ReadFull(f.file, want); err != nil {
		return f.damageError(err)
	}
	if string(want) != string(f.sum.Sum(nil)) {
		return f.damageError(errors.New("its checksum is not that of its content"))
	}
	return nil
}

// WriteTo implements io.WriterTo, and may be called only once. The checksum is verified last, so damage is reported
// after the data has been written to w.
func (f *Saved) WriteTo(w io.Writer) (int64, error) {
	n, err := io.Copy(w, struct{ io.Reader }{f.in}) // hide the reader's WriteTo, which would write larger pieces
	if err != nil {
		return n, err
	}
	return n, f.verifyChecksum()
}

// Close closes the file, and allows the store to delete the snapshot.
func (f *Saved) Close() error {
	f.onClose()
	return f.file.Close()
}

// readSnapshot passes the state in a snapshot file to restore, and verifies the checksum of the whole file. It returns
// the snapshot's last entry and its time.
func readSnapshot(path string, restore func(io.Reader) error) (base journal.Base, at time.Time, err error) {
	f, err := openSnapshot(path, func() {})
	if err != nil {
		return base, at, err
	}
	defer f.Close()
	restoreErr := restore(f.in)
	if err := f.verifyChecksum(); err != nil { // prefer a checksum error: it explains why restore failed
		return f.base, f.At, err
	}
	if restoreErr != nil {
		return f.base, f.At, f.damageError(restoreErr)
	}
	return f.base, f.At, nil
}

// readNewestSnapshot calls readSnapshot on the newest snapshot in dir, after leaving out the newest skip snapshots. If
// there is no such snapshot, it returns zero values and no error.
func readNewestSnapshot(dir string, skip int, restore func(io.Reader) error) (base journal.Base, at time.Time, err error) {
	names, err := listSnapshots(dir)
	if err != nil {
		return base, at, err
	}
	if skip >= len(names) {
		return base, at, nil
	}
	base, at, err = readSnapshot(filepath.Join(dir, names[skip]), restore)
	if err != nil {
		err = fmt.Errorf("%w; first move this file elsewhere and try again, as the log may have all since the snapshot before it, or since the beginning", err)
	}
	return base, at, err
}
