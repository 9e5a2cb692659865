package replica_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/storetest"
)

// olderNode wraps a connection, and hides a feature in the other node's handshake, as if that node ran an older
// release.
type olderNode struct {
	net.Conn
	feature []byte
}

func (c olderNode) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	copy(b, bytes.Replace(b[:n], c.feature, bytes.Repeat([]byte("x"), len(c.feature)), 1))
	return n, err
}

func TestSharingStartsWithTheLastUpgradeAndSurvivesFailOver(t *testing.T) {
	testUpgrade(t, "sharedLocks", "cluster shared locks", storage.SharesLocks, storage.Branch{Shared: 7}, storage.Branch{})
}

func TestLockGroupsStartWithTheLastUpgradeAndSurviveFailOver(t *testing.T) {
	testUpgrade(t, "lockGroups", "cluster lock groups", storage.GroupsLocks, storage.Branch{Groups: "7:sold"}, storage.Branch{Shared: 7})
}

func TestReadsAreTrackedFromTheLastUpgradeOn(t *testing.T) {
	tracks := func(s storage.Store) bool { return s.(storage.ReadTracker).TracksReads() }
	testUpgrade(t, "tracksReads", "cluster tracks reads", tracks, storage.Branch{Shared: 7}, storage.Branch{})
}

func testUpgrade(t *testing.T, feature, note string, granted func(storage.Store) bool, sharer, rival storage.Branch) {
	c := cluster{newNode(t, "a"), newNode(t, "b"), newNode(t, "c")}
	var upgraded atomic.Bool
	for i, n := range c {
		// Any node may become the leader, so each node sees one of its peers as an older node.
		n.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			nc, err := new(net.Dialer).DialContext(ctx, network, address)
			if err == nil && address == c[(i+1)%len(c)].Address && !upgraded.Load() {
				nc = &olderNode{nc, []byte(feature)}
			}
			return nc, err
		}
		n.start(c.members()...)
	}
	restart := func(some cluster) {
		for _, n := range c {
			n.stop()
		}
		for _, n := range some {
			n.start(c.members()...)
		}
	}
	shares := func() bool { return granted(c.leader(t).get()) }
	eventually(t, "the leader has noted the nodes", c.leader(t).get().HasVote)
	require.False(t, shares())
	require.Empty(t, c.leader(t).get().Note(note, ""))

	upgraded.Store(true)
	restart(c)
	eventually(t, "sharing starts", shares)
	lock := func(id int64, mode storage.Branch) (err error) {
		b := storetest.Life(id)[0]
		b.Add = []storage.Branch{{ID: id + 1, ResourceID: "db", LockKey: "stock:1", Locked: true, Shared: mode.Shared, Groups: mode.Groups}}
		eventually(t, "the leader answers", func() bool {
			err = c.leader(t).get().Apply(t.Context(), b)
			return !errors.Is(err, storage.ErrUnavailable) && !errors.Is(err, storage.ErrUnknown)
		})
		if errors.Is(err, storage.ErrMoved) { // an earlier attempt has applied the Batch
			return nil
		}
		return err
	}
	require.NoError(t, lock(10, sharer))
	require.NoError(t, lock(20, sharer))

	restart(c[1:])
	eventually(t, "sharing goes on while a node is down", shares)
	require.NoError(t, lock(30, sharer))
	require.ErrorAs(t, lock(40, rival), new(*storage.LockHeld))
	require.EqualValues(t, 3, c.leader(t).get().Stats().Locks)
}
