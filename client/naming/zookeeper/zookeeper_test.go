//go:build linux

package zookeeper_test

import (
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/naming/namingtest"
	"github.com/qiao-tx/qiao/client/naming/zookeeper"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/internal/wiretap"
)

type server struct{ *testenv.ZooKeeperServer }

func (s server) Address() string { return s.Addr() }

var system = namingtest.System{
	Start: func(t *testing.T) namingtest.Server { return server{testenv.ZooKeeper(t)} },
	Open: func(address, cluster string, log *slog.Logger) (namingtest.Registry, error) {
		return zookeeper.New(zookeeper.Config{Servers: []string{address}, Cluster: cluster, SessionTimeout: 4 * time.Second, Logger: log})
	},
	Remove: func(t *testing.T, s namingtest.Server, cluster, node string) {
		c := connectDirectly(t, s.Address()) // Retry below, because the entry is briefly missing if its session has expired.
		require.Eventually(t, func() bool { return c.Delete("/registry/zk/"+cluster+"/"+node, -1) == nil }, time.Minute, 10*time.Millisecond)
	},
}

func TestMain(m *testing.M) {
	system.AnnounceIfAsked()
	leaks.VerifyTestMain(m)
}

func TestConformance(t *testing.T) { system.Run(t) }

type silence struct{}

func (silence) Printf(string, ...any) {}

// connectDirectly returns a plain ZooKeeper connection, which bypasses the Registry.
func connectDirectly(t *testing.T, address string) *zk.Conn {
	c, _, err := zk.Connect([]string{address}, time.Minute, zk.WithLogger(silence{}), zk.WithLogInfo(false))
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// The Registry must use the same paths as Java Seata, and must understand the entries that Java writes.
func TestEntries(t *testing.T) {
	t.Parallel()
	s := testenv.ZooKeeper(t)
	var log strings.Builder
	r, err := zookeeper.New(zookeeper.Config{Servers: []string{s.Addr()}, Logger: slog.New(slog.NewTextHandler(&log, nil)), Username: "seata", Password: "secret"})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	c := connectDirectly(t, s.Addr())
	for _, path := range []string{"/registry", "/registry/zk", "/registry/zk/default", "/registry/zk/default/nonsense",
		"/registry/zk/default/10.0.0.1:8091", "/registry/zk/default/0:0:0:0:0:0:0:1:8091", "/registry/zk/default2", "/registry/zk/default2/10.0.0.2:8091"} {
		_, err := c.Create(path, []byte("true"), 0, zk.WorldACL(zk.PermAll))
		require.NoError(t, err)
	}
	for range 2 {
		namingtest.AwaitFound(t, r, "10.0.0.1:8091", "[::1]:8091")
	}
	assert.Equal(t, 1, strings.Count(log.String(), "ignoring an entry"), "%s", log.String())
}

func TestConfig(t *testing.T) {
	for want, cfg := range map[string]zookeeper.Config{
		"no server is given":    {},
		"want host:port":        {Servers: []string{"zk"}},
		"root path":             {Servers: []string{"zk:2181/a/../b"}},
		"want a name without":   {Servers: []string{"zk:2181"}, Cluster: "a/b"},
		"a username and a pass": {Servers: []string{"zk:2181"}, Username: "u"},
		"want 1s to 1h":         {Servers: []string{"zk:2181"}, SessionTimeout: time.Millisecond},
	} {
		_, err := zookeeper.New(cfg)
		assert.ErrorContains(t, err, want)
	}
}

// newLongSessionRegistry returns a Registry with a long session timeout, so that its entries do not expire while a busy
// machine delays the test.
func newLongSessionRegistry(address string, log *slog.Logger) (*zookeeper.Registry, error) {
	return zookeeper.New(zookeeper.Config{Servers: []string{address}, Cluster: "shop", SessionTimeout: time.Minute, Logger: log})
}

// A node must stay listed when its connection breaks, and a watcher must keep reporting changes.
func TestALostConnection(t *testing.T) {
	t.Parallel()
	s := testenv.ZooKeeper(t)
	address := testenv.FreeAddress(t)
	listener, err := net.Listen("tcp", address)
	require.NoError(t, err)
	proxy := &wiretap.Proxy{Target: s.Addr(), Show: func(wiretap.Event) {}}
	connect := func(listener net.Listener) (cut func()) {
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- proxy.Serve(ctx, listener) }()
		return func() {
			cancel()
			require.NoError(t, <-ended)
		}
	}
	cut := connect(listener)
	clients, err := newLongSessionRegistry(address, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, clients.Close()) }()
	servers, err := newLongSessionRegistry(address, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, servers.Close()) }()
	namingtest.Announce(t, servers, "10.0.0.1:8091").AwaitListed()
	namingtest.AwaitFound(t, clients, "10.0.0.1:8091")
	changes := namingtest.Watch(t, clients)
	<-changes

	observer := connectDirectly(t, s.Addr())
	entry := "/registry/zk/shop/10.0.0.1:8091"
	_, listed, replaced, err := observer.ExistsW(entry)
	require.NoError(t, err)
	cut()
	listener, err = net.Listen("tcp", address)
	require.NoError(t, err)
	defer connect(listener)()
	<-replaced
	exists, again, err := observer.Exists(entry)
	require.NoError(t, err)
	require.True(t, exists, "the entry passes from the lost session to the new one at once")
	assert.NotEqual(t, listed.EphemeralOwner, again.EphemeralOwner)
	<-changes
	_, err = observer.Create("/registry/zk/shop/10.0.0.2:8091", []byte("true"), 0, zk.WorldACL(zk.PermAll))
	require.NoError(t, err)
	<-changes
	namingtest.AwaitFound(t, clients, "10.0.0.1:8091", "10.0.0.2:8091")
}

// If the connection ends before ZooKeeper's response to the registration arrives, the entry still belongs to this node.
// The node's next session must take the entry over at once.
func TestALostAnswer(t *testing.T) {
	t.Parallel()
	s := testenv.ZooKeeper(t)
	address := testenv.FreeAddress(t)
	listener, err := net.Listen("tcp", address)
	require.NoError(t, err)
	// connect starts a proxy to ZooKeeper. If answers is false, the proxy forwards only ZooKeeper's first packet on
	// each connection, which establishes the session, and drops all later responses.
	connect := func(answers bool) (cut func()) {
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() {
			for {
				client, err := listener.Accept()
				if err != nil {
					return
				}
				target, err := net.Dial("tcp", s.Addr())
				require.NoError(t, err)
				context.AfterFunc(ctx, func() { _, _ = client.Close(), target.Close() })
				running.Go(func() { _, _ = io.Copy(target, client) })
				running.Go(func() {
					var length [4]byte
					_, _ = io.ReadFull(target, length[:])
					_, _ = client.Write(length[:])
					_, _ = io.CopyN(client, target, int64(binary.BigEndian.Uint32(length[:])))
					if answers {
						_, _ = io.Copy(client, target)
					}
				})
			}
		})
		return func() {
			require.NoError(t, listener.Close())
			cancel()
			running.Wait()
			listener, err = net.Listen("tcp", address)
			require.NoError(t, err)
		}
	}
	cut := connect(true)
	r, err := newLongSessionRegistry(address, slog.New(slog.NewTextHandler(failOnLog{t}, nil)))
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	namingtest.Announce(t, r, "10.0.0.1:8091").AwaitListed()
	observer := connectDirectly(t, s.Addr())
	entry := "/registry/zk/shop/10.0.0.1:8091"
	cut()
	_ = observer.Delete(entry, -1) // Simulate the expiry of the node's session.
	_, _, listed, err := observer.ExistsW(entry)
	require.NoError(t, err)
	cut = connect(false)
	<-listed
	_, _, replaced, err := observer.ExistsW(entry)
	require.NoError(t, err)
	cut()
	defer connect(true)()
	<-replaced
	exists, _, err := observer.Exists(entry)
	require.NoError(t, err)
	assert.True(t, exists)
}

// failOnLog is a log writer that fails the test if anything is logged.
type failOnLog struct{ *testing.T }

func (u failOnLog) Write(line []byte) (int, error) {
	u.Errorf("%s", line)
	return len(line), nil
}

func TestConnectString(t *testing.T) {
	t.Parallel()
	assert.Equal(t, []string{"a:2181", "b:1", "[::1]:2181/x/y"}, zookeeper.Servers("a, b:1,[::1]/x/y"))
	s := testenv.ZooKeeper(t)
	r, err := newLongSessionRegistry(s.Addr()+"/fleet/prod", nil)
	require.NoError(t, err)
	defer r.Close()
	namingtest.Announce(t, r, "10.0.0.1:8091").AwaitListed()
	namingtest.AwaitFound(t, r, "10.0.0.1:8091")
	c := connectDirectly(t, s.Addr())
	_, _, err = c.Get("/fleet/prod/registry/zk/shop/10.0.0.1:8091")
	require.NoError(t, err)

	for _, node := range [][2]string{{"", ""}, {"/service.a", "1"}, {"/seata.properties", "service.b=2"}} {
		_, err = c.Create("/fleet/prod/seata"+node[0], []byte(node[1]), 0, zk.WorldACL(zk.PermAll))
		require.NoError(t, err)
	}
	settings, err := testenv.Answer(t, r.Centre("").Read)
	require.NoError(t, err)
	assert.Equal(t, map[string]string{"service.a": "1", "service.b": "2"}, settings)
}
