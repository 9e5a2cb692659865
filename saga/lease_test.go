package saga_test

import (
	"context"
	"database/sql"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// nextSearch is a little more than the time between two searches for sagas of other nodes.
const nextSearch = 6 * time.Second

func mustRecover(t *testing.T, e *saga.Engine, want int) {
	t.Helper()
	n, err := e.Recover(t.Context())
	require.NoError(t, err)
	require.Equal(t, want, n)
}

func TestANodeReleasesWhatItCannotRun(t *testing.T) {
	for _, change := range []string{"renamed step", "step without undo"} {
		synctest.Test(t, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "saga.db")
			id := leaveWaiting(t, struct{ sagalog.Store }{openSQLite(t, path, "a")}, "step", nil) // as after a crash
			var unable []*build
			for _, node := range []string{"a", "b"} {
				b := deploy(t, openSQLite(t, path, node), change, charged{})
				require.ErrorIs(t, b.resume(t, id), saga.ErrChanged)
				unable = append(unable, b)
			}
			time.Sleep(5 * nextSearch)
			able := deploy(t, openSQLite(t, path, "c"), "step", charged{})
			_, err := anyOutcome(able.Forward(t.Context(), id, nil))
			require.NoError(t, err)
			assert.Equal(t, []string{"{a 70}"}, able.refunds)
			for _, b := range unable {
				assert.Equal(t, 1, strings.Count(b.logged.String(), "leaves it to others"), "each node tries once")
			}
		})
	}
}

func TestCloseReleasesOnlySagasWithoutACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "saga.db")
		open := func(node string, call func()) (*saga.Engine, *saga.Flow[bool, int]) {
			e, err := saga.Open(t.Context(), saga.Config{Store: openSQLite(t, path, node)})
			require.NoError(t, err)
			flow := saga.Code("order", "1", func(c *saga.Context, waits bool) (int, error) {
				if waits {
					c.Sleep(time.Second)
				}
				return saga.Step(c, "ship", func(context.Context) (int, error) { call(); return 0, nil }, nil)
			})
			require.NoError(t, e.Register(t.Context(), flow))
			require.NoError(t, e.Func("s", "do", call))
			require.NoError(t, e.Func("s", "undo", func() {}))
			define(t, e, oneStep)
			mustRecover(t, e, 0)
			return e, flow
		}
		var takenOver atomic.Int64
		other, _ := open("b", func() { takenOver.Add(1) })
		defer stop(t, other)
		deaf := make(chan struct{})
		e, flow := open("a", func() { <-deaf })
		for _, waits := range []bool{true, false} {
			_, err := flow.Start(t.Context(), e, waits, saga.StartOptions{})
			require.NoError(t, err)
		}
		_, err := e.StartAsync(t.Context(), "one", nil, saga.StartOptions{})
		require.NoError(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), nextSearch)
		defer cancel()
		began := time.Now()
		assert.ErrorIs(t, e.Close(ctx), context.DeadlineExceeded)
		assert.Equal(t, nextSearch+time.Second, time.Since(began))
		assert.EqualValues(t, 1, takenOver.Load(), "the waiting saga moves while Close waits")
		time.Sleep(3 * nextSearch)
		assert.EqualValues(t, 1, takenOver.Load())
		close(deaf)
		time.Sleep(nextSearch)
		assert.EqualValues(t, 3, takenOver.Load())
	})
}

func TestCloseKeepsOffASagaThatAnotherEngineHasTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "saga.db")
		store := openSQLite(t, path, "a")
		old := deploy(t, store, "step", charged{})
		old.start()
		synctest.Wait()
		mustRecover(t, deploy(t, store, "step", charged{}).Engine, 1)
		require.NoError(t, old.Close(t.Context()))
		mustRecover(t, deploy(t, openSQLite(t, path, "b"), "step", charged{}).Engine, 0)
	})
}

func TestSnapshotAndHandoverInEachDatabase(t *testing.T) {
	for driver, dsn := range map[string]string{"mysql": testenv.MariaDB(t), "pgx": testenv.PostgreSQL(t),
		"sqlite": "file:" + filepath.Join(t.TempDir(), "saga.db") + "?_pragma=journal_mode(WAL)&_pragma=busy_timeout(60000)"} {
		t.Run(driver, func(t *testing.T) {
			db, err := sql.Open(driver, dsn)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, db.Close()) })
			require.NoError(t, sagalog.CreateTables(t.Context(), db))
			open := func(node string) *sagalog.SQL {
				s, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Node: node, Lease: time.Hour})
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, s.Close()) })
				return s
			}
			leaveWaiting(t, open("a"), "nested step", nil)
			id := leaveWaiting(t, open("a"), "nested step", nil)
			var ofDeadNodes int
			require.NoError(t, db.QueryRow(fmt.Sprint("SELECT COUNT(*) FROM qiao_saga_owner o JOIN qiao_saga_node n "+
				"ON n.node = o.node WHERE alive_until <= ", time.Now().UnixMilli())).Scan(&ofDeadNodes))
			assert.Equal(t, 2, ofDeadNodes, "the placeholder counts as a dead node")

			copied, err := sagalog.Snapshot(t.Context(), sagalog.Config{DB: db})
			require.NoError(t, err)
			n, err := deploy(t, copied, "nested step", charged{}).Replay(t.Context())
			require.NoError(t, err)
			assert.Equal(t, 2, n)
			_, err = deploy(t, copied, "nested step", struct{ Cents int }{}).Replay(t.Context(), id)
			require.ErrorIs(t, err, saga.ErrChanged)
			_, err = openEngine(t, saga.Config{Store: copied}).Replay(t.Context())
			require.ErrorIs(t, err, saga.ErrNotRegistered)

			b := deploy(t, open("b"), "nested step", charged{})
			s, err := b.Compensate(t.Context(), id, nil)
			require.NoError(t, err)
			assert.Equal(t, machine.Succeeded, s.Compensation)
			mustRecover(t, b.Engine, 1)
		})
	}
}

// SQLite's wait for a lock ignores the context.
func TestTheLogClosesWhileItsDatabaseHangs(t *testing.T) {
	path := filepath.Join(t.TempDir(), "saga.db")
	db, err := sql.Open("sqlite", "file:"+path+"?_pragma=journal_mode(WAL)&_pragma=busy_timeout(3600000)")
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	require.NoError(t, sagalog.CreateTables(t.Context(), db))
	store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Lease: time.Hour})
	require.NoError(t, err)
	tx, err := db.Begin()
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback()) }()
	_, err = tx.Exec("UPDATE qiao_saga_node SET epoch = epoch")
	require.NoError(t, err)
	written := make(chan error)
	go func() { written <- store.Write(t.Context(), &machine.Batch{}) }()
	require.Eventually(t, func() bool { return db.Stats().InUse == 2 }, time.Minute, 20*time.Millisecond)
	require.NoError(t, store.Close())
	assert.Error(t, <-written)
}
