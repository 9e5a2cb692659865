package replica_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/links"
	"github.com/qiao-tx/qiao/storage/replica"
	"github.com/qiao-tx/qiao/storage/storetest"
)

// node is one node of a test cluster. Its address and data directory outlive the store, which can be stopped and
// restarted.
type node struct {
	links.Member
	t         testing.TB
	dir       string
	cluster   string // the cluster's name; empty means "test"
	duty      replica.Duty
	recovers  bool
	reserve   int64         // disk space to keep free; 0 means no reserve
	election  time.Duration // the election timeout; 0 means one second
	log       io.Writer     // receives log messages; nil means the test's log
	listener  net.Listener
	mu        sync.Mutex
	store     *replica.Store // nil while the node is stopped
	accepting sync.WaitGroup
	drops     atomic.Int32 // the number of incoming connections to close without reading them
	dial      func(ctx context.Context, network, address string) (net.Conn, error)
}

func newNode(t testing.TB, name string) *node {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	n := &node{Member: links.Member{Name: name, Address: listener.Addr().String()}, t: t, dir: t.TempDir(), listener: listener}
	n.accepting.Go(func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			n.accepting.Go(func() {
				if s := n.get(); s == nil || n.drops.Add(-1) >= 0 {
					_ = nc.Close()
				} else if err := s.Serve(nc); err != nil {
					t.Log(name, err)
				}
			})
		}
	})
	t.Cleanup(func() {
		n.stop()
		require.NoError(t, listener.Close())
		n.accepting.Wait()
	})
	return n
}

func (n *node) get() *replica.Store {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.store
}

func (n *node) start(members ...links.Member) {
	s, err := replica.Open(replica.Config{Dir: n.dir, ReserveBytes: cmp.Or(n.reserve, -1), SegmentBytes: 16 << 10, SnapshotBytes: 40 << 10, Logger: slog.New(slog.NewTextHandler(cmp.Or(n.log, n.t.Output()), nil)),
		Cluster: &replica.Cluster{Name: cmp.Or(n.cluster, "test"), Self: n.Name, Members: members, ElectionTimeout: cmp.Or(n.election, time.Second), Duty: n.duty, Recover: n.recovers, Dial: n.dial}})
	require.NoError(n.t, err)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.store = s
}

func (n *node) stop() {
	s := n.get()
	n.mu.Lock()
	n.store = nil
	n.mu.Unlock()
	if s != nil {
		require.NoError(n.t, s.Close())
	}
}

type cluster []*node

func newCluster(t testing.TB, names ...string) cluster {
	var c cluster
	for _, name := range names {
		c = append(c, newNode(t, name))
	}
	for _, n := range c {
		n.start(c.members()...)
	}
	return c
}

func (c cluster) members() (all []links.Member) {
	for _, n := range c {
		all = append(all, n.Member)
	}
	return all
}

// leader waits until one of the nodes is the leader, and returns that node.
func (c cluster) leader(t testing.TB) *node {
	var found *node
	eventually(t, "a node leads", func() bool {
		for _, n := range c {
			if s := n.get(); s != nil {
				if _, err := s.LastID(t.Context()); err == nil {
					found = n
					return true
				}
			}
		}
		return false
	})
	return found
}

func eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	require.Eventually(t, holds, 5*time.Minute, 5*time.Millisecond, what)
}

// A leader that is blocked on its disk cannot find out that another node has been elected. It must report that it
// hangs, so that its clients are sent to other nodes.
func TestALeaderWhoseDiskHangs(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	old := c.leader(t)
	require.False(t, old.get().Hangs())
	answers := make(chan struct{})
	old.get().Stall(answers)
	eventually(t, "it notices that it hangs", old.get().Hangs)
	require.True(t, old.get().Role().LeaseExpired)
	require.NotEqual(t, old.Name, c.leader(t).Name)
	close(answers)
	eventually(t, "it goes on", func() bool { return !old.get().Hangs() })
}

// A leader that has lost its majority waits for a while before it steps down. Its disk works, so it must not report
// that it hangs.
func TestALeaderWithoutAMajorityDoesNotHang(t *testing.T) {
	c := cluster{newNode(t, "a"), newNode(t, "b")}
	for _, n := range c {
		n.election = 3 * time.Second
		n.start(c.members()...)
	}
	left := c.leader(t)
	for _, n := range c {
		if n != left {
			n.stop()
		}
	}
	// If the test machine stalls, Hangs is true until the leader's next round. A bug would keep it true until the
	// leadership is lost, so count consecutive reports.
	inARow, longest := 0, 0
	eventually(t, "it leads no more", func() bool {
		inARow++
		if !left.get().Hangs() {
			inARow = 0
		}
		longest = max(longest, inARow)
		return left.get().Role().Leader == ""
	})
	require.Less(t, longest, 100)
}

func apply(t testing.TB, c cluster, id int64) {
	t.Helper()
	for i, b := range storetest.Life(id)[:3] {
		for {
			err := c.leader(t).get().Apply(t.Context(), b)
			if err == nil || errors.Is(err, storage.ErrMoved) { // ErrMoved: an earlier attempt has applied the Batch
				break
			}
			// ErrFull is possible because a leader with a full disk keeps leading for a while after it has looked for a
			// successor.
			if !errors.Is(err, storage.ErrUnavailable) && !errors.Is(err, storage.ErrFull) {
				require.ErrorIs(t, err, storage.ErrUnknown, "batch %d of transaction %d", i, id)
			}
		}
	}
}

// slowConn simulates a network that carries 400 KiB per second on each connection.
type slowConn struct{ net.Conn }

func (s slowConn) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * time.Second / (400 << 10)) // the transmission time
	return s.Conn.Write(b)
}

// Sending an entry may take longer than the election timeout. That must not cause an election: each new leader would
// lack the entry, so it would never be committed.
func TestALargeStepOnASlowNetwork(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	c := cluster{newNode(t, "a"), newNode(t, "b"), newNode(t, "c")}
	for _, n := range c {
		n.election = 3 * time.Second // longer than a busy machine's stalls, and less than half of the entry's transmission time
		n.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			nc, err := new(net.Dialer).DialContext(ctx, network, address)
			return slowConn{nc}, err
		}
		n.start(c.members()...)
	}
	c.awaitVoters(t, 3)
	large := storetest.Life(1)[0]
	large.Global.Evidence = strings.Repeat("x", 3<<20)
	eventually(t, "the large step is written", func() bool {
		err := c.leader(t).get().Apply(t.Context(), large)
		return err == nil || errors.Is(err, storage.ErrMoved) // ErrMoved: an earlier attempt has applied the Batch
	})
}

func TestNodesReplaceEachOther(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	for id := int64(1); id < 400; id += 3 {
		apply(t, c, id)
	}
	first := c.leader(t)
	first.stop()
	apply(t, c, 1000)
	second := c.leader(t)
	require.NotEqual(t, first.Name, second.Name)

	t.Log("a node that has lost its disk gets the log again, and its vote")
	first.dir = t.TempDir()
	first.start(c.members()...)
	c.awaitVoters(t, 3)
	second = c.leader(t)
	second.stop() // so that the vote of the new directory is needed
	apply(t, c, 2000)
	requireTransactions(t, c, 1, 397, 1000, 2000)
}

func TestNodesCloseBeforeTheirClusterBegins(t *testing.T) {
	c := cluster{newNode(t, "a"), newNode(t, "b")}
	for _, n := range c {
		n.start(c.members()...)
		n.stop()
	}
	for _, n := range c {
		n.start(c.members()...)
	}
	apply(t, c, 1)
}

func TestFromOneNodeToThreeAndBack(t *testing.T) {
	c := cluster{newNode(t, "a")}
	c[0].start(c.members()...)
	apply(t, c, 1)
	eventually(t, "the log knows its members", func() bool {
		_, known := c[0].get().WishMember("a", "")
		return known != ""
	})
	for _, name := range []string{"b", "c"} {
		n := newNode(t, name)
		n.start(append(c.members(), n.Member)...)
		eventually(t, "the new node hears what is missing", func() bool {
			why := n.get().Away()["a"]
			return why != nil && strings.Contains(why.Error(), "qiao cluster add "+name+"="+n.Address)
		})
		c = append(c, n)
		c.requestMember(t, n.Name, n.Address)
		c.awaitVoters(t, len(c))
	}
	c[0].stop()
	rest := c[1:]
	apply(t, rest, 100)
	rest.remove(t, "a")
	rest.awaitVoters(t, 2)
	last := rest.leader(t)
	other := rest[0]
	if other == last {
		other = rest[1]
	}
	rest.remove(t, other.Name)
	apply(t, cluster{last}, 200)
	eventually(t, "a node that was removed passes requests on", func() bool {
		leader, _ := other.get().Leader()
		return leader == last.Member
	})
	other.stop()
	cluster{last}.awaitVoters(t, 1)
}

// A node restarts at a new address, and the cluster must find it there. Its clients, its own log and the configurations
// of the other nodes all still have the old address.
func TestANodeThatHasMovedIsFound(t *testing.T) {
	c := newCluster(t, "a", "b", "c") // with only two nodes, the other node could not lead, and so could not log the new address
	apply(t, c, 1)
	c[1].stop()
	moved := newNode(t, "b")
	moved.dir = c[1].dir
	c[1] = moved
	moved.start(c.members()...)
	c.awaitVoters(t, 3)
	apply(t, c, 100)
	eventually(t, "the log knows the address", func() bool { return slices.Equal(c[0].get().Members(), c.members()) })
}

func TestAnotherNodeLeadsWhenThatIsWanted(t *testing.T) {
	c := newCluster(t, "a", "b")
	first := c.leader(t)
	next := c[0]
	if next == first {
		next = c[1]
	}
	eventually(t, "the other one leads", func() bool {
		leader := c.leader(t)
		if leader != next { // ask again: the request applies to one term, which may end early on a busy machine
			wish, _ := leader.get().WishLeader(next.Name)
			_ = leader.get().PutNote(t.Context(), wish)
		}
		return leader == next
	})
}

// An operator has requested a leader that is down. That request must not prevent the current leader from leaving the
// cluster.
func TestALeaderLeavesAlthoughAnAbsentOneIsToLead(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	c.awaitVoters(t, 3) // also waits until the log records the members
	first := c.leader(t)
	others := slices.DeleteFunc(slices.Clone(c), func(n *node) bool { return n == first })
	others[0].stop()
	wish, _ := first.get().WishLeader(others[0].Name)
	if err := first.get().PutNote(t.Context(), wish); !errors.Is(err, storage.ErrUnavailable) && !errors.Is(err, storage.ErrLeadLost) { // a busy machine can cause these errors
		require.NoError(t, err)
	}
	c.requestMember(t, first.Name, "")
	eventually(t, "the other one leads", func() bool { return c.leader(t) == others[1] })
}

// Operators remove node c while node b is down, so c keeps its vote. After a restart, node a needs that vote and must
// find c.
func TestARemovedNodeThatStillVotesIsFound(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "a", "b", "c")
	c.awaitVoters(t, 3)
	c[1].stop()
	rest := cluster{c[0], c[2]}
	eventually(t, "the others know that one is away, so that none loses its vote", func() bool {
		return c[0].get().Away()["b"] != nil && c[2].get().Away()["b"] != nil
	})
	rest.requestMember(t, "c", "")
	apply(t, rest, 1) // after this write, both nodes have recorded the removal
	for _, n := range rest {
		n.stop()
	}
	c[0].start(c[:2].members()...)
	c[2].start(c.members()...)
	apply(t, rest, 100)
}

// awaitVoters waits until the cluster has the wanted number of voters, and every running node knows that no membership
// change is in progress. Stopping a node earlier might leave the other nodes without a majority.
func (c cluster) awaitVoters(t *testing.T, want int) {
	eventually(t, fmt.Sprintf("%d nodes vote", want), func() bool {
		parts, err := c.leader(t).get().Parts(t.Context())
		votes := 0
		for _, p := range parts {
			if p.Votes {
				votes++
			}
		}
		unsure := slices.ContainsFunc(c, func(n *node) bool { return n.get() != nil && !n.get().HasVote() })
		return err == nil && votes == want && len(parts) == want && !unsure
	})
}

// requestMember writes the note that adds a node to the cluster, or that removes the node if address is empty.
func (c cluster) requestMember(t *testing.T, name, address string) {
	eventually(t, "what operators want is noted", func() bool {
		leader := c.leader(t).get()
		wish, _ := leader.WishMember(name, address)
		return leader.PutNote(t.Context(), wish) == nil
	})
}

// remove requests the removal of a node, and waits until the node has lost its vote.
func (c cluster) remove(t *testing.T, name string) {
	c.requestMember(t, name, "")
	eventually(t, name+" has no vote", func() bool {
		parts, err := c.leader(t).get().Parts(t.Context())
		return err == nil && !slices.ContainsFunc(parts, func(p replica.Part) bool { return p.Name == name && p.Votes })
	})
}
