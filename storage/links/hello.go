package links

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"
)

// Opening is the prefix of every connection between nodes. The server's listener passes connections that start with its
// first word, "qiao-raft", to Links.Serve.
//
// The number is the protocol version. Nodes with log format 1 speak version 1, which is a different protocol.
const Opening = "qiao-raft 2 "

// A node with log format 1 is recognized only to tell its operator how to upgrade.
const (
	format1Opening = "qiao-raft 1 "
	format1Refusal = "refused: " // the prefix of a refusal in protocol version 1
)

// Member identifies a node of the cluster by the name and address that operators gave it.
type Member struct {
	Name string `json:"name"`
	// Address is host:port, where the node accepts connections of all kinds.
	Address string `json:"address"`
}

// Hello is the handshake message in which a node identifies itself. The caller (the node that dials) sends Opening and
// its Hello as one line of JSON. The called node replies with its own Hello, which also says whether it accepts the
// connection.
type Hello struct {
	Member
	Cluster string `json:"cluster"`
	// ID is the Raft id of the node, which belongs to its data directory. A node that has lost its disk comes back with
	// a new ID.
	ID uint64 `json:"id"`
	// Log is the random name of the replicated log that the node holds. It distinguishes two clusters that have the
	// same name. It is empty if the node has not joined a log yet.
	Log string `json:"log,omitempty"`
	// Timeout is the election timeout. It must be the same on all nodes, because the leader lease depends on it.
	Timeout time.Duration `json:"timeout"`
	Duty    Duty          `json:"duty,omitempty"`
	// Process is a random id of the running process. It distinguishes two processes that claim to be the same node.
	Process string `json:"process"`
	features
	// Applied is the index of the last entry that the node has applied. HasLeader reports whether the node is the
	// leader or has recently heard from one.
	Applied   uint64 `json:"applied,omitempty"`
	HasLeader bool   `json:"hasLeader,omitempty"`

	// To is the name of the node that the caller wants to reach.
	To string `json:"to,omitempty"`
	// Snapshot is true if the connection will carry one snapshot instead of a stream of messages.
	Snapshot bool `json:"snapshot,omitempty"`
	// Refused is set in a reply that rejects the connection, and gives the reason.
	Refused string `json:"refused,omitempty"`
	// Stranger is true if the reason for the refusal is that the caller is not a member of the cluster.
	Stranger bool `json:"stranger,omitempty"`
	// Voters maps the name of each voting node to its ID. It is set in replies, and is empty if the replying node has
	// not received any of the log yet.
	Voters map[string]uint64 `json:"voters,omitempty"`
}

// features lists the abilities that a node must announce to be admitted. Links sets them in its own Hello.
type features struct {
	// SharedLocks reports whether the node can read entries and snapshots that contain shared row locks.
	SharedLocks bool `json:"sharedLocks,omitempty"`
	// LockGroups reports whether the node can also read entries and snapshots that contain named lock groups.
	LockGroups bool `json:"lockGroups,omitempty"`
	// TracksReads reports whether the node, when it leads, checks the writes of transactions against their reads.
	TracksReads bool `json:"tracksReads,omitempty"`
}

var allFeatures = features{SharedLocks: true, LockGroups: true, TracksReads: true}

// Duty is the mode in which a node runs. A node either serves transactions, or takes part in copying the cluster's
// whole store from or to another store.
//
// Serving nodes and copying nodes refuse each other's connections. Both activities need a majority, so no transaction
// can change while the store is being copied.
type Duty string

const (
	// Serve is the duty of an ordinary server, which leads when it is elected.
	Serve Duty = ""
	// Lend is the duty of a node that helps to form a majority while another node copies ("qiao store lend"). It votes
	// and stores entries, but if it is elected, it transfers the leadership to the copying node.
	Lend Duty = "lends"
	// Copy is the duty of the single node that performs the copy. As the leader, it reads or fills the cluster's store.
	Copy Duty = "copies"
	// Copied is sent by the copying node to the lending nodes, to announce that the copy is finished.
	Copied Duty = "copied"
)

// checkCompatible returns an error if the node named self, with duty d, must refuse the node named other, with duty
// otherDuty.
func (d Duty) checkCompatible(self, other string, otherDuty Duty) error {
	switch {
	case d == Serve && otherDuty != Serve:
		return fmt.Errorf("node %s is a running server, and node %.64s takes part in a copy of the cluster's store: stop the server there, "+
			"and run qiao store lend in its place", self, other)
	case d != Serve && otherDuty == Serve:
		return fmt.Errorf("node %s takes part in a copy of the cluster's store: stop the server of node %.64s until that is done", self, other)
	case d == Copy && otherDuty == Copy:
		return fmt.Errorf("nodes %s and %.64s both copy the cluster's store: run qiao store lend on one of them", self, other)
	}
	return nil
}

const (
	// maxLogNameBytes limits the length of Hello.Log.
	maxLogNameBytes = 64
	// ioTimeout is the timeout for dialing, for the handshake, and for each write.
	ioTimeout = 5 * time.Second
)

var (
	// ErrRefused means that the other node is reachable but has rejected the connection.
	ErrRefused = errors.New("refused")
	// ErrOtherLog means that the other node belongs to a cluster that has the same name but was created separately.
	ErrOtherLog = errors.New("its log is another one")
	// ErrCopy means that the other node runs on a copy of this node's data directory.
	ErrCopy = errors.New("its data directory is a copy")
	// ErrStranger is wrapped by the error with which Node.Admit refuses a node that is not a member of the cluster.
	ErrStranger = errors.New("not a member of the cluster")
	// ErrUnheard means that the first attempt to reach the other node is still in progress.
	ErrUnheard = errors.New("has not been heard from yet")
	// errTooOld means that the other node has log format 1, or lacks one of the features.
	errTooOld = errors.New("runs a release of Qiao that is too old")
)

// tooOld returns the reason to refuse the named node because of its release.
func tooOld(node string) error {
	return fmt.Errorf("node %.64s %w: stop all nodes of the cluster, upgrade them, and start them on their data directories (docs/upgrading.md)", node, errTooOld)
}

// refusalError builds the error that a caller returns when the reply, theirs, rejects its connection.
func (mine *Hello) refusalError(theirs *Hello) error {
	switch {
	case theirs.Cluster != mine.Cluster:
		// The logs and ids of different clusters cannot be compared, so there is no more specific error.
	case mine.hasOtherLogThan(theirs):
		return fmt.Errorf("%w: %w: %s", ErrRefused, ErrOtherLog, theirs.Refused)
	case theirs.ID == mine.ID && theirs.Name != mine.Name:
		return fmt.Errorf("%w: %w: %s", ErrRefused, ErrCopy, theirs.Refused)
	}
	return fmt.Errorf("%w: %s", ErrRefused, theirs.Refused)
}

// hasOtherLogThan reports whether both nodes have joined a log, and the logs differ.
func (mine *Hello) hasOtherLogThan(theirs *Hello) bool {
	return theirs.Log != "" && mine.Log != "" && theirs.Log != mine.Log
}

// check compares a caller's Hello with this node's, and returns the reason to refuse the caller, or nil.
func (mine *Hello) check(theirs *Hello) error {
	switch {
	case theirs.Process == mine.Process:
		return nil // this node has called itself
	case theirs.Cluster != mine.Cluster:
		return fmt.Errorf("the caller belongs to cluster %.64q, and this node to %q", theirs.Cluster, mine.Cluster)
	case theirs.ID == 0 || len(theirs.Log) > maxLogNameBytes:
		return errors.New("the caller does not say who it is")
	case theirs.features != allFeatures:
		return tooOld(theirs.Name)
	case theirs.To != mine.Name:
		return fmt.Errorf("the caller wants node %.64q, and this is %s: the address is in the wrong place of the list of nodes", theirs.To, mine.Name)
	case theirs.Timeout != mine.Timeout:
		return fmt.Errorf("the caller's election time-out is %v, and this node's is %v: give all nodes the same", theirs.Timeout, mine.Timeout)
	case mine.hasOtherLogThan(theirs):
		return fmt.Errorf("node %.64s has the log of another cluster with the same name: give one of the two an empty data directory", theirs.Name)
	case theirs.Name == mine.Name:
		return fmt.Errorf("another process is node %s of cluster %s as well: stop one of the two", mine.Name, mine.Cluster)
	case theirs.ID == mine.ID:
		return fmt.Errorf("node %.64s has a copy of this node's data directory: give it an empty one", theirs.Name)
	}
	return mine.Duty.checkCompatible(mine.Name, theirs.Name, theirs.Duty)
}

// writeHello writes prefix and h as one line.
func writeHello(nc net.Conn, prefix string, h *Hello) error {
	text, err := json.Marshal(h)
	if err != nil {
		return err
	}
	line := append([]byte(prefix), text...)
	_, err = nc.Write(append(line, '\n'))
	return err
}

// readReply reads the reply to the handshake from the called node, whose name is node.
func readReply(nc net.Conn, node string) (h Hello, err error) {
	// The temporary buffer loses no data, because the other node sends nothing more until it gets a request.
	line, err := bufio.NewReader(nc).ReadSlice('\n')
	if err != nil {
		return h, invalidReply(err)
	}
	if bytes.HasPrefix(line, []byte(format1Refusal)) {
		return h, tooOld(node)
	}
	if err := json.Unmarshal(line, &h); err != nil {
		return h, invalidReply(err)
	}
	return h, nil
}

// invalidReply wraps an error in reading the called node's Hello.
func invalidReply(err error) error {
	return fmt.Errorf("it does not answer as a node of a cluster (is TLS set on one of the nodes only?): %w", err)
}

// readCaller reads the caller's Hello from a new connection. If the caller has log format 1, readCaller refuses it in
// that format's protocol, so that both nodes log the reason.
func readCaller(nc net.Conn, in *bufio.Reader) (h Hello, err error) {
	line, err := in.ReadSlice('\n')
	if err != nil {
		return h, invalidOpening(err)
	}
	if bytes.HasPrefix(line, []byte(format1Opening)) {
		caller := "?"
		if words := bytes.Fields(line); len(words) > 4 {
			caller = string(words[4]) // in protocol version 1, the fifth word is the caller's name
		}
		refusal := tooOld(caller)
		_, _ = fmt.Fprintf(nc, "%s%v\n", format1Refusal, refusal) // If this write fails, the caller will dial again.
		return h, refusal
	}
	text, hasOpening := bytes.CutPrefix(line, []byte(Opening))
	if !hasOpening {
		return h, invalidOpening(fmt.Errorf("the connection begins with %.40q, want %q", line, Opening))
	}
	if err := json.Unmarshal(text, &h); err != nil {
		return h, invalidOpening(err)
	}
	return h, nil
}

// invalidOpening wraps an error in reading a caller's Hello.
func invalidOpening(err error) error {
	return fmt.Errorf("a node of a cluster does not introduce itself: %w", err)
}
