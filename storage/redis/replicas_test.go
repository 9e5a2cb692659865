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

// A Batch that too few replicas have is never a success, although it is written.
func TestTooFewReplicas(t *testing.T) {
	primary := testenv.Redis(t)
	s := open(t, Config{Address: primary.Addr(), WaitReplicas: 1, WaitTimeout: 200 * time.Millisecond})
	err := s.Apply(t.Context(), begun(100))
	require.ErrorIs(t, err, storage.ErrUnknown)
	require.NotErrorIs(t, err, storage.ErrUnavailable)
	require.ErrorContains(t, err, "store.redis.wait-replicas")
	_, err = s.Load(t.Context(), begun(100).XID)
	require.ErrorIs(t, err, storage.ErrUnknown, "what is asked for again is answered from this")
	require.Error(t, s.Ready())
	testenv.RedisReplica(t, primary)
	patient := open(t, Config{Address: primary.Addr(), WaitReplicas: 1})
	state := load(t, patient, begun(100).XID)
	require.True(t, state.Exists())
	require.NoError(t, patient.Apply(t.Context(), finished(state)))
}

// Without any traffic, Ready tells whether the replicas confirm writes.
func TestReadyFollowsTheReplicas(t *testing.T) {
	t.Parallel()
	primary := testenv.Redis(t)
	replica := testenv.RedisReplica(t, primary)
	s := open(t, Config{Address: primary.Addr(), WaitReplicas: 1, WaitTimeout: 200 * time.Millisecond, Lease: time.Second})
	require.Eventually(t, func() bool { return s.Ready() == nil }, patience, 10*time.Millisecond)
	replica.Kill()
	require.Eventually(t, func() bool { return errors.Is(s.Ready(), storage.ErrUnknown) }, patience, 10*time.Millisecond)
	replica.Restart()
	require.Eventually(t, func() bool { return s.Ready() == nil }, patience, 10*time.Millisecond)
}

// The replicas of another primary say nothing of what was read from this one.
func TestAFailOverWhileAReadWaitsForReplicas(t *testing.T) {
	old := testenv.Redis(t)
	successor := testenv.Redis(t)
	testenv.RedisReplica(t, successor)
	hasty := open(t, Config{Address: old.Addr(), WaitReplicas: 1, WaitTimeout: 200 * time.Millisecond})
	require.ErrorIs(t, hasty.Apply(t.Context(), begun(100)), storage.ErrUnknown)
	require.NoError(t, hasty.Close())
	var primary atomic.Value
	primary.Store(old.Addr())
	s := open(t, Config{Address: old.Addr(), WaitReplicas: 1, WaitTimeout: patience, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, primary.Load().(string))
	}})
	loaded := make(chan storage.State, 1)
	go func() {
		state, _ := s.Load(t.Context(), begun(100).XID) // an error is as right as no transaction
		loaded <- state
	}()
	// The store's test write waits too.
	require.Eventually(t, func() bool { return strings.Contains(old.Do(t, "INFO clients"), "\nblocked_clients:2") }, patience, time.Millisecond)
	primary.Store(successor.Addr())
	old.Kill()
	state := <-loaded
	require.False(t, state.Exists())
}

// A pipeline that takes long, here as it waits for a replica, keeps no other from being sent:
// its connection may be the only thing that is slow.
func TestASlowPipelineIsNotWaitedFor(t *testing.T) {
	server := testenv.Redis(t)
	s := open(t, Config{Address: server.Addr(), WaitReplicas: 1})
	answered := make(chan error, 2)
	for _, id := range []int64{100, 200} {
		go func() { answered <- s.Apply(context.Background(), begun(id)) }()
		require.Eventually(t, func() bool {
			return server.Do(t, fmt.Sprint("EXISTS SEATA_GLOBAL_", id)) == ":1\r\n"
		}, patience, time.Millisecond, "transaction %d is written", id)
	}
	require.Empty(t, answered, "both wait")
	testenv.RedisReplica(t, server)
	for range 2 {
		require.NoError(t, <-answered)
	}
}
