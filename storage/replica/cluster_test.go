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

// node is a place for a node of a cluster: an address and a directory.
type node struct {
	links.Member
	t         testing.TB
	dir       string
	duty      replica.Duty
	recovers  bool
	reserve   int64         // 0 is none
	election  time.Duration // 0 is a second
	log       io.Writer     // nil is that of the test
	listener  net.Listener
	mu        sync.Mutex
	store     *replica.Store // nil while it is down
	accepting sync.WaitGroup
	drops     atomic.Int32 // so many connections are ended unread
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
		Cluster: &replica.Cluster{Name: "test", Self: n.Name, Members: members, ElectionTimeout: cmp.Or(n.election, time.Second), Duty: n.duty, Recover: n.recovers, Dial: n.dial}})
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

// leader waits until one of the nodes leads.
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

// A leader whose disk does not answer cannot know that another node leads. It says so, and its clients are sent away.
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

// A leader that has lost the majority waits until that is certain. Its disk has nothing to do with it.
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
	// After a stall of the machine it does hang, until its next round. A fault would last until the lead is lost.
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
			if err == nil || errors.Is(err, storage.ErrMoved) { // by an earlier attempt
				break
			}
			// A leader without disk space that has looked for another one leads on for a while.
			if !errors.Is(err, storage.ErrUnavailable) && !errors.Is(err, storage.ErrFull) {
				require.ErrorIs(t, err, storage.ErrUnknown, "batch %d of transaction %d", i, id)
			}
		}
	}
}

// slowly writes to a network that takes 400 KiB a second from each connection.
type slowly struct{ net.Conn }

func (s slowly) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * time.Second / (400 << 10)) // as the network does
	return s.Conn.Write(b)
}

// An entry may take longer than nodes wait for their leader. Each time they would elect another one, which has not got it.
func TestALargeStepOnASlowNetwork(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	c := cluster{newNode(t, "a"), newNode(t, "b"), newNode(t, "c")}
	for _, n := range c {
		n.election = 3 * time.Second // longer than a busy machine pauses, and less than half of what the entry takes
		n.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			nc, err := new(net.Dialer).DialContext(ctx, network, address)
			return slowly{nc}, err
		}
		n.start(c.members()...)
	}
	c.votes(t, 3)
	large := storetest.Life(1)[0]
	large.Global.Evidence = strings.Repeat("x", 3<<20)
	eventually(t, "the large step is written", func() bool {
		err := c.leader(t).get().Apply(t.Context(), large)
		return err == nil || errors.Is(err, storage.ErrMoved) // by an earlier attempt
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
	c.votes(t, 3)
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
		c.wish(t, n.Name, n.Address)
		c.votes(t, len(c))
	}
	c[0].stop()
	rest := c[1:]
	apply(t, rest, 100)
	rest.remove(t, "a")
	rest.votes(t, 2)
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
	cluster{last}.votes(t, 1)
}

// Its clients and its own log know a node under its old address, and so do the configurations of the others.
func TestANodeThatHasMovedIsFound(t *testing.T) {
	c := newCluster(t, "a", "b", "c") // of two, the other one could not lead, and so not tell its log
	apply(t, c, 1)
	c[1].stop()
	moved := newNode(t, "b")
	moved.dir = c[1].dir
	c[1] = moved
	moved.start(c.members()...)
	c.votes(t, 3)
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
		if leader != next { // the wish is for one term, which a busy machine may end
			wish, _ := leader.get().WishLeader(next.Name)
			_ = leader.get().PutNote(t.Context(), wish)
		}
		return leader == next
	})
}

// A node that an operator wants to lead, and that is away, does not keep the leader from leaving.
func TestALeaderLeavesAlthoughAnAbsentOneIsToLead(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	c.votes(t, 3) // the log names the members
	first := c.leader(t)
	others := slices.DeleteFunc(slices.Clone(c), func(n *node) bool { return n == first })
	others[0].stop()
	wish, _ := first.get().WishLeader(others[0].Name)
	if err := first.get().PutNote(t.Context(), wish); !errors.Is(err, storage.ErrUnavailable) && !errors.Is(err, storage.ErrLeadLost) { // on a busy machine
		require.NoError(t, err)
	}
	c.wish(t, first.Name, "")
	eventually(t, "the other one leads", func() bool { return c.leader(t) == others[1] })
}

// Operators remove a node, and another one fails before that has lost its vote. When the rest starts again it needs that vote.
func TestARemovedNodeThatStillVotesIsFound(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "a", "b", "c")
	c.votes(t, 3)
	c[1].stop()
	rest := cluster{c[0], c[2]}
	eventually(t, "the others know that one is away, so that none loses its vote", func() bool {
		return c[0].get().Away()["b"] != nil && c[2].get().Away()["b"] != nil
	})
	rest.wish(t, "c", "")
	apply(t, rest, 1) // with which both note that
	for _, n := range rest {
		n.stop()
	}
	c[0].start(c[:2].members()...)
	c[2].start(c.members()...)
	apply(t, rest, 100)
}

// votes waits until so many nodes vote, and those that run know that no change of votes is under way: who stopped one before that might
// leave the others without a majority.
func (c cluster) votes(t *testing.T, want int) {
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

// wish has the leader write that operators want a member, or with an empty address that they do not.
func (c cluster) wish(t *testing.T, name, address string) {
	eventually(t, "what operators want is noted", func() bool {
		leader := c.leader(t).get()
		wish, _ := leader.WishMember(name, address)
		return leader.PutNote(t.Context(), wish) == nil
	})
}

// remove has a member removed, and returns when it has no vote.
func (c cluster) remove(t *testing.T, name string) {
	c.wish(t, name, "")
	eventually(t, name+" has no vote", func() bool {
		parts, err := c.leader(t).get().Parts(t.Context())
		return err == nil && !slices.ContainsFunc(parts, func(p replica.Part) bool { return p.Name == name && p.Votes })
	})
}
