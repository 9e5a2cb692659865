package replica_test

import (
	"bytes"
	"context"
	"errors"
	"math"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/links"
	"github.com/qiao-tx/qiao/storage/memory"
	"github.com/qiao-tx/qiao/storage/replica"
	"github.com/qiao-tx/qiao/storage/storetest"
)

// requireTransactions checks that the leader has the given transactions, each with its two branches.
func requireTransactions(t *testing.T, c cluster, ids ...int64) {
	t.Helper()
	for _, id := range ids {
		var state storage.State
		eventually(t, "a leader answers", func() bool {
			var err error
			state, err = c.leader(t).get().Load(t.Context(), storetest.Life(id)[0].XID)
			return err == nil
		})
		require.Len(t, state.Branches, 2, "transaction %d", id)
	}
}

// lead waits until n is the leader, and returns its store.
func (n *node) lead(t *testing.T) *replica.Store {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := n.get().Lead(ctx)
	require.NoError(t, err)
	return n.get()
}

// The node in Copy mode becomes the leader of a cluster whose other nodes run in Lend mode. When the copy is done, it
// notifies these nodes, so that they can exit.
func TestCopyOfACluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "a", "b", "c")
	apply(t, c, 1)
	for _, n := range c {
		n.stop()
	}
	c[0].duty, c[1].duty, c[2].duty = replica.Lend, replica.Lend, replica.Copy
	for _, n := range c[1:] { // two of the three nodes are a majority
		n.start(c.members()...)
	}
	copying := c[2].lead(t)
	requireTransactions(t, c[2:], 1)
	for _, b := range storetest.Life(100)[:3] {
		require.NoError(t, copying.Apply(t.Context(), b))
	}
	require.ErrorContains(t, copying.Away()["a"], "")

	t.Log("a server that is started meanwhile is refused, and told why")
	c[0].duty = replica.Serve
	c[0].start(c.members()...)
	eventually(t, "the server is refused", func() bool {
		why := copying.Away()["a"]
		return why != nil && bytes.Contains([]byte(why.Error()), []byte("node a is a running server"))
	})
	c[0].stop()
	c[1].drops.Store(1) // drop one connection, as can happen on a busy machine
	require.NoError(t, copying.Return())
	select {
	case <-c[1].get().Returned():
	case <-time.After(time.Minute):
		require.Fail(t, "the node that lends has not heard of the end")
	}
	for _, n := range c {
		n.stop()
		n.duty = replica.Serve
		n.start(c.members()...)
	}
	requireTransactions(t, c, 1, 100)
}

// When a majority has lost its disks, operators can enable recovery. The cluster then continues with the surviving log.
func TestRecoveryFromOneNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "a", "b", "c")
	apply(t, c, 1)
	eventually(t, "the last node knows whose directories vote", func() bool {
		notes, err := c[2].get().Notes(t.Context(), "cluster directory")
		return err == nil && len(notes) == 3 && c[2].get().Stats().Branches == 2
	})
	lost := []string{c[0].get().Identity().NodeID, c[1].get().Identity().NodeID}
	for _, n := range c {
		n.stop()
	}
	c[0].dir, c[1].dir = t.TempDir(), t.TempDir()
	c[2].start(c.members()...)
	c[0].start(c.members()...) // without recovery, like an operator who does not know yet that two disks are lost
	eventually(t, "it has heard of the log", func() bool { return c[0].get().Identity().Log != "" })
	c[0].stop()
	for _, n := range c[:2] {
		n.recovers = true
		n.start(c.members()...)
	}
	requireTransactions(t, c, 1)
	apply(t, c, 100)
	c.awaitVoters(t, 3)
	require.Equal(t, lost[0], c[0].get().Identity().NodeID)
	require.NotEqual(t, lost[1], c[1].get().Identity().NodeID, "two that had nothing yet could have elected one of them")
	for _, n := range c {
		n.stop()
		n.recovers = false
	}
	for _, n := range c[:2] { // these two nodes now have all data, without the third node
		n.start(c.members()...)
	}
	requireTransactions(t, c[:2], 1, 100)
}

// While a majority still has its logs, a node that has lost its disk must join as a new node. It must not adopt the
// vote of its lost directory.
func TestNothingIsRecoveredWhileAMajorityHasItsLogs(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "a", "b", "c")
	apply(t, c, 1)
	c.awaitVoters(t, 3)
	lost := c[0].get().Identity().NodeID
	c[0].stop()
	c[0].dir = t.TempDir()
	c[0].recovers = true
	c[0].start(c.members()...)
	c.awaitVoters(t, 3)
	require.NotEqual(t, lost, c[0].get().Identity().NodeID)
}

// Recovering nodes never bootstrap a new cluster.
func TestRecoveryBeginsNothing(t *testing.T) {
	t.Parallel()
	c := cluster{newNode(t, "a"), newNode(t, "b")}
	for _, n := range c {
		n.recovers = true
		n.start(c.members()...)
	}
	eventually(t, "they hear of each other", func() bool {
		why := c[0].get().Away()["b"]
		return why != nil && strings.Contains(why.Error(), "asks as whom it is to vote")
	})
	_, err := c[0].get().Save()
	require.ErrorContains(t, err, "this node has nothing yet")
}

// The directory of a standalone server can become the directory of a cluster node. The other nodes then get all data
// from that node.
func TestOneServerBecomesACluster(t *testing.T) {
	t.Parallel()
	c := cluster{newNode(t, "a"), newNode(t, "b"), newNode(t, "c")}
	one, err := replica.Open(replica.Config{Dir: c[0].dir, ReserveBytes: -1})
	require.NoError(t, err)
	for _, b := range storetest.Life(1)[:3] {
		require.NoError(t, one.Apply(t.Context(), b))
	}
	id := one.Identity()
	require.NoError(t, one.Close())
	for _, n := range c {
		n.start(c.members()...)
	}
	c.awaitVoters(t, 3)
	now := c[0].get().Identity()
	require.Equal(t, []any{id.NodeID, id.WorkerID, id.Epoch + 1, "a"}, []any{now.NodeID, now.WorkerID, now.Epoch, now.Node})
	apply(t, c, 100)
	eventually(t, "a follower's backup is of its latest step, as the others may have gone on", func() bool {
		follower := c[0]
		if c.leader(t) == follower {
			follower = c[1]
		}
		saved, err := follower.get().Save()
		if err != nil {
			return false
		}
		require.NoError(t, saved.Close())
		return saved.At.Equal(time.UnixMilli(storetest.Life(100)[0].At))
	})

	t.Log("each node can be asked for a backup, and its directory read")
	for _, n := range c {
		eventually(t, "the node has everything", func() bool {
			saved, err := n.get().Save()
			if err != nil {
				return false
			}
			defer saved.Close()
			var content bytes.Buffer
			_, err = saved.WriteTo(&content)
			require.NoError(t, err)
			store := memory.New()
			require.NoError(t, store.Restore(&content))
			return store.Stats().Globals == 2
		})
		n.stop()
		found, err := replica.Read(t.Context(), n.dir, nil)
		require.NoError(t, err)
		require.Equal(t, n.Name, found.Identity.Node)
		require.EqualValues(t, 2, found.State.Stats().Globals)
		if n != c[2] {
			n.start(c.members()...)
		}
	}
	_, err = replica.Open(replica.Config{Dir: c[2].dir, ReserveBytes: -1})
	require.ErrorIs(t, err, replica.ErrOtherNode)
}

// logWatcher is a log destination that records whether text has been written to it.
type logWatcher struct {
	text  string
	heard atomic.Bool
}

func (h *logWatcher) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(h.text)) {
		h.heard.Store(true)
	}
	return len(line), nil
}

// A leader whose disk is nearly full transfers leadership. If all disks are nearly full, decisions are still written.
func TestALeaderWithoutDiskSpaceIsReplaced(t *testing.T) {
	t.Parallel()
	c := cluster{newNode(t, "a"), newNode(t, "b"), newNode(t, "c")}
	passed := &logWatcher{text: `reason="the disk of this node is nearly full"`}
	c[0].reserve = math.MaxInt64
	c[0].log = passed
	for _, n := range c {
		n.election = 4 * time.Second // long enough that no election timeout changes the leader
		n.start(c.members()...)
	}
	// On a busy machine, no other node may be ready to take over. The node with the full disk then keeps leading for a
	// minute.
	eventually(t, "the full node passes the lead on", func() bool {
		if leader := c.leader(t); leader != c[0] && !passed.heard.Load() {
			_ = leader.get().Resign(t.Context())
		}
		return passed.heard.Load()
	})
	apply(t, c, 1)
	eventually(t, "another node leads", func() bool { return c.leader(t) != c[0] })
}

// A new node must know whether it is a member of the cluster, so that its clients do not wait there for a leader in
// vain.
func TestANodeThatNobodyHasAddedIsOutside(t *testing.T) {
	t.Parallel()
	c := cluster{newNode(t, "a"), newNode(t, "b")}
	c[0].start(c[0].Member)
	c[0].lead(t)
	require.False(t, c[0].get().Outside())
	c[1].start(c.members()...)
	require.True(t, c[1].get().Outside())
	eventually(t, "it is refused", func() bool { return errors.Is(c[1].get().Away()["a"], links.ErrRefused) })
	require.True(t, c[1].get().Outside())
	c[:1].requestMember(t, c[1].Name, c[1].Address)
	eventually(t, "it takes part", func() bool { return !c[1].get().Outside() })
}

// Two standalone servers are started as nodes of one cluster by mistake. Their directories have different logs, or one
// directory is a copy of the other. At most one of them may act as the leader.
func TestTwoServersDoNotBecomeOneCluster(t *testing.T) {
	t.Parallel()
	for name, second := range map[string]func(t *testing.T, first, second string){
		"another log": func(t *testing.T, _, second string) { serveAlone(t, second, 2) },
		"a copy":      func(t *testing.T, first, second string) { require.NoError(t, os.CopyFS(second, os.DirFS(first))) },
	} {
		t.Run(name, func(t *testing.T) {
			c := cluster{newNode(t, "a"), newNode(t, "b")}
			serveAlone(t, c[0].dir, 1)
			second(t, c[0].dir, c[1].dir)
			outcomes := make(chan error, len(c))
			for _, n := range c {
				n.start(c.members()...)
				s := n.get()
				go func() {
					_, err := s.Lead(t.Context())
					outcomes <- err
				}()
			}
			require.ErrorIs(t, errors.Join(<-outcomes, <-outcomes), replica.ErrOtherNode)
		})
	}
}

// serveAlone runs a standalone server on dir, stores the transaction id, and closes the server.
func serveAlone(t *testing.T, dir string, id int64) {
	one, err := replica.Open(replica.Config{Dir: dir, ReserveBytes: -1})
	require.NoError(t, err)
	require.NoError(t, one.Apply(t.Context(), storetest.Life(id)[0]))
	require.NoError(t, one.Close())
}
