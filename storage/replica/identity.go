package replica

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	random "math/rand/v2"
	"path/filepath"
	"strconv"

	"github.com/qiao-tx/qiao/internal/bounded"
	"github.com/qiao-tx/qiao/storage/disk"
)

// Identity distinguishes a node, and each start of that node, from all others. It is stored in identity.json in the
// data directory.
type Identity struct {
	// NodeID is the node's Raft id, in hexadecimal. It is chosen at random when the directory is created. A node that
	// has lost its disk gets a new id, so that it cannot vote as the node whose log and votes it has forgotten.
	NodeID string `json:"nodeId"`
	// WorkerID, from 0 to 1023, is part of the ids that the node gives to transactions. It is random.
	WorkerID int `json:"workerId"`
	// Epoch counts the starts on this directory, from 1.
	Epoch uint64 `json:"epoch"`
	// Cluster and Node are the names of the cluster and of this node. Both are empty for a standalone node.
	Cluster string `json:"cluster,omitempty"`
	Node    string `json:"node,omitempty"`
	// Log is the unique name of the replicated log to which this directory belongs. It is empty until the node has
	// created or joined a log.
	Log string `json:"log,omitempty"`
}

// identityRecord is the JSON structure of identity.json.
type identityRecord struct {
	Identity
	Checksum string `json:"checksum"`
}

// raftID returns NodeID as the integer that Raft uses, or 0 if there is no valid id.
func (id Identity) raftID() uint64 {
	n, _ := strconv.ParseUint(id.NodeID, 16, 64)
	return n
}

// lostLog reports whether the log of a standalone node once had entries and is now empty. last is the log's last index.
// The check does not apply to a cluster node, which may learn the log's name before it receives an entry.
func (id Identity) lostLog(last uint64) bool { return id.Node == "" && id.Log != "" && last == 0 }

var errLostLog = fmt.Errorf("%w: the files of the log are empty, and were not", ErrDamaged)

// formatRaftID formats a Raft id like Identity.NodeID.
func formatRaftID(id uint64) string { return strconv.FormatUint(id, 16) }

const (
	identityFile = "identity.json"
	workerIDs    = 1024
)

// newIdentity returns an identity with random ids. The Raft id is always odd: see noMember.
func newIdentity() Identity {
	return Identity{NodeID: formatRaftID(random.Uint64()>>1 | 1), WorkerID: random.IntN(workerIDs)}
}

// check returns ErrOtherNode unless the directory belongs to the node that c configures. c is nil for a standalone
// node. The directory of a standalone node is always accepted, so it can be turned into the directory of a cluster
// node.
func (id Identity) check(c *Cluster) error {
	wasStandalone := id.Node == ""
	isSameNode := c != nil && id.Node == c.Self && id.Cluster == c.Name
	switch {
	case wasStandalone, isSameNode:
		return nil
	case c == nil:
		return fmt.Errorf("%w: it is that of node %s of cluster %s; configure the cluster, or choose another directory", ErrOtherNode, id.Node, id.Cluster)
	default:
		return fmt.Errorf("%w: it is that of node %s of cluster %s, and this is node %s of cluster %s; choose that one's directory",
			ErrOtherNode, id.Node, id.Cluster, c.Self, c.Name)
	}
}

// readIdentity reads identity.json. A missing file or a wrong checksum is reported as ErrDamaged.
func readIdentity(path string) (Identity, error) {
	text, err := bounded.Text.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Identity{}, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if err != nil {
		return Identity{}, wrap("read the node's identity", err)
	}
	var record identityRecord
	err = json.Unmarshal(text, &record)
	// Encoding the identity again recomputes its checksum, so the comparison also verifies the checksum.
	intact := err == nil && bytes.Equal(bytes.TrimRight(text, "\n"), record.Identity.marshal())
	if !intact {
		return Identity{}, fmt.Errorf("%w: %s is not as it was written", ErrDamaged, identityFile)
	}
	return record.Identity, nil
}

// marshal returns the content of identity.json for id, including the checksum.
func (id Identity) marshal() []byte {
	content := fmt.Appendf(nil, "%q %d %d %q %q %q", id.NodeID, id.WorkerID, id.Epoch, id.Cluster, id.Node, id.Log)
	checksum := crc32.Checksum(content, crc32.MakeTable(crc32.Castagnoli))
	// cannot fail: only strings and numbers
	text, _ := json.MarshalIndent(identityRecord{id, fmt.Sprintf("%08x", checksum)}, "", "  ")
	return text
}

// loadIdentity reads the directory's identity, or creates an identity if the directory is new. It then increments the epoch
// and stores the result.
func (d *directory) loadIdentity(isNew bool, c *Cluster) error {
	id, err := readIdentity(filepath.Join(d.path, identityFile))
	if errors.Is(err, fs.ErrNotExist) && isNew {
		id = newIdentity()
	} else if err != nil {
		return err
	}
	if err := id.check(c); err != nil {
		return err
	}

	id.Epoch++
	if c != nil {
		id.Cluster = c.Name
		id.Node = c.Self
	}
	return d.storeIdentity(id)
}

func (d *directory) identity() Identity {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.id
}

// storeIdentity durably writes a new identity, and then makes it current. If the disk is too full for a new file, it overwrites
// the old file in place. The caller must hold d.mu, or be the only user of d.
func (d *directory) storeIdentity(id Identity) error {
	path := filepath.Join(d.path, identityFile)
	text := append(id.marshal(), '\n')
	err := disk.Replace(path, text)
	if disk.IsFull(err) {
		err = disk.Overwrite(path, text)
	}
	if err != nil {
		return wrap("write the node's identity", err)
	}
	d.id = id
	return nil
}

// updateIdentity calls f on a copy of the identity, and durably stores the result if f succeeds and has changed it.
func (d *directory) updateIdentity(f func(*Identity) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	updated := d.id
	if err := f(&updated); err != nil {
		return err
	}
	if updated == d.id {
		return nil
	}
	return d.storeIdentity(updated)
}

// join records that this node belongs to the named log. It fails if the node already belongs to a different log.
func (d *directory) join(log string) error {
	return d.updateIdentity(func(id *Identity) error {
		if id.Log != "" && id.Log != log {
			return errors.New("this node has the log of another cluster with the same name: give one of the two an empty data directory")
		}
		id.Log = log
		return nil
	})
}

// bootstrap calls createLog, and then records a new random name for that log. It does nothing if the node already
// belongs to a log.
func (d *directory) bootstrap(createLog func() error) error {
	return d.updateIdentity(func(id *Identity) error {
		if id.Log != "" {
			return nil
		}
		id.Log = rand.Text()
		return createLog()
	})
}
