package format1

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/qiao-tx/qiao/internal/bounded"
)

// Identity is the content of identity.json, which distinguishes a node from all others.
type Identity struct {
	// NodeID is a random id, generated when the directory was created.
	NodeID string `json:"nodeId"`
	// WorkerID, from 0 to 1023, is a part of each transaction id that the node has generated.
	WorkerID int `json:"workerId"`
	// Epoch is the number of times that a server has started on this directory, beginning with 1.
	Epoch uint64 `json:"epoch"`
	// Cluster and Node are the names of the cluster and of this node. They are empty for a standalone node.
	Cluster string `json:"cluster,omitempty"`
	Node    string `json:"node,omitempty"`
}

const identityFile = "identity.json"

func (id *Identity) checksum() string {
	text := fmt.Sprintf("%s %d %d", id.NodeID, id.WorkerID, id.Epoch)
	if id.Node != "" {
		text += " " + id.Cluster + " " + id.Node
	}
	return fmt.Sprintf("%08x", crc32.Checksum([]byte(text), castagnoli))
}

// raftID returns the node's server id in hashicorp/raft.
func (id *Identity) raftID() string {
	if id.Node != "" {
		return id.Node
	}
	return id.NodeID
}

func readIdentity(dir string) (Identity, error) {
	text, err := bounded.Text.ReadFile(filepath.Join(dir, identityFile))
	if errors.Is(err, fs.ErrNotExist) {
		return Identity{}, fmt.Errorf("%w: read the node's identity: %w; restore the file from a copy of the directory", ErrDamaged, err)
	}
	if err != nil {
		return Identity{}, fmt.Errorf("read the node's identity: %w", err)
	}
	var record struct {
		Identity
		Checksum string `json:"checksum"` // absent in the oldest files
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields() // an unknown field means that a field's name is damaged
	if err := decoder.Decode(&record); err != nil {
		return Identity{}, fmt.Errorf("%w: %s: %w", ErrDamaged, identityFile, err)
	}
	if _, err := decoder.Token(); err != io.EOF {
		return Identity{}, fmt.Errorf("%w: %s: %w", ErrDamaged, identityFile, errors.New("something follows the identity"))
	}

	id := record.Identity
	validWorker := id.WorkerID >= 0 && id.WorkerID <= 1023
	if id.NodeID == "" || !validWorker || id.Epoch == 0 {
		return Identity{}, fmt.Errorf("%w: %s is incomplete: want nodeId, workerId from 0 to 1023, epoch", ErrDamaged, identityFile)
	}
	if want := id.checksum(); record.Checksum != "" && record.Checksum != want {
		return Identity{}, fmt.Errorf("%w: the checksum in %s is %s, its content has %s", ErrDamaged, identityFile, record.Checksum, want)
	}
	return id, nil
}
