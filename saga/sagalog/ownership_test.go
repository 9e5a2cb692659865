package sagalog_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// inEachDatabase runs a test once for each kind of database, each time with a new, empty log.
func inEachDatabase(t *testing.T, test func(t *testing.T, db *sql.DB)) {
	for _, name := range []string{"sqlite", "mariadb", "mysql", "postgresql"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, databases()[name](t))
		})
	}
}

// joinAs opens a store whose lease does not expire during a test.
func joinAs(t *testing.T, db *sql.DB, node string) *sagalog.SQL {
	t.Helper()
	return join(t, sagalog.Config{DB: db, Node: node, Lease: time.Hour})
}

func adopt(t *testing.T, s *sagalog.SQL) (ids []string) {
	t.Helper()
	logs, err := s.Adopt(t.Context())
	require.NoError(t, err)
	for _, log := range logs {
		ids = append(ids, log.Instance.ID)
	}
	return ids
}

func execute(t *testing.T, db *sql.DB, statement string) {
	t.Helper()
	_, err := db.ExecContext(t.Context(), statement)
	require.NoError(t, err)
}

func restart(ctx context.Context, s *sagalog.SQL, from *machine.Instance, later time.Duration) error {
	i := *from
	i.Updated = i.Updated.Add(later)
	return s.Write(ctx, &machine.Batch{Restart: &i, Before: from.Updated})
}

// Node b loses the race for a saga to node c, and takes the saga over when c dies. Only then is b's old write refused.
// That refusal must not make b give up the saga that it has adopted.
func TestARefusedWriteKeepsAnAdoptedSagaOwned(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, db *sql.DB) {
		a, c := joinAs(t, db, "a"), joinAs(t, db, "c")
		b := join(t, sagalog.Config{DB: db, Node: "b", Lease: 300 * time.Millisecond}) // A takeover waits for half of this lease.
		i := instance("saga")
		require.NoError(t, a.Write(t.Context(), &machine.Batch{Insert: i}))
		require.NoError(t, restart(t.Context(), c, i, time.Second))
		execute(t, db, "UPDATE qiao_saga_node SET alive_until = 1 WHERE node = 'c'")
		require.Equal(t, []string{"saga"}, adopt(t, b))

		require.ErrorIs(t, restart(t.Context(), b, i, 2*time.Second), sagalog.ErrTaken)
		assert.Equal(t, []string{"saga"}, interrupted(t, b))
	})
}

func TestOrphansAreFoundAndAdopted(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, db *sql.DB) {
		old := joinAs(t, db, "old")
		_, err := old.Define(t.Context(), sagalog.Definition{ID: "code", Name: "order@1", Tenant: "000001", App: "shop", Version: "1",
			Type: sagalog.Code, Created: began})
		require.NoError(t, err)
		start := func(id, definition string, age time.Duration) *machine.Instance {
			i := instance(id)
			i.MachineID = definition
			i.Updated = time.Now().Add(-age).UTC().Truncate(time.Millisecond)
			require.NoError(t, old.Write(t.Context(), &machine.Batch{Insert: i}))
			return i
		}
		inCode := start("in code", "code", 0)
		machineOfGo := start(sagalog.NewID(began), "m1", time.Hour)
		start(sagalog.NewID(time.Now()), "m1", 0) // This saga is recent, so a Java engine may be running it.
		start("started by Java", "m1", time.Hour)
		execute(t, db, "DELETE FROM qiao_saga_owner")
		start("owned", "code", time.Hour)

		backlog, err := sagalog.ReadBacklog(t.Context(), sagalog.Config{DB: db})
		require.NoError(t, err)
		assert.Equal(t, 3, backlog.Orphaned)
		assert.Equal(t, 3, backlog.Unowned)

		unable := joinAs(t, db, "unable")
		unable.AdoptOnly(func(context.Context, string) bool { return false })
		require.Eventually(t, func() bool { // The scan for orphans runs in the background.
			b, err := unable.Backlog(t.Context())
			return assert.NoError(t, err) && b.Orphaned == 3
		}, time.Minute, 10*time.Millisecond)
		assert.Empty(t, adopt(t, unable))

		s := joinAs(t, db, "new")
		require.Eventually(t, func() bool { return len(adopt(t, s)) > 0 }, time.Minute, 10*time.Millisecond)
		assert.ElementsMatch(t, []string{inCode.ID, machineOfGo.ID}, interrupted(t, s))
		assert.ErrorIs(t, old.Write(t.Context(), &machine.Batch{Note: inCode}), sagalog.ErrTaken, "its old node may still be running it")
		backlog, err = unable.Backlog(t.Context())
		require.NoError(t, err)
		assert.Equal(t, 1, backlog.Orphaned, "Java's is only reported")
	})
}

func TestReleasedSagasAreSpreadEvenly(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, db *sql.DB) {
		leaving := joinAs(t, db, "leaving")
		busy := joinAs(t, db, "busy")
		idle := joinAs(t, db, "idle")
		joinAs(t, db, "sender") // This node never calls Adopt, so it gets no share.
		start := func(s *sagalog.SQL, prefix string, count int) map[string]time.Time {
			assert.Empty(t, adopt(t, s))
			started := map[string]time.Time{}
			var all sync.WaitGroup
			for n := range count {
				i := instance(fmt.Sprint(prefix, n))
				started[i.ID] = i.Updated
				all.Go(func() { assert.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: i})) })
			}
			all.Wait()
			return started
		}
		start(idle, "idle", 0)
		start(busy, "busy", 100)
		require.NoError(t, leaving.Release(t.Context(), start(leaving, "leaving", 300)))
		// Move the time of the release into the future, so that the release stays recent however slowly this test runs.
		execute(t, db, fmt.Sprintf("UPDATE qiao_saga_node SET alive_until = %d WHERE node LIKE '(released)%%'", time.Now().Add(time.Hour).UnixMilli()))

		assert.Len(t, adopt(t, busy), 100)
		assert.Empty(t, adopt(t, busy), "the rest is for the idle node")
		assert.Len(t, adopt(t, idle), 200)

		// If the other node does not claim its share, for example because it lacks the code, the busy node claims that
		// share a little later.
		require.NoError(t, leaving.Release(t.Context(), start(leaving, "later", 100)))
		execute(t, db, fmt.Sprintf("UPDATE qiao_saga_node SET alive_until = %d WHERE node LIKE '(released)%%'", time.Now().Add(-time.Minute).UnixMilli()))
		assert.Len(t, adopt(t, busy), 100)
	})
}

func TestReplicasStartTogether(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, db *sql.DB) {
		for round := range 5 {
			var all sync.WaitGroup
			for n := range 6 {
				all.Go(func() {
					s, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Node: fmt.Sprint("node ", round, n)})
					if assert.NoError(t, err) {
						assert.NoError(t, s.Close())
					}
				})
			}
			all.Wait()
		}
	})
}
