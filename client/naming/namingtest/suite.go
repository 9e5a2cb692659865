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

// Registry is the implementation under test.
type Registry interface {
	naming.Watcher
	naming.Announcer
	Close() error
}

// Server controls a running registry server, such as an etcd process.
type Server interface {
	Address() string
	Kill()
	// Restart starts the killed server again, with the same address and data.
	Restart()
	// Forget removes the data of the killed server.
	Forget()
	// Freeze suspends the server with its connections open, and Thaw resumes it.
	Freeze()
	Thaw()
}

// System describes a kind of registry to the suite: how to start its server, and how to connect to it.
type System struct {
	// Start starts a new server for the test.
	Start func(t *testing.T) Server
	// Open returns a Registry for the named cluster on the server at address. Configure it to expire dead nodes as
	// quickly as possible.
	Open func(address, cluster string, log *slog.Logger) (Registry, error)
	// Remove deletes a node's entry directly on the server, as an operator might.
	Remove func(t *testing.T, s Server, cluster, node string)
	// Unfit lists the scenarios to skip because the system does not support them. It maps a scenario's name to the
	// reason.
	Unfit map[string]string
}

// patience is the timeout for events that must happen, but may be slow on a busy machine.
const patience = 60 * time.Second

// announcing is the environment variable that turns the test binary into a node, which stays registered until it is
// killed. Its value is the server's address, the cluster and the node's address, separated by spaces.
const announcing = "QIAO_TEST_ANNOUNCE"

// AnnounceIfAsked must be called first in TestMain. The suite runs the test binary as a child process to simulate a
// node that it can kill. In that child, AnnounceIfAsked announces the node and never returns. Otherwise it does
// nothing.
func (s System) AnnounceIfAsked() {
	words := strings.Fields(os.Getenv(announcing))
	if len(words) == 0 {
		return
	}
	r, err := s.Open(words[0], words[1], slog.New(slog.DiscardHandler))
	if err != nil {
		panic(err)
	}
	// The context never ends, so Announce returns only if it fails.
	panic(r.Announce(context.Background(), words[2], func(error) {}))
}

// scenario is one test of the suite. Each scenario uses a separate cluster name.
type scenario struct {
	name string
	test func(t *testing.T, w *world)
}

var (
	// steady lists the scenarios in which the server stays up. They run in parallel.
	steady = []scenario{
		{"nodes come and go", nodesComeAndGo},
		{"a node dies", aNodeDies},
		{"a node hangs", aNodeHangs},
		{"a node starts again", aSuccessorKeepsTheEntry},
		{"two nodes with one address", twoNodesWithOneAddress},
		{"an entry is removed", anEntryIsRemoved},
		{"a registry that is closed", closed},
	}
	// troubled lists the scenarios that stop the server. They run one at a time.
	troubled = []scenario{
		{"the registry is away at first", awayAtTheStart},
		{"the registry is killed", killed},
		{"the registry has forgotten", forgetful},
		{"the registry does not answer", silent},
	}
)

// Run runs the suite. It starts only two servers and shares them among the scenarios, because some servers take seconds
// to start.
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

// fit returns the scenarios that are not listed in s.Unfit.
func (s System) fit(t *testing.T, all []scenario) []scenario {
	return slices.DeleteFunc(slices.Clone(all), func(c scenario) bool {
		why, unfit := s.Unfit[c.name]
		if unfit {
			t.Logf("without %q: %s", c.name, why)
		}
		return unfit
	})
}

// world is the environment of one scenario: its server and its cluster.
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

// newRegistry opens a Registry that discards its log. It is closed when the test ends.
func (w *world) registry() Registry {
	w.t.Helper()
	return w.open(slog.New(slog.DiscardHandler))
}

// Node is a coordinator node that the test process announces. It records the states that the Announcer reports.
type Node struct {
	t      *testing.T
	cancel context.CancelFunc
	ended  chan error
	began  time.Time

	mu     sync.Mutex
	states []error
}

func (w *world) announce(r Registry, address string) *Node { return Announce(w.t, r, address) }

// Announce runs r.Announce for address in the background, until the Node is stopped or the test ends.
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

// Stop ends the announcement and returns its error. Later calls return nil.
func (n *Node) Stop() error {
	n.cancel()
	err, first := <-n.ended
	if first {
		close(n.ended) // Later calls then receive nil instead of blocking.
	}
	return err
}

// Leave stops a registered node, and reports whether the registry confirmed the deregistration in time. Any error other
// than a timeout fails the test.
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

// lastState returns the most recently reported state. reported is false if no state has been reported yet.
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
	require.Eventually(n.t, func() bool {
		err, reported := n.last()
		return reported && err == nil
	}, patience, 5*time.Millisecond, "listed")
}

// RegisteredOnce checks that the node has not registered more often than necessary. received is the number of
// registrations that the server has seen. It must be 1, with an allowance of one retry for each naming.RequestWait that
// has passed since Announce.
func (n *Node) RegisteredOnce(received int) {
	n.t.Helper()
	require.Positive(n.t, received, "registrations")
	require.LessOrEqual(n.t, received, 1+int(time.Since(n.began)/naming.RequestWait), "registrations")
}

// AwaitTrouble waits until the node reports an error whose text contains reason, and returns that error.
func (n *Node) AwaitTrouble(reason string) (trouble error) {
	n.t.Helper()
	require.Eventually(n.t, func() bool {
		trouble, _ = n.last()
		return trouble != nil && strings.Contains(trouble.Error(), reason)
	}, patience, 5*time.Millisecond, "%s", reason)
	return trouble
}

// unlisted is part of the error text that Resolve must return when the registry has no nodes.
const unlisted = "no coordinator is listed under"

// Found returns the addresses from r.Resolve, and ignores its error.
func Found(t *testing.T, r naming.Resolver) []string {
	addresses, _ := r.Resolve(t.Context())
	return addresses
}

// AwaitFound waits until r resolves to want. With no addresses in want, it waits until r reports that no node is
// listed.
func AwaitFound(t *testing.T, r naming.Resolver, want ...string) {
	t.Helper()
	require.Eventually(t, func() bool { return finds(t, r, want) }, patience, 10*time.Millisecond, "%v", want)
}

// finds reports whether r resolves to want. If want is empty, r must report that no node is listed; an unreachable
// registry does not count.
func finds(t *testing.T, r naming.Resolver, want []string) bool {
	addresses, err := r.Resolve(t.Context())
	if len(want) == 0 {
		return err != nil && strings.Contains(err.Error(), unlisted)
	}
	return slices.Equal(addresses, want)
}

// AwaitRefusal waits until r.Resolve fails with an error whose text contains reason. It retries because a busy server
// may time out at first.
func AwaitRefusal(t *testing.T, r naming.Resolver, reason string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, err := r.Resolve(t.Context())
		assert.ErrorContains(c, err, reason)
	}, patience, 10*time.Millisecond)
}

// Watch runs r.Watch until the test ends. The returned channel receives a value for each reported change.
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

// awaitTold waits until r has reported a change and resolves to want.
func awaitTold(t *testing.T, r Registry, changes chan struct{}, want ...string) {
	t.Helper()
	late := time.After(patience)
	again := time.NewTicker(50 * time.Millisecond) // Retry, because a busy server may not respond at once.
	defer again.Stop()
	told := false
	for {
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

// These are the addresses of the nodes in the scenarios.
const (
	one = "10.0.0.1:8091"
	two = "10.0.0.2:8091"
	six = "[2001:db8::7]:8091"
)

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

	// Announce must not report "listed" (nil) twice in a row. first.states[i] is the state before state.
	for i, state := range first.states[1:] {
		assert.False(t, state == nil && first.states[i] == nil, "a node hears once that it is listed")
	}
}

// process announces a node from a child process, which the test can kill or suspend.
func (w *world) process(address string) *exec.Cmd {
	w.t.Helper()
	child := exec.Command(os.Args[0])
	child.Env = append(os.Environ(), announcing+"="+w.server.Address()+" "+w.cluster+" "+address)
	child.SysProcAttr = dieWithParent()
	require.NoError(w.t, child.Start())
	w.t.Cleanup(func() {
		_ = child.Process.Kill() // Kill fails only if the process has already exited.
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

// aNodeHangs checks that a suspended node is removed from the list, and registers again when it resumes.
func aNodeHangs(t *testing.T, w *world) {
	clients := w.registry()
	changes := Watch(t, clients)
	node := w.process(one)
	awaitTold(t, clients, changes, one)
	require.NoError(t, node.Process.Signal(syscall.SIGSTOP))
	awaitTold(t, clients, changes)
	require.NoError(t, node.Process.Signal(syscall.SIGCONT))
	// Do not wait for a notification: a watcher that missed the node's absence has no change to report.
	AwaitFound(t, clients, one)
}

// aSuccessorKeepsTheEntry simulates a node that restarts before its old entry has expired. The end of the old
// registration must not remove the new one.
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

// lines is an io.Writer that sends each write to a channel.
type lines chan<- string

func (l lines) Write(text []byte) (int, error) {
	l <- string(text)
	return len(text), nil
}

// twoNodesWithOneAddress checks that the first node warns exactly once about the second, and that the address stays
// listed as long as either node is running.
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

// anEntryIsRemoved checks that a running node registers again after an operator has deleted its entry.
func anEntryIsRemoved(t *testing.T, w *world) {
	clients := w.registry()
	w.announce(w.registry(), one).AwaitListed()
	w.system.Remove(t, w.server, w.cluster, one)
	AwaitFound(t, clients, one)
}

// serverDownAtStart checks that nodes and watchers that start while the server is down report errors, and recover once
// the server is up.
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

// checkRecovery kills the server, calls whileDown, and restarts the server. Whatever data the server has lost, nodes
// must be listed again and watchers must be notified of changes.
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
	// The entry may have survived the restart while the node's own connection is still backing off, so wait for that
	// connection too.
	AwaitFound(t, own, one)
	n.AwaitListed()
	more := w.announce(w.registry(), two)
	awaitTold(t, clients, changes, one, two)
	more.AwaitListed()
	n.Leave()
	more.Leave()
}

// silent checks that a frozen server does not make the Registry's methods hang.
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

// registryIsClosed checks that Close may be called twice, and how Resolve and Announce behave afterwards.
func closed(t *testing.T, w *world) {
	r := w.registry()
	_, err := r.Resolve(t.Context())
	require.Error(t, err)
	require.NoError(t, r.Close())
	require.NoError(t, r.Close())
	_, err = r.Resolve(t.Context())
	assert.ErrorContains(t, err, "closed")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, r.Announce(ctx, one, func(error) {}))
	require.ErrorIs(t, r.Announce(t.Context(), "10.0.0.1", func(error) {}), naming.ErrAddress)
}
