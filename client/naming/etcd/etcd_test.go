//go:build linux

package etcd_test

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/qiao-tx/qiao/client/naming/etcd"
	"github.com/qiao-tx/qiao/client/naming/namingtest"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// patience is the timeout for events that must happen, but may take long on a busy machine.
const patience = 60 * time.Second

type server struct{ *testenv.EtcdServer }

func (s server) Address() string { return strings.TrimPrefix(s.Endpoint(), "http://") }
func (s server) Restart()        { s.Start() }

var system = namingtest.System{
	Start: func(t *testing.T) namingtest.Server { return server{testenv.Etcd(t)} },
	Open: func(address, cluster string, log *slog.Logger) (namingtest.Registry, error) {
		return etcd.New(etcd.Config{Endpoints: []string{"http://" + address}, Cluster: cluster, LeaseTTL: 4 * time.Second, Logger: log})
	},
	Remove: func(t *testing.T, s namingtest.Server, cluster, node string) {
		_, err := rawClient(t, s.(server).EtcdServer).Delete(t.Context(), "registry-seata-"+cluster+"-"+node)
		require.NoError(t, err)
	},
}

func TestMain(m *testing.M) {
	system.AnnounceIfAsked()
	leaks.VerifyTestMain(m)
}

func TestConformance(t *testing.T) { system.Run(t) }

// registry opens a Registry, and closes it when the test ends.
func registry(t *testing.T, s *testenv.EtcdServer, adapt ...func(*etcd.Config)) *etcd.Registry {
	t.Helper()
	cfg := etcd.Config{Endpoints: []string{s.Endpoint()}, LeaseTTL: 4 * time.Second, Logger: slog.New(slog.DiscardHandler)}
	for _, a := range adapt {
		a(&cfg)
	}
	r, err := etcd.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, r.Close()) })
	return r
}

// rawClient returns a plain etcd client, which bypasses this package.
func rawClient(t *testing.T, s *testenv.EtcdServer) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{s.Endpoint()}, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func put(t *testing.T, c *clientv3.Client, key, value string) {
	_, err := c.Put(t.Context(), key, value)
	require.NoError(t, err)
}

func awaitChange(t *testing.T, changes chan struct{}) {
	t.Helper()
	select {
	case <-changes:
	case <-time.After(patience):
		require.Fail(t, "nothing is told")
	}
}

// A node's key and value are the same as in Java Seata.
func TestTheEntryOfANode(t *testing.T) {
	t.Parallel()
	s := testenv.Etcd(t)
	lasting := registry(t, s, func(cfg *etcd.Config) { cfg.LeaseTTL = time.Minute })
	namingtest.Announce(t, lasting, "[2001:db8::7]:8091").AwaitListed()
	answer, err := rawClient(t, s).Get(t.Context(), "", clientv3.WithPrefix())
	require.NoError(t, err)
	require.Len(t, answer.Kvs, 1)
	assert.Equal(t, "registry-seata-default-2001:db8::7:8091 = 2001:db8::7:8091", fmt.Sprintf("%s = %s", answer.Kvs[0].Key, answer.Kvs[0].Value))
	assert.NotZero(t, answer.Kvs[0].Lease)
}

func TestALeaseThatIsRevoked(t *testing.T) {
	t.Parallel()
	s := testenv.Etcd(t)
	clients := registry(t, s)
	namingtest.Announce(t, registry(t, s), "10.0.0.1:8091").AwaitListed()
	leases, err := rawClient(t, s).Leases(t.Context())
	require.NoError(t, err)
	for _, lease := range leases.Leases {
		_, err := rawClient(t, s).Revoke(t.Context(), lease.ID)
		if !errors.Is(err, rpctypes.ErrLeaseNotFound) { // The lease may have expired while the test process was stalled.
			require.NoError(t, err)
		}
	}
	namingtest.AwaitFound(t, clients, "10.0.0.1:8091")
}

func TestEntriesThatMakeNoSense(t *testing.T) {
	t.Parallel()
	s := testenv.Etcd(t)
	var log strings.Builder
	clients := registry(t, s, func(cfg *etcd.Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	c := rawClient(t, s)
	put(t, c, "registry-seata-default-nonsense", "nonsense")
	put(t, c, "registry-seata-default-", "")
	put(t, c, "registry-seata-default-\xff\x00", strings.Repeat("\xff", 10_000))
	namingtest.AwaitRefusal(t, clients, `registry-seata-default-nonsense is "nonsense"`)

	put(t, c, "registry-seata-default-first", "10.0.0.9:8091")
	namingtest.AwaitRefusal(t, clients, `registry-seata-default-first is "10.0.0.9:8091"`)

	put(t, c, "registry-seata-default-10.0.0.1:8091", "10.0.0.1:8091\n")             // written by hand
	put(t, c, "registry-seata-default-0:0:0:0:0:0:0:1:8091", "0:0:0:0:0:0:0:1:8091") // Java's format
	put(t, c, "registry-seata-default-::1:8091", "::1:8091")                         // the same node
	put(t, c, "registry-seata-default2-10.0.0.2:8091", "10.0.0.2:8091")              // nodes of other clusters
	put(t, c, "registry-seata-default-b-10.0.0.3:8091", "10.0.0.3:8091")
	for range 3 {
		namingtest.AwaitFound(t, clients, "10.0.0.1:8091", "[::1]:8091")
	}
	assert.Equal(t, 4, strings.Count(log.String(), "ignoring an etcd entry"), "each is told of once: %s", log.String())
	b := registry(t, s, func(cfg *etcd.Config) { cfg.Cluster = "default-b" })
	namingtest.AwaitFound(t, b, "10.0.0.3:8091")
}
