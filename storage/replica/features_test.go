package replica_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/storetest"
)

// A node of the previous release uses a feature only if the log has its note.
func TestTheLeaderNotesAllFeatures(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	for _, kind := range []string{"cluster shared locks", "cluster lock groups", "cluster tracks reads"} {
		for _, n := range c {
			eventually(t, n.Name+" has the note "+kind, func() bool { return n.get().Note(kind, "") == "1" })
		}
	}
}

func TestSharedLocksSurviveFailOver(t *testing.T) {
	testSharing(t, storage.SharesLocks, storage.Branch{Shared: 7}, storage.Branch{})
}

func TestLockGroupsSurviveFailOver(t *testing.T) {
	testSharing(t, storage.GroupsLocks, storage.Branch{Groups: "7:sold"}, storage.Branch{Shared: 7})
}

func testSharing(t *testing.T, granted func(storage.Store) bool, sharer, rival storage.Branch) {
	c := newCluster(t, "a", "b", "c")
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
	require.True(t, granted(c.leader(t).get()))
	require.NoError(t, lock(10, sharer))
	require.NoError(t, lock(20, sharer))
	c.awaitVoters(t, 3)

	for _, n := range c {
		n.stop()
	}
	for _, n := range c[1:] {
		n.start(c.members()...)
	}
	require.True(t, granted(c.leader(t).get()))
	require.NoError(t, lock(30, sharer))
	require.ErrorAs(t, lock(40, rival), new(*storage.LockHeld))
	require.EqualValues(t, 3, c.leader(t).get().Stats().Locks)
}
