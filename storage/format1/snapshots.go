package format1

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/bounded"
)

const (
	snapshotsDir = "snapshots"
	tmpSuffix    = ".tmp" // suffix of a snapshot directory that is being written or deleted
	stateName    = "state.bin"
)

// snapshotName is the parsed name of a snapshot's directory, which has the form "term-index-millis".
type snapshotName struct {
	name        string
	term, index uint64
	millis      int64
}

// listSnapshots lists the snapshots in dir, newest first. It relies on the directories' names, because a directory gets
// its final name only when its snapshot is complete.
func listSnapshots(dir string) ([]snapshotName, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the snapshots: %w", err)
	}
	var names []snapshotName
	for _, entry := range entries {
		s := snapshotName{name: entry.Name()}
		n, _ := fmt.Sscanf(s.name, "%d-%d-%d", &s.term, &s.index, &s.millis)
		if n == 3 && entry.IsDir() && !strings.HasSuffix(s.name, tmpSuffix) {
			names = append(names, s)
		}
	}
	slices.SortFunc(names, func(a, b snapshotName) int {
		return cmp.Or(cmp.Compare(b.term, a.term), cmp.Compare(b.index, a.index), cmp.Compare(b.millis, a.millis))
	})
	return names, nil
}

// snapshotMeta is the content of a snapshot's meta.json.
type snapshotMeta struct {
	ID                 string
	Index, Term        uint64
	Configuration      struct{ Servers []server }
	ConfigurationIndex uint64
	Size               int64
	CRC                []byte
}

// server is a cluster member in hashicorp/raft's format.
type server struct {
	// Suffrage is 0 for a voting member.
	Suffrage    int
	ID, Address string
}

// describes reports whether meta.json is consistent with the snapshot's name, and lists nodeID as a voter. An empty
// nodeID matches any node. This check is needed because the file has no checksum.
func (m *snapshotMeta) describes(s snapshotName, nodeID string) bool {
	if m.ID != s.name || m.Term != s.term || m.Index != s.index {
		return false
	}
	if m.ConfigurationIndex == 0 || m.ConfigurationIndex > m.Index {
		return false
	}
	isNodeAsVoter := func(s server) bool { return (nodeID == "" || s.ID == nodeID) && s.Suffrage == 0 }
	return slices.ContainsFunc(m.Configuration.Servers, isNodeAsVoter)
}

// snapshotFile reads the content of a snapshot, and computes its checksum on the way.
type snapshotFile struct {
	*os.File
	name      string
	meta      snapshotMeta
	bytesRead int64
	sum       hash.Hash64
	// progress, if not nil, is called with the number of bytes read so far.
	progress func(offset int64)
}

// openSnapshot opens snapshot s, and verifies that it belongs to the node nodeID. An empty nodeID matches any node.
func openSnapshot(dir string, s snapshotName, nodeID string) (*snapshotFile, error) {
	f := &snapshotFile{name: s.name, sum: crc64.New(crc64.MakeTable(crc64.ECMA))}
	badMeta := func(cause error) error {
		return errors.Join(fmt.Errorf("%w: meta.json of snapshot %s cannot be read or describes another", ErrDamaged, s.name), cause)
	}
	text, err := bounded.Text.ReadFile(filepath.Join(dir, s.name, "meta.json"))
	if err != nil {
		return nil, badMeta(err)
	}
	if err := json.Unmarshal(text, &f.meta); err != nil {
		return nil, badMeta(err)
	}
	if !f.meta.describes(s, nodeID) {
		return nil, badMeta(nil)
	}

	f.File, err = os.Open(filepath.Join(dir, s.name, stateName))
	if err != nil {
		return nil, fmt.Errorf("%w: snapshot %s: %w", ErrDamaged, s.name, err)
	}
	return f, nil
}

func (f *snapshotFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	f.sum.Write(p[:n])
	f.bytesRead += int64(n)
	if f.progress != nil {
		f.progress(f.bytesRead)
	}
	return n, err
}

// check reads the rest of the file, and compares its size and checksum with meta.json.
func (f *snapshotFile) check() error {
	if _, err := io.Copy(io.Discard, onlyReader{f}); err != nil {
		return fmt.Errorf("read snapshot %s: %w", f.name, err)
	}
	if f.bytesRead != f.meta.Size || !bytes.Equal(f.sum.Sum(nil), f.meta.CRC) {
		return fmt.Errorf("%w: snapshot %s: it has %d bytes with checksum %x, %d with %x were written",
			ErrDamaged, f.name, f.bytesRead, f.sum.Sum(nil), f.meta.Size, f.meta.CRC)
	}
	return nil
}

// onlyReader hides all methods except Read. Otherwise io.Copy would use the file's WriteTo, and bypass the checksum.
type onlyReader struct{ io.Reader }

const snapshotMagic = "qiao snapshot 1\n"

// readSnapshotHead reads the header that precedes the state in a snapshot. It
// returns the index and checksum of the last log entry with changes that the
// snapshot includes.
func readSnapshotHead(in io.Reader) (entryMark, error) {
	var head [len(snapshotMagic) + 8 + 4]byte // the magic text, the index and the checksum
	if _, err := io.ReadFull(in, head[:]); err != nil {
		return entryMark{}, fmt.Errorf("read the head of a snapshot: %w", err)
	}
	if string(head[:len(snapshotMagic)]) != snapshotMagic {
		return entryMark{}, fmt.Errorf("the snapshot does not begin with %q: written by another version of the program", snapshotMagic)
	}
	numbers := head[len(snapshotMagic):]
	return entryMark{index: binary.LittleEndian.Uint64(numbers), checksum: binary.LittleEndian.Uint32(numbers[8:])}, nil
}
