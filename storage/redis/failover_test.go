//go:build linux

package redis

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/storage"
)

// commits waits until the store acknowledges a new transaction, and returns its id.
func commits(t *testing.T, s *Store, after int64) (id int64) {
	t.Helper()
	id = after
	require.Eventually(t, func() bool {
		id += 100
		return s.Apply(t.Context(), beginBatch(id)) == nil
	}, testTimeout, 10*time.Millisecond)
	return id
}

// A replica joins a running store's Redis, lags, and is promoted. The store has no setting about replicas.
func TestALaggingReplicaTakesOver(t *testing.T) {
	t.Parallel()
	primary := testenv.Redis(t)
	var address atomic.Value
	address.Store(primary.Addr())
	s := open(t, Config{Address: primary.Addr(), WaitTimeout: 200 * time.Millisecond, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address.Load().(string))
	}})
	begin(t, s, 100, "t:1")
	require.NotContains(t, primary.Do(t, "INFO commandstats"), "cmdstat_wait", "a Redis without replicas is not asked to wait")

	replica := testenv.RedisReplica(t, primary)
	primary.Await(t, "INFO replication", "state=online")
	replica.Freeze()
	require.ErrorIs(t, s.Apply(t.Context(), beginBatch(200)), storage.ErrUnknown)
	replica.Thaw()
	acknowledged := commits(t, s, 200)

	replica.Do(t, "REPLICAOF NO ONE")
	primary.Await(t, "INFO replication", "connected_slaves:0")
	require.ErrorContains(t, s.Apply(t.Context(), beginBatch(1_000_000)), "only 0 of 1 replicas")

	address.Store(replica.Addr())
	primary.Kill()
	s.probe(t.Context())
	require.Zero(t, s.replicasToAwait(), "the promoted replica is not waited for")
	require.NoError(t, s.node.Keep(t.Context()))
	commits(t, s, 1_000_000)
	state := load(t, s, beginBatch(acknowledged).XID)
	require.True(t, state.Exists())
}

func TestHeadcount(t *testing.T) {
	var h headcount
	start := time.Now()
	expectedAfter := func(d time.Duration, stream string, listed int) int {
		r := replication{id: stream, acknowledged: make(map[string]int64)}
		for i := range listed {
			r.acknowledged[fmt.Sprint(i)] = 0
		}
		h.observe(r, start.Add(d))
		return h.expected()
	}
	require.Equal(t, 2, expectedAfter(0, "first", 2))
	require.Equal(t, 2, expectedAfter(time.Hour, "restarted", 0), "the replicas of a restarted primary will return")
	require.Equal(t, 2, expectedAfter(time.Hour+replicaGrace-1, "restarted", 1))
	require.Equal(t, 1, expectedAfter(time.Hour+replicaGrace, "restarted", 1), "a replica is gone for good")

	h.setShard(shard{online: 2})
	require.Equal(t, 2, expectedAfter(2*time.Hour, "restarted", 1), "a cluster can promote a replica that the primary has lost")
	h.setShard(shard{failed: 1})
	require.Equal(t, 0, expectedAfter(2*time.Hour, "restarted", 1), "a frozen replica stays connected")
}

// A backup tool follows the primary as redis-cli --replica does. It is not waited for, and does not stand in for a replica.
func TestABackupToolIsNoReplica(t *testing.T) {
	t.Parallel()
	primary := testenv.Redis(t, "--repl-diskless-sync", "no")
	tool, err := net.Dial("tcp", primary.Addr())
	require.NoError(t, err)
	defer tool.Close()
	_, err = io.WriteString(tool, "PSYNC ? -1\r\n")
	require.NoError(t, err)
	primary.Await(t, "INFO replication", "port=0,state=online")
	s := open(t, Config{Address: primary.Addr(), WaitTimeout: 200 * time.Millisecond})
	begin(t, s, 100, "t:1")

	replica := testenv.RedisReplica(t, primary)
	commits(t, s, 100)
	_, err = io.WriteString(tool, "REPLCONF ACK 999999999\r\n")
	require.NoError(t, err)
	primary.Await(t, "INFO replication", "offset=999999999")
	replica.Freeze()
	require.ErrorIs(t, s.Apply(t.Context(), beginBatch(1_000_000)), storage.ErrUnknown)
}

// clusterWithReplica starts a cluster of two shards, and waits until the store's shard has a replica. other is the primary
// of the second shard.
func clusterWithReplica(t *testing.T) (primary, replica, other *testenv.RedisServer) {
	primaries := testenv.RedisCluster(t, 2)
	primary = primaries[0]
	replica = testenv.Redis(t, "--cluster-enabled", "yes")
	replica.Do(t, "CLUSTER MEET "+strings.Replace(primary.Addr(), ":", " ", 1))
	id := primary.Do(t, "CLUSTER MYID")
	replica.Await(t, "CLUSTER NODES", id)
	replica.Do(t, "CLUSTER REPLICATE "+id)
	primary.Await(t, "INFO replication", "state=online")
	for _, node := range primaries {
		node.Await(t, "CLUSTER NODES", " slave "+id) // Only a heartbeat of the replica itself names its primary.
	}
	replica.Await(t, "CLUSTER INFO", "cluster_state:ok")
	return primary, replica, primaries[1]
}

// The store's only address of the cluster is the replica, which freezes. The store learns from the primary that it has failed.
func TestAClusterReplicaFreezes(t *testing.T) {
	t.Parallel()
	primary, replica, other := clusterWithReplica(t)
	s := open(t, Config{Mode: Cluster, Nodes: []string{replica.Addr()}, Timeout: 2 * time.Second, WaitTimeout: 200 * time.Millisecond, Lease: time.Second})
	commits(t, s, 0)
	replica.Freeze()
	require.ErrorIs(t, s.Apply(t.Context(), beginBatch(1_000_000)), storage.ErrUnknown)
	primary.Do(t, "CONFIG SET cluster-node-timeout 2000 repl-timeout 3600")
	other.Do(t, "CONFIG SET cluster-node-timeout 2000")
	commits(t, s, 1_000_000)
}

// The cluster knows a replica that does not reach its primary, and could promote it.
func TestAClusterReplicaIsWaitedFor(t *testing.T) {
	t.Parallel()
	primary, replica, _ := clusterWithReplica(t)
	cfg := Config{Mode: Cluster, Nodes: []string{primary.Addr(), replica.Addr()}, WaitTimeout: 200 * time.Millisecond, Lease: time.Second}
	first := open(t, cfg)
	acknowledged := commits(t, first, 0)
	require.Eventually(t, func() bool {
		found, err := first.server.askClusterNode(t.Context(), primary.Addr())
		return err == nil && found.online == 1
	}, testTimeout, 20*time.Millisecond)
	require.NoError(t, first.Close())

	replica.Do(t, "CONFIG SET masterauth wrong masteruser nobody")
	primary.Do(t, "CLIENT KILL TYPE replica")
	s := open(t, cfg)
	require.Eventually(t, func() bool {
		return strings.Contains(fmt.Sprint(s.Apply(t.Context(), beginBatch(1_000_000))), "only 0 of 1 replicas")
	}, testTimeout, 10*time.Millisecond)

	primary.Kill()
	replica.Do(t, "CLUSTER FAILOVER TAKEOVER")
	commits(t, s, 1_000_000)
	state := load(t, s, beginBatch(acknowledged).XID)
	require.True(t, state.Exists())
}
