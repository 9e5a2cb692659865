//go:build linux

package redis

import (
	"fmt"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// groupsOf lists the transaction groups that the store keeps.
func groupsOf(t *testing.T, s *Store) (list []string) {
	t.Helper()
	notes, err := s.Notes(t.Context(), storage.NoteGroup)
	require.NoError(t, err)
	for _, n := range notes {
		g, err := storage.ParseGroup(n)
		require.NoError(t, err)
		require.Equal(t, g.Note(), n)
		list = append(list, g.Name+" "+g.Namespace+" "+g.Cluster)
	}
	return list
}

// Transaction groups are stored under Seata's keys, whether Qiao or Java has written them. Seata's keys have no room
// for a group's second cluster, but that cluster must not be lost.
func TestGroupsAreWhereSeataKeepsThem(t *testing.T) {
	for name, cfg := range map[string]Config{"single": {}, "cluster": {Mode: Cluster, HashTag: `q[a-z]*\?`}} {
		t.Run(name, func(t *testing.T) {
			var server *testenv.RedisServer
			if cfg.Mode == Cluster {
				server = testenv.RedisCluster(t, 1)[0]
				cfg.Nodes = []string{server.Addr()}
			} else {
				server = testenv.Redis(t)
				cfg.Address = server.Addr()
			}
			s := open(t, cfg)
			put := func(n storage.Note) { require.NoError(t, s.PutNote(t.Context(), n)) }
			client := s.server.client.Load()
			seata := func(namespace string) map[string]string {
				clusters, err := client.HGetAll(t.Context(), s.keys.prefix+"SEATA_NAMINGSERVER_NAMESPACE_"+namespace).Result()
				require.NoError(t, err)
				return clusters
			}
			west := storage.Group{Name: "orders", Namespace: "public", Cluster: "west"}
			east := storage.Group{Name: "orders", Namespace: "public", Cluster: "east"}
			for range 2 {
				put(west.Note())
				require.Equal(t, map[string]string{"orders": "west"}, seata("public"))
			}
			put(east.Note())
			require.Equal(t, map[string]string{"orders": "east"}, seata("public"), "the latest, as Java does")
			require.Equal(t, []string{"orders public east", "orders public west"}, groupsOf(t, s))
			put(west.Gone())
			require.Equal(t, []string{"orders public east"}, groupsOf(t, s))
			put(west.Gone())
			require.Equal(t, map[string]string{"orders": "east"}, seata("public"), "what is another cluster's stays")

			_, err := client.Pipelined(t.Context(), func(pipe goredis.Pipeliner) error {
				for i := range 5000 { // so that the scan needs more than one page
					pipe.HSet(t.Context(), fmt.Sprint(s.keys.prefix, "other:", i), "orders", "x")
				}
				return nil
			})
			require.NoError(t, err)
			java := s.keys.prefix + "SEATA_NAMINGSERVER_NAMESPACE_test"
			require.NoError(t, client.HSet(t.Context(), java, "stock", "default", "orders", "north").Err())
			require.Equal(t, []string{"orders public east", "orders test north", "stock test default"}, groupsOf(t, s))
			put(storage.Group{Name: "stock", Namespace: "test", Cluster: "default"}.Gone())
			put(storage.Group{Name: "orders", Namespace: "test", Cluster: "north"}.Gone())
			put(east.Gone())
			require.Empty(t, groupsOf(t, s))
			require.Zero(t, client.Exists(t.Context(), java, s.keys.notes()).Val())
		})
	}
}

// The store refuses invalid notes, and any note from a node that has lost its lease.
func TestNotesThatAreRefused(t *testing.T) {
	s, server := openOnNewRedis(t)
	n := storage.Note{Kind: storage.NoteMove, Key: "dir:/old", Value: "begun"}
	for _, bad := range []storage.Note{{Key: "k"}, {Kind: "a\x00b", Key: "k"}, {Kind: storage.NoteGroup, Key: "orders"}} {
		require.ErrorIs(t, s.PutNote(t.Context(), bad), storage.ErrBadNote)
	}
	require.ErrorIs(t, s.Apply(t.Context(), &storage.Batch{Notes: []storage.Note{n}}), storage.ErrInvalidBatch, "it is no step of a transaction")
	require.NoError(t, s.PutNote(t.Context(), n))
	server.Do(t, "SET QIAO_LEASE_0 another")
	server.Do(t, "HSET QIAO_WORKERS 0 another")
	require.ErrorIs(t, s.PutNote(t.Context(), storage.Note{Kind: n.Kind, Key: n.Key}), storage.ErrUnavailable)
	_, err := s.Others(t.Context())
	require.ErrorIs(t, err, ErrLeaseLost, "not: nobody else")
	notes, err := s.Notes(t.Context(), n.Kind)
	require.NoError(t, err)
	require.Equal(t, []storage.Note{n}, notes)
}

func TestAMissingRightDoesNotPass(t *testing.T) {
	t.Parallel()
	s, server := openOnNewRedis(t)
	server.Do(t, "ACL SETUSER default -evalsha")
	_, err := s.Notes(t.Context(), storage.NoteToken)
	require.ErrorIs(t, err, storage.ErrLasting)
	require.ErrorContains(t, err, "ACL SETUSER")
	b := beginBatch(100)
	require.ErrorIs(t, s.Apply(t.Context(), b), storage.ErrLasting)
	server.Do(t, "ACL SETUSER default +evalsha")
	require.NoError(t, s.Apply(t.Context(), b))
}

// Writing a note is not reported as a success if too few replicas have it.
func TestNotesWaitForReplicas(t *testing.T) {
	s := open(t, Config{Address: testenv.Redis(t).Addr(), WaitReplicas: 1, WaitTimeout: time.Millisecond})
	require.ErrorIs(t, s.PutNote(t.Context(), storage.Group{Name: "orders"}.Note()), storage.ErrUnknown)
}

// Others lists the other coordinators, but not the calling node.
func TestOthers(t *testing.T) {
	cfg := Config{Address: testenv.Redis(t).Addr(), Node: "one:1"}
	one := open(t, cfg)
	cfg.Node = ""
	two := open(t, cfg)
	others, err := two.Others(t.Context())
	require.NoError(t, err)
	require.Equal(t, []storage.Node{{Worker: 0, Address: "one:1"}}, others)
	others, err = one.Others(t.Context())
	require.NoError(t, err)
	require.Equal(t, []storage.Node{{Worker: 1}}, others)
	require.NoError(t, one.Close())
	others, err = two.Others(t.Context())
	require.NoError(t, err)
	require.Empty(t, others)
}

// Each finished transaction is listed once, even if many tombstones have the same expiry time.
func TestManyTombstones(t *testing.T) {
	s, _ := openOnNewRedis(t)
	want := make(map[int64]storage.Tombstone)
	for i := range int64(2*scanPage + 7) {
		g := storage.Outcome{ID: 1000 + i, Tombstone: storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: 1<<40 + i/(scanPage+50)}}
		want[g.ID] = g.Tombstone
		require.NoError(t, s.Apply(t.Context(), g.Whole()))
	}
	got := make(map[int64]storage.Tombstone)
	require.NoError(t, s.Outcomes(t.Context(), func(g storage.Outcome) bool {
		require.NotContains(t, got, g.ID)
		got[g.ID] = g.Tombstone
		return true
	}))
	require.Equal(t, want, got)
}
