package api

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/history"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/archive/sqlite"
)

// steadyCoordinator is a coordinator that begins and rolls back one transaction per second.
type steadyCoordinator struct {
	fakeCoordinator
	started time.Time
}

func (s steadyCoordinator) Stats() coordinator.Stats {
	n := uint64(time.Since(s.started) / time.Second)
	return coordinator.Stats{Begun: n, RolledBack: n, BeginTimes: coordinator.Times{1: n}}
}

// remoteStore simulates a database, in which counting is expensive.
type remoteStore struct{ storage.Store }

func (remoteStore) ReadsAtOnce() bool    { return false }
func (remoteStore) Stats() storage.Stats { return storage.Stats{Globals: 2, Locks: 3} }

func TestTheFirstRequestGetsTheLastHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Store: remoteStore{}, Coordinator: steadyCoordinator{started: time.Now()}})
		go s.RecordActivity(t.Context())
		time.Sleep(2*time.Hour + 4*time.Second)
		answer, err := s.activity(t.Context(), &request{})
		require.NoError(t, err)
		intervals := answer.(operator.Activity).Intervals
		require.Len(t, intervals, 361)
		start := time.Now().Add(-time.Hour - 4*time.Second).UTC()
		for _, i := range intervals[:360] {
			require.Equal(t, operator.Interval{Start: start, Begun: 10, RolledBack: 10, BeginTimes: []uint64{0, 10}}, i)
			start = start.Add(activityInterval)
		}
		require.Equal(t, operator.Interval{
			Start: start, Begun: 4, RolledBack: 4, BeginTimes: []uint64{0, 4}, Backlog: &operator.Backlog{Open: 2, Locks: 3},
		}, intervals[360])
	})
}

// withNodes returns an option for newWorld that adds servers as the other nodes.
func withNodes(servers ...*httptest.Server) func(*Config) {
	nodes := []storage.Node{{Address: node}}
	for _, s := range servers {
		nodes = append(nodes, storage.Node{Address: s.Listener.Addr().String()})
	}
	return func(c *Config) { c.Nodes = func() []storage.Node { return nodes } }
}

func TestActivityIsSummedOverNodes(t *testing.T) {
	earlierRelease := httptest.NewServer(http.NotFoundHandler())
	defer earlierRelease.Close()
	w := newWorld(t, withNodes(newWorld(t).server, earlierRelease))
	for range 2 {
		a, err := w.Activity(t.Context())
		require.NoError(t, err)
		var begun uint64
		for _, i := range a.Intervals {
			begun += i.Begun
		}
		require.EqualValues(t, 2, begun)
		require.Equal(t, []string{earlierRelease.Listener.Addr().String()}, a.Missing)
	}
}

// withRollbacks returns an option for newWorld that creates a history with n rollbacks.
func withRollbacks(t *testing.T, n int, ended int64) func(*Config) {
	return func(c *Config) {
		c.History = history.New(history.Config{
			Archive: sqlite.New(filepath.Join(t.TempDir(), "history.db"), 0, c.Logger), Keep: 2 * time.Hour, MaxBytes: 1 << 20, Logger: c.Logger,
		})
		c.History.Open()
		t.Cleanup(c.History.Close)
		for i := range n {
			c.History.Finished(&storage.State{Global: storage.Global{BeganAt: ended}},
				&storage.Batch{XID: fmt.Sprint("tc:1:", i), At: ended, Finish: &storage.Tombstone{Outcome: protocol.StatusRollbacked}})
		}
	}
}

func TestANewNodeShowsTheRollbacksOfAnotherCopy(t *testing.T) {
	off := newWorld(t)
	r, err := off.Rollbacks(t.Context())
	require.NoError(t, err)
	require.True(t, r.Coverage.Off)

	ended := time.Now().UnixMilli()
	w := newWorld(t, withRollbacks(t, 1, ended), withNodes(newWorld(t, withRollbacks(t, 3, ended)).server, off.server),
		func(c *Config) { c.Cluster = fakeCluster{leads: true, leader: node} })
	require.EventuallyWithT(t, func(c *assert.CollectT) { // on a busy machine, a summary can be partial
		r, err := w.Rollbacks(t.Context())
		require.NoError(c, err)
		require.Equal(c, 3, r.Total)
		for id, want := range map[string]int{r.Causes[0].ID: 3, "another": 0} {
			page, err := w.History(t.Context(), operator.HistoryFilter{CauseID: id})
			require.NoError(c, err)
			require.Len(c, page.Items, want)
		}
	}, 2*time.Minute, 10*time.Millisecond)
}
