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
	// ServerPerScenario starts a new server for every scenario. Set it if one scenario can leave the server unusable
	// for the next.
	ServerPerScenario bool
}

// waitTimeout is the timeout for events that must happen, but may be slow on a busy machine.
const waitTimeout = 60 * time.Second

// announceEnvVar is the environment variable that turns the test binary into a node, which stays registered until it is
// killed. Its value is the server's address, the cluster and the node's address, separated by spaces.
const announceEnvVar = "QIAO_TEST_ANNOUNCE"

// AnnounceIfAsked must be called first in TestMain. The suite runs the test binary as a child process to simulate a
// node that it can kill. In that child, AnnounceIfAsked announces the node and never returns. Otherwise it does
// nothing.
func (s System) AnnounceIfAsked() {
	words := strings.Fields(os.Getenv(announceEnvVar))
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
	test func(t *testing.T, w *scenarioEnv)
}

var (
	// healthyScenarios lists the scenarios in which the server stays up. They run in parallel.
	healthyScenarios = []scenario{
		{"nodes come and go", nodesComeAndGo},
		{"a node dies", aNodeDies},
		{"a node hangs", aNodeHangs},
		{"a node starts again", aSuccessorKeepsTheEntry},
		{"two nodes with one address", twoNodesWithOneAddress},
		{"an entry is removed", anEntryIsRemoved},
		{"a registry that is closed", registryIsClosed},
	}
	// outageScenarios lists the scenarios that stop the server. They run one at a time.
	outageScenarios = []scenario{
		{"the registry is away at first", serverDownAtStart},
		{"the registry is killed", serverIsKilled},
		{"the registry has forgotten", serverLosesData},
		{"the registry does not answer", serverFreezes},
	}
)

// Run runs the suite. By default it starts only two servers and shares them among the scenarios, because some servers
// take seconds to start.
func (s System) Run(t *testing.T) {
	t.Run("steady", func(t *testing.T) {
		t.Parallel()
		serverFor := s.servers(t)
		for i, c := range s.supported(t, healthyScenarios) {
			t.Run(c.name, func(t *testing.T) {
				t.Parallel()
				c.test(t, &scenarioEnv{t: t, system: s, server: serverFor(t), cluster: fmt.Sprint("cluster", i)})
			})
		}
	})
	t.Run("troubled", func(t *testing.T) {
		t.Parallel()
		serverFor := s.servers(t)
		for i, c := range s.supported(t, outageScenarios) {
			t.Run(c.name, func(t *testing.T) {
				c.test(t, &scenarioEnv{t: t, system: s, server: serverFor(t), cluster: fmt.Sprint("cluster", i)})
			})
		}
	})
}

// servers returns a function that provides the server for each scenario of a group.
func (s System) servers(group *testing.T) func(*testing.T) Server {
	if s.ServerPerScenario {
		return s.Start
	}
	shared := s.Start(group)
	return func(*testing.T) Server { return shared }
}

// supported returns the scenarios that are not listed in s.Unfit.
func (s System) supported(t *testing.T, all []scenario) []scenario {
	return slices.DeleteFunc(slices.Clone(all), func(c scenario) bool {
		reason, unfit := s.Unfit[c.name]
		if unfit {
			t.Logf("without %q: %s", c.name, reason)
		}
		return unfit
	})
}

// scenarioEnv is the environment of one scenario: its server and its cluster.
type scenarioEnv struct {
	t       *testing.T
	system  System
	server  Server
	cluster string
}

func (w *scenarioEnv) open(log *slog.Logger) Registry {
	w.t.Helper()
	r, err := w.system.Open(w.server.Address(), w.cluster, log)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { assert.NoError(w.t, r.Close()) })
	return r
}

// newRegistry opens a Registry that discards its log. It is closed when the test ends.
func (w *scenarioEnv) newRegistry() Registry {
	w.t.Helper()
	return w.open(slog.New(slog.DiscardHandler))
}

// Node is a coordinator node that the test process announces. It records the states that the Announcer reports.
type Node struct {
	t         *testing.T
	cancel    context.CancelFunc
	ended     chan error
	startedAt time.Time

	mu     sync.Mutex
	states []error
}

func (w *scenarioEnv) announce(r Registry, address string) *Node { return Announce(w.t, r, address) }

// Announce runs r.Announce for address in the background, until the Node is stopped or the test ends.
func Announce(t *testing.T, r naming.Announcer, address string) *Node {
	ctx, cancel := context.WithCancel(t.Context())
	n := &Node{t: t, cancel: cancel, ended: make(chan error, 1), startedAt: time.Now()}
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
	err, firstCall := <-n.ended
	if firstCall {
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
func (n *Node) lastState() (state error, reported bool) {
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
		err, reported := n.lastState()
		return reported && err == nil
	}, waitTimeout, 5*time.Millisecond, "listed")
}

// RegisteredOnce checks that the node has not registered more often than necessary. received is the number of
// registrations that the server has seen. It must be 1, with an allowance of one retry for each naming.RequestWait that
// has passed since Announce.
func (n *Node) RegisteredOnce(received int) {
	n.t.Helper()
	require.Positive(n.t, received, "registrations")
	require.LessOrEqual(n.t, received, 1+int(time.Since(n.startedAt)/naming.RequestWait), "registrations")
}

// AwaitTrouble waits until the node reports an error whose text contains reason, and returns that error.
func (n *Node) AwaitTrouble(reason string) (trouble error) {
	n.t.Helper()
	require.Eventually(n.t, func() bool {
		trouble, _ = n.lastState()
		return trouble != nil && strings.Contains(trouble.Error(), reason)
	}, waitTimeout, 5*time.Millisecond, "%s", reason)
	return trouble
}

// noNodesText is part of the error text that Resolve must return when the registry has no nodes.
const noNodesText = "no coordinator is listed under"

// Found returns the addresses from r.Resolve, and ignores its error.
func Found(t *testing.T, r naming.Resolver) []string {
	addresses, _ := r.Resolve(t.Context())
	return addresses
}

// AwaitFound waits until r resolves to want. With no addresses in want, it waits until r reports that no node is
// listed.
func AwaitFound(t *testing.T, r naming.Resolver, want ...string) {
	t.Helper()
	require.Eventually(t, func() bool { return resolvesTo(t, r, want) }, waitTimeout, 10*time.Millisecond, "%v", want)
}

// resolvesTo reports whether r resolves to want. If want is empty, r must report that no node is listed; an unreachable
// registry does not count.
func resolvesTo(t *testing.T, r naming.Resolver, want []string) bool {
	addresses, err := r.Resolve(t.Context())
	if len(want) == 0 {
		return err != nil && strings.Contains(err.Error(), noNodesText)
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
	}, waitTimeout, 10*time.Millisecond)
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

// awaitNotified waits until r has reported a change and resolves to want.
func awaitNotified(t *testing.T, r Registry, changes chan struct{}, want ...string) {
	t.Helper()
	deadline := time.After(waitTimeout)
	ticker := time.NewTicker(50 * time.Millisecond) // Retry, because a busy server may not respond at once.
	defer ticker.Stop()
	notified := false
	for {
		select {
		case <-changes:
			notified = true
		case <-ticker.C:
		case <-deadline:
			require.Fail(t, "nothing is told", "%v is listed, and not %v", Found(t, r), want)
		}
		if notified && resolvesTo(t, r, want) {
			return
		}
	}
}

// These are the addresses of the nodes in the scenarios.
const (
	firstAddress  = "10.0.0.1:8091"
	secondAddress = "10.0.0.2:8091"
	ipv6Address   = "[2001:db8::7]:8091"
)

func nodesComeAndGo(t *testing.T, w *scenarioEnv) {
	clients, servers := w.newRegistry(), w.newRegistry()
	AwaitFound(t, clients)
	changes := Watch(t, clients)
	first := w.announce(servers, firstAddress)
	awaitNotified(t, clients, changes, firstAddress)
	second := w.announce(servers, ipv6Address)
	awaitNotified(t, clients, changes, firstAddress, ipv6Address)
	first.AwaitListed()
	second.AwaitListed()
	first.Leave()
	awaitNotified(t, clients, changes, ipv6Address)
	second.Leave()
	AwaitFound(t, clients)

	// Announce must not report "listed" (nil) twice in a row. first.states[i] is the state before state.
	for i, state := range first.states[1:] {
		assert.False(t, state == nil && first.states[i] == nil, "a node hears once that it is listed")
	}
}

// startNodeProcess announces a node from a child process, which the test can kill or suspend.
func (w *scenarioEnv) startNodeProcess(address string) *exec.Cmd {
	w.t.Helper()
	child := exec.Command(os.Args[0])
	child.Env = append(os.Environ(), announceEnvVar+"="+w.server.Address()+" "+w.cluster+" "+address)
	child.SysProcAttr = dieWithParent()
	require.NoError(w.t, child.Start())
	w.t.Cleanup(func() {
		_ = child.Process.Kill() // Kill fails only if the process has already exited.
		_ = child.Wait()
	})
	return child
}

func aNodeDies(t *testing.T, w *scenarioEnv) {
	clients := w.newRegistry()
	changes := Watch(t, clients)
	node := w.startNodeProcess(firstAddress)
	awaitNotified(t, clients, changes, firstAddress)
	require.NoError(t, node.Process.Kill())
	awaitNotified(t, clients, changes)
}

// aNodeHangs checks that a suspended node is removed from the list, and registers again when it resumes.
func aNodeHangs(t *testing.T, w *scenarioEnv) {
	suspendSignal, resumeSignal := suspensionSignals(t)
	clients := w.newRegistry()
	changes := Watch(t, clients)
	node := w.startNodeProcess(firstAddress)
	awaitNotified(t, clients, changes, firstAddress)
	require.NoError(t, node.Process.Signal(suspendSignal))
	awaitNotified(t, clients, changes)
	require.NoError(t, node.Process.Signal(resumeSignal))
	// Do not wait for a notification: a watcher that missed the node's absence has no change to report.
	AwaitFound(t, clients, firstAddress)
}

// aSuccessorKeepsTheEntry simulates a node that restarts before its old entry has expired. The end of the old
// registration must not remove the new one.
func aSuccessorKeepsTheEntry(t *testing.T, w *scenarioEnv) {
	clients := w.newRegistry()
	oldNode := w.announce(w.newRegistry(), firstAddress)
	oldNode.AwaitListed()
	newNode := w.announce(w.newRegistry(), firstAddress)
	newNode.AwaitListed()
	oldNode.Leave()
	AwaitFound(t, clients, firstAddress)
	newNode.Leave()
	AwaitFound(t, clients)
}

// chanWriter is an io.Writer that sends each write to a channel.
type chanWriter chan<- string

func (l chanWriter) Write(text []byte) (int, error) {
	l <- string(text)
	return len(text), nil
}

// twoNodesWithOneAddress checks that the first node warns exactly once about the second, and that the address stays
// listed as long as either node is running.
func twoNodesWithOneAddress(t *testing.T, w *scenarioEnv) {
	warnings := make(chan string, 10)
	first := w.announce(w.open(slog.New(slog.NewTextHandler(chanWriter(warnings), nil))), firstAddress)
	first.AwaitListed()
	second := w.announce(w.newRegistry(), firstAddress)
	second.AwaitListed()
	select {
	case line := <-warnings:
		assert.Contains(t, line, "under this node's address")
		assert.Contains(t, line, firstAddress)
	case <-time.After(waitTimeout):
		t.Fatal("nobody warns")
	}
	second.Leave()
	clients := w.newRegistry()
	AwaitFound(t, clients, firstAddress)
	first.Leave()
	AwaitFound(t, clients)
	assert.Empty(t, warnings)
}

// anEntryIsRemoved checks that a running node registers again after an operator has deleted its entry.
func anEntryIsRemoved(t *testing.T, w *scenarioEnv) {
	clients := w.newRegistry()
	w.announce(w.newRegistry(), firstAddress).AwaitListed()
	w.system.Remove(t, w.server, w.cluster, firstAddress)
	AwaitFound(t, clients, firstAddress)
}

// serverDownAtStart checks that nodes and watchers that start while the server is down report errors, and recover once
// the server is up.
func serverDownAtStart(t *testing.T, w *scenarioEnv) {
	w.server.Kill()
	clients := w.newRegistry()
	changes := Watch(t, clients)
	n := w.announce(w.newRegistry(), firstAddress)
	n.AwaitTrouble(w.server.Address())
	_, err := clients.Resolve(t.Context())
	assert.ErrorContains(t, err, w.server.Address())
	neverListed := w.announce(w.newRegistry(), secondAddress)
	neverListed.AwaitTrouble("")
	require.NoError(t, neverListed.Stop(), "what was never listed need not be taken off the list")
	w.server.Restart()
	n.AwaitListed()
	awaitNotified(t, clients, changes, firstAddress)
}

func serverIsKilled(t *testing.T, w *scenarioEnv) { checkRecovery(t, w, func() {}) }

func serverLosesData(t *testing.T, w *scenarioEnv) { checkRecovery(t, w, w.server.Forget) }

// checkRecovery kills the server, calls whileDown, and restarts the server. Whatever data the server has lost, nodes
// must be listed again and watchers must be notified of changes.
func checkRecovery(t *testing.T, w *scenarioEnv, whileDown func()) {
	clients, nodeRegistry := w.newRegistry(), w.newRegistry()
	n := w.announce(nodeRegistry, firstAddress)
	n.AwaitListed()
	changes := Watch(t, clients)
	awaitNotified(t, clients, changes, firstAddress)
	w.server.Kill()
	_, err := clients.Resolve(t.Context())
	assert.ErrorContains(t, err, w.server.Address())
	whileDown()
	w.server.Restart()
	AwaitFound(t, clients, firstAddress)
	// The entry may have survived the restart while the node's own connection is still backing off, so wait for that
	// connection too.
	AwaitFound(t, nodeRegistry, firstAddress)
	n.AwaitListed()
	second := w.announce(w.newRegistry(), secondAddress)
	awaitNotified(t, clients, changes, firstAddress, secondAddress)
	second.AwaitListed()
	n.Leave()
	second.Leave()
}

// serverFreezes checks that a frozen server does not make the Registry's methods hang.
func serverFreezes(t *testing.T, w *scenarioEnv) {
	clients := w.newRegistry()
	n := w.announce(w.newRegistry(), firstAddress)
	n.AwaitListed()
	AwaitFound(t, clients, firstAddress)
	leaving := w.newRegistry()
	Watch(t, leaving)
	AwaitFound(t, leaving, firstAddress)
	w.server.Freeze()
	began := time.Now()
	assert.NoError(t, leaving.Close())
	assert.Less(t, time.Since(began), waitTimeout/4, "Close waits for the registry")
	_, err := clients.Resolve(t.Context())
	assert.ErrorContains(t, err, w.server.Address())
	n.AwaitTrouble(firstAddress)
	assert.ErrorContains(t, n.Stop(), "its entry ends")
	w.server.Thaw()
	AwaitFound(t, clients)
}

// registryIsClosed checks that Close may be called twice, and how Resolve and Announce behave afterwards.
func registryIsClosed(t *testing.T, w *scenarioEnv) {
	r := w.newRegistry()
	_, err := r.Resolve(t.Context())
	require.Error(t, err)
	require.NoError(t, r.Close())
	require.NoError(t, r.Close())
	_, err = r.Resolve(t.Context())
	assert.ErrorContains(t, err, "closed")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, r.Announce(ctx, firstAddress, func(error) {}))
	require.ErrorIs(t, r.Announce(t.Context(), "10.0.0.1", func(error) {}), naming.ErrAddress)
}
