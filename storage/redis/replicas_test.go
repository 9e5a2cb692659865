//go:build linux

package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/storage"
)

// A Batch is never reported as a success if too few replicas have it, although the primary has written it.
func TestTooFewReplicas(t *testing.T) {
	primary := testenv.Redis(t)
	s := open(t, Config{Address: primary.Addr(), WaitReplicas: 1, WaitTimeout: 200 * time.Millisecond})
	err := s.Apply(t.Context(), beginBatch(100))
	require.ErrorIs(t, err, storage.ErrUnknown)
	require.NotErrorIs(t, err, storage.ErrUnavailable)
	require.ErrorContains(t, err, "store.redis.wait-replicas")
	_, err = s.Load(t.Context(), beginBatch(100).XID)
	require.ErrorIs(t, err, storage.ErrUnknown, "what is asked for again is answered from this")
	require.Error(t, s.Ready())
	testenv.RedisReplica(t, primary)
	patient := open(t, Config{Address: primary.Addr(), WaitReplicas: 1})
	state := load(t, patient, beginBatch(100).XID)
	require.True(t, state.Exists())
	require.NoError(t, patient.Apply(t.Context(), finishBatch(state)))
}

// Ready reports whether the replicas confirm writes, even while there is no traffic.
func TestReadyFollowsTheReplicas(t *testing.T) {
	t.Parallel()
	primary := testenv.Redis(t)
	replica := testenv.RedisReplica(t, primary)
	s := open(t, Config{Address: primary.Addr(), WaitReplicas: 1, WaitTimeout: 200 * time.Millisecond, Lease: time.Second})
	require.Eventually(t, func() bool { return s.Ready() == nil }, testTimeout, 10*time.Millisecond)
	replica.Kill()
	require.Eventually(t, func() bool { return errors.Is(s.Ready(), storage.ErrUnknown) }, testTimeout, 10*time.Millisecond)
	replica.Restart()
	require.Eventually(t, func() bool { return s.Ready() == nil }, testTimeout, 10*time.Millisecond)
}

// After a failover, a confirmation from the new primary's replicas does not cover data that was read from the old
// primary.
func TestAFailOverWhileAReadWaitsForReplicas(t *testing.T) {
	old := testenv.Redis(t)
	successor := testenv.Redis(t)
	testenv.RedisReplica(t, successor)
	hasty := open(t, Config{Address: old.Addr(), WaitReplicas: 1, WaitTimeout: 200 * time.Millisecond})
	require.ErrorIs(t, hasty.Apply(t.Context(), beginBatch(100)), storage.ErrUnknown)
	require.NoError(t, hasty.Close())
	var primary atomic.Value
	primary.Store(old.Addr())
	s := open(t, Config{Address: old.Addr(), WaitReplicas: 1, WaitTimeout: testTimeout, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, primary.Load().(string))
	}})
	loaded := make(chan storage.State, 1)
	go func() {
		state, _ := s.Load(t.Context(), beginBatch(100).XID) // both an error and an empty state are correct
		loaded <- state
	}()
	// Two clients are blocked: the read, and the store's test write.
	require.Eventually(t, func() bool { return strings.Contains(old.Do(t, "INFO clients"), "\nblocked_clients:2") }, testTimeout, time.Millisecond)
	primary.Store(successor.Addr())
	old.Kill()
	state := <-loaded
	require.False(t, state.Exists())
}

// A slow pipeline must not keep other pipelines from being sent, because perhaps only its connection is slow. Here the
// pipeline is slow because it waits for a replica.
func TestASlowPipelineIsNotWaitedFor(t *testing.T) {
	server := testenv.Redis(t)
	s := open(t, Config{Address: server.Addr(), WaitReplicas: 1})
	answered := make(chan error, 2)
	for _, id := range []int64{100, 200} {
		go func() { answered <- s.Apply(context.Background(), beginBatch(id)) }()
		require.Eventually(t, func() bool {
			return server.Do(t, fmt.Sprint("EXISTS SEATA_GLOBAL_", id)) == ":1\r\n"
		}, testTimeout, time.Millisecond, "transaction %d is written", id)
	}
	require.Empty(t, answered, "both wait")
	testenv.RedisReplica(t, server)
	for range 2 {
		require.NoError(t, <-answered)
	}
}
