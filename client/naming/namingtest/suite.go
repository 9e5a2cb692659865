package namingtest

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/naming"
)

// Registry is what is tested.
type Registry interface {
	naming.Watcher
	naming.Announcer
	Close() error
}

// Server is a registry's server.
type Server interface {
	Address() string
	Kill()
	// Restart starts the killed server on its address and data.
	Restart()
	// Forget removes the data of the killed server.
	Forget()
	// Freeze suspends the server with its connections open, and Thaw resumes it.
	Freeze()
	Thaw()
}

// System is a kind of registry.
type System struct {
	Start func(t *testing.T) Server
	// Open returns the registry of a cluster in which nodes that died are forgotten as soon as may be.
	Open func(address, cluster string, log *slog.Logger) (Registry, error)
	// Remove takes a node off the list of a cluster as somebody may by hand.
	Remove func(t *testing.T, s Server, cluster, node string)
	// Unfit maps the names of scenarios that the system does not support to the reason.
	Unfit map[string]string
}

// patience bounds what must happen but may take long on a busy machine.
const patience = 60 * time.Second

// announcing makes the test binary a node that is listed until it is killed: "address cluster node".
const announcing = "QIAO_TEST_ANNOUNCE"

// AnnounceIfAsked turns the test binary into a node of its own if the suite has started it for that. TestMain must
// call it first.
func (s System) AnnounceIfAsked() {
	words := strings.Fields(os.Getenv(announcing))
	if len(words) == 0 {
		return
	}
	r, err := s.Open(words[0], words[1], slog.New(slog.DiscardHandler))
	if err == nil {
		err = r.Announce(context.Background(), words[2], func(error) {})
	}
	panic(err)
}

// scenario is one test of the suite, in a cluster of its own.
type scenario struct {
	name string
	test func(t *testing.T, w *world)
}

var (
	// steady are those for a server that stays up.
	steady = []scenario{
		{"nodes come and go", nodesComeAndGo},
		{"a node dies", aNodeDies},
		{"a node hangs", aNodeHangs},
		{"a node starts again", aSuccessorKeepsTheEntry},
		{"two nodes with one address", twoNodesWithOneAddress},
		{"an entry is removed", anEntryIsRemoved},
		{"a registry that is closed", closed},
	}
	// troubled are those that stop the server, one after the other.
	troubled = []scenario{
		{"the registry is away at first", awayAtTheStart},
		{"the registry is killed", killed},
		{"the registry has forgotten", forgetful},
		{"the registry does not answer", silent},
	}
)

// Run runs the suite on two servers, as some take seconds to start.
func (s System) Run(t *testing.T) {
	t.Run("steady", func(t *testing.T) {
		t.Parallel()
		server := s.Start(t)
		for i, c := range s.fit(t, steady) {
			t.Run(c.name, func(t *testing.T) {
				t.Parallel()
				c.test(t, &world{t: t, system: s, server: server, cluster: fmt.Sprint("cluster", i)})
			})
		}
	})
	t.Run("troubled", func(t *testing.T) {
		t.Parallel()
		server := s.Start(t)
		for i, c := range s.fit(t, troubled) {
			t.Run(c.name, func(t *testing.T) {
				c.test(t, &world{t: t, system: s, server: server, cluster: fmt.Sprint("cluster", i)})
			})
		}
	})
}

// fit returns the scenarios that mean something to the system.
func (s System) fit(t *testing.T, all []scenario) []scenario {
	return slices.DeleteFunc(slices.Clone(all), func(c scenario) bool {
		why, unfit := s.Unfit[c.name]
		if unfit {
			t.Logf("without %q: %s", c.name, why)
		}
		return unfit
	})
}

// world is what one scenario happens in.
type world struct {
	t       *testing.T
	system  System
	server  Server
	cluster string
}

func (w *world) open(log *slog.Logger) Registry {
	w.t.Helper()
	r, err := w.system.Open(w.server.Address(), w.cluster, log)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { assert.NoError(w.t, r.Close()) })
	return r
}

func (w *world) registry() Registry {
	w.t.Helper()
	return w.open(slog.New(slog.DiscardHandler))
}

// Node is one that is announced in this process.
type Node struct {
	t      *testing.T
	cancel context.CancelFunc
	ended  chan error
	began  time.Time

	mu     sync.Mutex
	states []error
}

func (w *world) announce(r Registry, address string) *Node { return Announce(w.t, r, address) }

// Announce has r list a node until the test ends.
func Announce(t *testing.T, r naming.Announcer, address string) *Node {
	ctx, cancel := context.WithCancel(t.Context())
	n := &Node{t: t, cancel: cancel, ended: make(chan error, 1), began: time.Now()}
	go func() {
		n.ended <- r.Announce(ctx, address, func(err error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.states = append(n.states, err)
		})
	}()
	t.Cleanup(func() { _ = n.Stop() })
	return n
}

// Stop ends the announcement and returns its error; again it returns nil.
func (n *Node) Stop() error {
	n.cancel()
	err, first := <-n.ended
	if first {
		close(n.ended)
	}
	return err
}

// Leave stops a node that is listed, and reports whether the registry has answered in time. Any other error fails the
// test.
func (n *Node) Leave() bool {
	n.t.Helper()
	began := time.Now()
	err := n.Stop()
	if err != nil {
		require.GreaterOrEqual(n.t, time.Since(began), naming.RequestWait, "%v", err)
		require.ErrorContains(n.t, err, "its entry ends")
	}
	return err == nil
}

// last is what state heard last, if anything.
func (n *Node) last() (state error, any bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.states) == 0 {
		return nil, false
	}
	return n.states[len(n.states)-1], true
}

// AwaitListed waits until the node's last reported state is listed.
func (n *Node) AwaitListed() {
	n.t.Helper()
	require.Eventually(n.t, func() bool { err, any := n.last(); return any && err == nil }, patience, 5*time.Millisecond, "listed")
}

// RegisteredOnce checks the number of registrations that the registry has received: one, and a further one only for each
// time-out of a request that fits into the time since Announce.
func (n *Node) RegisteredOnce(received int) {
	n.t.Helper()
	require.Positive(n.t, received, "registrations")
	require.LessOrEqual(n.t, received, 1+int(time.Since(n.began)/naming.RequestWait), "registrations")
}

// AwaitTrouble waits until the node reports an error with reason, and returns it.
func (n *Node) AwaitTrouble(reason string) (trouble error) {
	n.t.Helper()
	require.Eventually(n.t, func() bool {
		trouble, _ = n.last()
		return trouble != nil && strings.Contains(trouble.Error(), reason)
	}, patience, 5*time.Millisecond, "%s", reason)
	return trouble
}

// unlisted is what a registry answers that knows of no node.
const unlisted = "no coordinator is listed under"

// Found is what r resolves, or nil.
func Found(t *testing.T, r naming.Resolver) []string {
	addresses, _ := r.Resolve(t.Context())
	return addresses
}

// AwaitFound returns when r resolves to want.
func AwaitFound(t *testing.T, r naming.Resolver, want ...string) {
	t.Helper()
	require.Eventually(t, func() bool { return finds(t, r, want) }, patience, 10*time.Millisecond, "%v", want)
}

// finds reports whether r resolves to want. A registry that has not answered has not said that there is none.
func finds(t *testing.T, r naming.Resolver, want []string) bool {
	addresses, err := r.Resolve(t.Context())
	if len(want) == 0 {
		return err != nil && strings.Contains(err.Error(), unlisted)
	}
	return slices.Equal(addresses, want)
}

// AwaitRefusal returns when r does not resolve for the reason: a busy server may not answer in time at first.
func AwaitRefusal(t *testing.T, r naming.Resolver, reason string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, err := r.Resolve(t.Context())
		assert.ErrorContains(c, err, reason)
	}, patience, 10*time.Millisecond)
}

// Watch counts the changes that r reports.
func Watch(t *testing.T, r naming.Watcher) (changes chan struct{}) {
	ctx, cancel := context.WithCancel(t.Context())
	changes = make(chan struct{}, 1000)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		r.Watch(ctx, func() { changes <- struct{}{} })
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	return changes
}

// awaitTold waits until r has told of a change and resolves to want.
func awaitTold(t *testing.T, r Registry, changes chan struct{}, want ...string) {
	t.Helper()
	late := time.After(patience)
	again := time.NewTicker(50 * time.Millisecond) // a busy server may not answer at once
	defer again.Stop()
	for told := false; ; {
		select {
		case <-changes:
			told = true
		case <-again.C:
		case <-late:
			require.Fail(t, "nothing is told", "%v is listed, and not %v", Found(t, r), want)
		}
		if told && finds(t, r, want) {
			return
		}
	}
}

const one, two, six = "10.0.0.1:8091", "10.0.0.2:8091", "[2001:db8::7]:8091"

func nodesComeAndGo(t *testing.T, w *world) {
	clients, servers := w.registry(), w.registry()
	AwaitFound(t, clients)
	changes := Watch(t, clients)
	first := w.announce(servers, one)
	awaitTold(t, clients, changes, one)
	second := w.announce(servers, six)
	awaitTold(t, clients, changes, one, six)
	first.AwaitListed()
	second.AwaitListed()
	first.Leave()
	awaitTold(t, clients, changes, six)
	second.Leave()
	AwaitFound(t, clients)
	for i, state := range first.states[1:] {
		assert.False(t, state == nil && first.states[i] == nil, "a node hears once that it is listed")
	}
}

// process starts a node in a process of its own.
func (w *world) process(address string) *exec.Cmd {
	w.t.Helper()
	child := exec.Command(os.Args[0])
	child.Env = append(os.Environ(), announcing+"="+w.server.Address()+" "+w.cluster+" "+address)
	child.SysProcAttr = dieWithParent()
	require.NoError(w.t, child.Start())
	w.t.Cleanup(func() {
		_ = child.Process.Kill() // fails only when it has ended
		_ = child.Wait()
	})
	return child
}

func aNodeDies(t *testing.T, w *world) {
	clients := w.registry()
	changes := Watch(t, clients)
	node := w.process(one)
	awaitTold(t, clients, changes, one)
	require.NoError(t, node.Process.Kill())
	awaitTold(t, clients, changes)
}

// aNodeHangs: it is not listed while it stands still, and comes back by itself.
func aNodeHangs(t *testing.T, w *world) {
	clients := w.registry()
	changes := Watch(t, clients)
	node := w.process(one)
	awaitTold(t, clients, changes, one)
	require.NoError(t, node.Process.Signal(syscall.SIGSTOP))
	awaitTold(t, clients, changes)
	require.NoError(t, node.Process.Signal(syscall.SIGCONT))
	AwaitFound(t, clients, one) // who watches may not have seen that it was away, and then has nothing to tell
}

// aSuccessorKeepsTheEntry: a node that starts again before the registry has forgotten the killed one.
func aSuccessorKeepsTheEntry(t *testing.T, w *world) {
	clients := w.registry()
	before := w.announce(w.registry(), one)
	before.AwaitListed()
	after := w.announce(w.registry(), one)
	after.AwaitListed()
	before.Leave()
	AwaitFound(t, clients, one)
	after.Leave()
	AwaitFound(t, clients)
}

// lines is a writer that hands each write over.
type lines chan<- string

func (l lines) Write(text []byte) (int, error) {
	l <- string(text)
	return len(text), nil
}

// twoNodesWithOneAddress: the one that was there first says so, once; the entry is there as long as one of them is.
func twoNodesWithOneAddress(t *testing.T, w *world) {
	warnings := make(chan string, 10)
	first := w.announce(w.open(slog.New(slog.NewTextHandler(lines(warnings), nil))), one)
	first.AwaitListed()
	second := w.announce(w.registry(), one)
	second.AwaitListed()
	select {
	case line := <-warnings:
		assert.Contains(t, line, "under this node's address")
		assert.Contains(t, line, one)
	case <-time.After(patience):
		t.Fatal("nobody warns")
	}
	second.Leave()
	clients := w.registry()
	AwaitFound(t, clients, one)
	first.Leave()
	AwaitFound(t, clients)
	assert.Empty(t, warnings)
}

func anEntryIsRemoved(t *testing.T, w *world) {
	clients := w.registry()
	w.announce(w.registry(), one).AwaitListed()
	w.system.Remove(t, w.server, w.cluster, one)
	AwaitFound(t, clients, one)
}

func awayAtTheStart(t *testing.T, w *world) {
	w.server.Kill()
	clients := w.registry()
	changes := Watch(t, clients)
	n := w.announce(w.registry(), one)
	n.AwaitTrouble(w.server.Address())
	_, err := clients.Resolve(t.Context())
	assert.ErrorContains(t, err, w.server.Address())
	never := w.announce(w.registry(), two)
	never.AwaitTrouble("")
	require.NoError(t, never.Stop(), "what was never listed need not be taken off the list")
	w.server.Restart()
	n.AwaitListed()
	awaitTold(t, clients, changes, one)
}

func killed(t *testing.T, w *world) { comesBack(t, w, func() {}) }

func forgetful(t *testing.T, w *world) { comesBack(t, w, w.server.Forget) }

// comesBack: whatever was lost meanwhile, nodes are listed and changes told of.
func comesBack(t *testing.T, w *world, meanwhile func()) {
	clients, own := w.registry(), w.registry()
	n := w.announce(own, one)
	n.AwaitListed()
	changes := Watch(t, clients)
	awaitTold(t, clients, changes, one)
	w.server.Kill()
	_, err := clients.Resolve(t.Context())
	assert.ErrorContains(t, err, w.server.Address())
	meanwhile()
	w.server.Restart()
	AwaitFound(t, clients, one)
	AwaitFound(t, own, one) // the entry may have survived while the node's own connection still pauses between attempts
	n.AwaitListed()
	more := w.announce(w.registry(), two)
	awaitTold(t, clients, changes, one, two)
	more.AwaitListed()
	n.Leave()
	more.Leave()
}

// silent: a machine that hangs is no reason to hang as well.
func silent(t *testing.T, w *world) {
	clients := w.registry()
	n := w.announce(w.registry(), one)
	n.AwaitListed()
	AwaitFound(t, clients, one)
	leaving := w.registry()
	Watch(t, leaving)
	AwaitFound(t, leaving, one)
	w.server.Freeze()
	began := time.Now()
	assert.NoError(t, leaving.Close())
	assert.Less(t, time.Since(began), patience/4, "Close waits for the registry")
	_, err := clients.Resolve(t.Context())
	assert.ErrorContains(t, err, w.server.Address())
	n.AwaitTrouble(one)
	assert.ErrorContains(t, n.Stop(), "its entry ends")
	w.server.Thaw()
	AwaitFound(t, clients)
}

func closed(t *testing.T, w *world) {
	r := w.registry()
	require.Error(t, func() error { _, err := r.Resolve(t.Context()); return err }())
	require.NoError(t, r.Close())
	require.NoError(t, r.Close())
	_, err := r.Resolve(t.Context())
	assert.ErrorContains(t, err, "closed")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, r.Announce(ctx, one, func(error) {}))
	require.ErrorIs(t, r.Announce(t.Context(), "10.0.0.1", func(error) {}), naming.ErrAddress)
}
