package sagalog_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func TestMain(m *testing.M) {
	leaks.VerifyTestMain(m, goleak.IgnoreTopFunction("database/sql.(*DB).connectionOpener"))
}

// databases returns, for each supported kind of database, a function that opens it.
func databases() map[string]func(t *testing.T) *sql.DB {
	return map[string]func(t *testing.T) *sql.DB{
		"sqlite":  func(t *testing.T) *sql.DB { return open(t, "sqlite", testenv.SQLite(t)) },
		"mariadb": func(t *testing.T) *sql.DB { return open(t, "mysql", testenv.MariaDB(t)) },
		"mysql":   func(t *testing.T) *sql.DB { return open(t, "mysql", testenv.MySQL(t)) },
		"mysql that makes times": func(t *testing.T) *sql.DB {
			return open(t, "mysql", testenv.WithParameters(testenv.MySQL(t), "parseTime=true&loc=UTC"))
		},
		"postgresql": func(t *testing.T) *sql.DB { return open(t, "pgx", testenv.PostgreSQL(t)) },
	}
}

func open(t *testing.T, driver, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	require.NoError(t, sagalog.CreateTables(t.Context(), db))
	require.NoError(t, sagalog.CreateTables(t.Context(), db), "what is there stays")
	return db
}

func join(t *testing.T, cfg sagalog.Config) *sagalog.SQL {
	t.Helper()
	s, err := sagalog.OpenSQL(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

var began = time.Date(2026, 11, 27, 8, 30, 15, 123_000_000, time.UTC)

func instance(id string) *machine.Instance {
	return &machine.Instance{ID: id, MachineID: "m1", Tenant: "000001", BusinessKey: "key of " + id, Started: began, Updated: began,
		StartParams: map[string]any{"text": "it's 桥 \\ \" 𝄞", "n": int64(7), "f": 4.0, "g": 0.1, "big": int64(1) << 60, "list": []any{int64(1), nil, true}},
		Status:      machine.Running, Live: true}
}

func failure() *machine.Failure {
	return &machine.Failure{Class: "com.example.NoSeat", Also: []string{"java.lang.RuntimeException", "*saga.Exception"},
		Message: "the flight is full: 桥 𝄞 \x00 ", Network: machine.NoAnswer, Expired: true}
}

func TestStores(t *testing.T) {
	for name, database := range databases() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := database(t)
			// Use a time zone that differs from all other zones in the test.
			s := join(t, sagalog.Config{DB: db, Location: time.FixedZone("far", 5*3600+1800)})
			t.Run("an instance comes back as it was written", func(t *testing.T) { testRoundTrip(t, s) })
			t.Run("what must not be written is not", func(t *testing.T) { testRefusals(t, s) })
			t.Run("a bad batch takes no other with it", func(t *testing.T) { testGroup(t, s) })
			t.Run("fences", func(t *testing.T) { testFences(t, s) })
			t.Run("signals", func(t *testing.T) { testSignals(t, s) })
			t.Run("definitions", func(t *testing.T) { testDefinitions(t, s) })
			t.Run("old instances", func(t *testing.T) { testPurge(t, db, s) })
			t.Run("nodes", func(t *testing.T) { testNodes(t, db) })
			t.Run("an engine of Java takes over", func(t *testing.T) { testTaken(t, db) })
		})
	}
	t.Run("memory", func(t *testing.T) {
		s := sagalog.NewMemory()
		testRoundTrip(t, s)
		testRefusals(t, s)
		testGroup(t, s)
		testFences(t, s)
		testSignals(t, s)
		testDefinitions(t, s)
	})
}

func testRoundTrip(t *testing.T, s sagalog.Store) {
	i := instance("a")
	row := &machine.Row{ID: "r1", InstanceID: "a", Name: "Book-loop-3", Type: "ServiceTask", ServiceName: "hotel", ServiceMethod: "book", ServiceType: "http",
		BusinessKey: "b1", ForUpdate: true, Started: began.Add(time.Millisecond), Input: []any{map[string]any{"x": 1.5}}, Status: machine.Running}
	second := &machine.Row{ID: "r1.1", InstanceID: "a", Name: "Book-loop-3", Type: "ServiceTask", RetriedFor: "r1", Started: began.Add(2 * time.Millisecond),
		Input: []any{}, Status: machine.Running}
	third := &machine.Row{ID: "r1-1", InstanceID: "a", Name: "Cancel", Type: "ServiceTask", CompensatedFor: "r1", Started: began.Add(3 * time.Millisecond),
		Input: []any{}, Status: machine.Running}
	check := func() {
		t.Helper()
		log, err := s.Load(t.Context(), "a")
		require.NoError(t, err)
		assert.Equal(t, i, log.Instance)
		assert.Equal(t, []*machine.Row{row, second, third}[:len(log.Rows)], log.Rows)
	}
	write := func(b machine.Batch) {
		t.Helper()
		require.NoError(t, s.Write(t.Context(), &b))
	}
	write(machine.Batch{Insert: i, Begun: []*machine.Row{row}})
	check()
	row.Status, row.Ended, row.Failure = machine.Unknown, began.Add(time.Second), failure()
	i.Status = machine.Unknown
	i.Compensation = machine.Running
	i.EndParams = map[string]any{"_is_compensating_": "Undo"}
	write(machine.Batch{Done: []*machine.Row{row}, Begun: []*machine.Row{second, third}, Note: i})
	check()
	write(machine.Batch{Note: i}) // Writing the same values again must succeed.
	row.Status = machine.Running
	row.Ended = time.Time{}
	row.Failure = nil
	row.Input = []any{"again"}
	before := i.Updated
	i.Updated = began.Add(5 * time.Second)
	i.Live = true
	write(machine.Batch{Restart: i, Before: before, Again: []*machine.Row{row}})
	check()
	row.Status, row.Ended, row.Output = machine.Succeeded, began.Add(6*time.Second), map[string]any{"ok": true}
	i.Status, i.Compensation, i.Live, i.Ended, i.Failure = machine.Unknown, machine.Succeeded, false, began.Add(7*time.Second), failure()
	i.EndParams = map[string]any{"n": int64(8)}
	write(machine.Batch{Done: []*machine.Row{row}, Finish: i})
	check()

	log, err := s.ByBusinessKey(t.Context(), "000001", "key of a")
	require.NoError(t, err)
	assert.Equal(t, "a", log.Instance.ID)
	child := instance("child")
	child.ParentID = "a:r1"
	write(machine.Batch{Insert: child})
	ids, err := s.Children(t.Context(), "a:r1")
	require.NoError(t, err)
	assert.Equal(t, []string{"child"}, ids)
	left, err := s.Interrupted(t.Context())
	require.NoError(t, err)
	assert.Empty(t, left, "a has ended, and the child is its parent's affair")
}

func testRefusals(t *testing.T, s sagalog.Store) {
	i := instance("b")
	require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: i}))
	assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Insert: i}), sagalog.ErrExists)
	same := instance("b2")
	same.BusinessKey = i.BusinessKey
	assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Insert: same}), sagalog.ErrExists)
	_, err := s.Load(t.Context(), "b2")
	assert.ErrorIs(t, err, sagalog.ErrNotFound)
	_, err = s.ByBusinessKey(t.Context(), "000001", "nobody's")
	assert.ErrorIs(t, err, sagalog.ErrNotFound)

	taken := *i
	taken.Updated = began.Add(time.Minute)
	require.NoError(t, s.Write(t.Context(), &machine.Batch{Restart: &taken, Before: i.Updated}))
	late := *i
	late.Status, late.Live, late.Ended = machine.Succeeded, false, began.Add(time.Hour)
	assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Finish: &late}), sagalog.ErrTaken)
	assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Restart: &late, Before: i.Updated}), sagalog.ErrTaken)
	row := &machine.Row{ID: "late", InstanceID: "b", Name: "A", Type: "ServiceTask", Started: began, Input: []any{}, Status: machine.Running}
	assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Guard: &late, Begun: []*machine.Row{row}}), sagalog.ErrTaken)
	assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Note: &late}), sagalog.ErrTaken)
	assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Guard: &late, Insert: instance("b3")}), sagalog.ErrTaken)
	_, err = s.Load(t.Context(), "b3")
	assert.ErrorIs(t, err, sagalog.ErrNotFound, "a refused batch has left its instance")
	log, err := s.Load(t.Context(), "b")
	require.NoError(t, err)
	assert.Empty(t, log.Rows)
	assert.Equal(t, machine.Running, log.Instance.Status)
	taken.Live, taken.Status, taken.Ended = false, machine.Failed, began.Add(time.Hour)
	require.NoError(t, s.Write(t.Context(), &machine.Batch{Finish: &taken}))
}

func testFences(t *testing.T, s sagalog.Store) {
	write := func(b machine.Batch) error { return s.Write(t.Context(), &b) }
	fence := func(read, parent *machine.Instance) (*machine.Instance, error) {
		fenced := *read
		fenced.Updated = read.Updated.Add(time.Millisecond)
		return &fenced, write(machine.Batch{Restart: &fenced, Before: read.Updated, FenceOnly: true, Guard: parent})
	}
	read, nested := instance("fenced"), instance("nested in fenced")
	nested.ParentID = "fenced:r1"
	require.NoError(t, write(machine.Batch{Insert: read}))
	require.NoError(t, write(machine.Batch{Insert: nested, Guard: read}))
	owned := *read
	owned.Compensation = machine.Running
	require.NoError(t, write(machine.Batch{Note: &owned}))

	parent, err := fence(read, nil)
	require.NoError(t, err)
	assert.ErrorIs(t, write(machine.Batch{Note: &owned}), sagalog.ErrTaken)
	log, err := s.Load(t.Context(), read.ID)
	require.NoError(t, err)
	assert.Equal(t, machine.Running, log.Instance.Compensation, "the fence keeps what the owner has written")

	_, err = fence(nested, &owned)
	assert.ErrorIs(t, err, sagalog.ErrTaken, "the former owner of the parent")
	nested, err = fence(nested, parent)
	require.NoError(t, err)

	for _, i := range []*machine.Instance{nested, parent} {
		i.Live, i.Status, i.Ended = false, machine.Unknown, began.Add(time.Hour)
		require.NoError(t, write(machine.Batch{Finish: i}))
		_, err = fence(i, nil)
		assert.ErrorIs(t, err, sagalog.ErrTaken, "it has ended")
	}
}

// testGroup writes many batches concurrently. Every seventh batch has a duplicate business key, and must fail without
// affecting the other batches.
func testGroup(t *testing.T, s sagalog.Store) {
	var all sync.WaitGroup
	for n := range 70 {
		all.Go(func() {
			i := instance(fmt.Sprintf("g%d", n))
			if n%7 == 3 {
				i.BusinessKey = "key of a"
			}
			row := &machine.Row{ID: "r", InstanceID: i.ID, Name: "A", Type: "ServiceTask", Started: began, Input: []any{}, Status: machine.Running}
			err := s.Write(t.Context(), &machine.Batch{Insert: i, Begun: []*machine.Row{row}})
			if n%7 == 3 {
				assert.ErrorIs(t, err, sagalog.ErrExists)
				_, err = s.Load(t.Context(), i.ID)
				assert.ErrorIs(t, err, sagalog.ErrNotFound)
				return
			}
			assert.NoError(t, err)
			log, err := s.Load(t.Context(), i.ID)
			if assert.NoError(t, err) {
				assert.Len(t, log.Rows, 1)
			}
			row.Status, row.Ended = machine.Succeeded, began.Add(time.Second)
			assert.NoError(t, s.Write(t.Context(), &machine.Batch{Guard: i, Done: []*machine.Row{row}}))
			lost := *i
			lost.Updated = began.Add(time.Hour)
			assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Guard: &lost, Done: []*machine.Row{row}}), sagalog.ErrTaken)
			i.Live, i.Status, i.Ended = false, machine.Succeeded, began.Add(time.Second)
			assert.NoError(t, s.Write(t.Context(), &machine.Batch{Finish: i}))
		})
	}
	all.Wait()
}

func testSignals(t *testing.T, s sagalog.Store) {
	rows := map[string]*machine.Row{}
	for _, id := range []string{"sig1", "sig2"} {
		require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: instance(id)}))
		for i, name := range []string{"a", "b", "a"} {
			r := &machine.Row{ID: fmt.Sprintf("s%d", 9-i), InstanceID: id, Name: name, Type: string(history.Signal), Input: `["com.x", 1]`,
				Started: began.Add(time.Duration(i) * time.Second), Status: machine.Running}
			require.NoError(t, s.Write(t.Context(), &machine.Batch{Begun: []*machine.Row{r}}))
			assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Begun: []*machine.Row{r}}), sagalog.ErrExists)
			rows[id+r.ID] = r
		}
	}
	done := rows["sig1s9"]
	done.Status, done.Ended = machine.Succeeded, began.Add(time.Hour)
	require.NoError(t, s.Write(t.Context(), &machine.Batch{Done: []*machine.Row{done}}))
	got, err := s.Signals(t.Context(), []string{"sig1", "none"})
	require.NoError(t, err)
	assert.Equal(t, []*machine.Row{rows["sig1s8"], rows["sig1s7"]}, got, "those not delivered, the oldest first")
	got, err = s.Signals(t.Context(), nil)
	require.NoError(t, err)
	assert.Empty(t, got)
}

func testDefinitions(t *testing.T, s sagalog.Store) {
	d := sagalog.Definition{ID: "d1", Name: "order", Tenant: "000001", App: "shop", Comment: "桥", Version: "1", RecoverStrategy: "Forward",
		Content: `{"x": "'桥'"}`, Type: sagalog.Code, Created: began}
	kept, err := s.Define(t.Context(), d)
	require.NoError(t, err)
	assert.Equal(t, d, kept)
	again := d
	again.ID = "d2"
	kept, err = s.Define(t.Context(), again)
	require.NoError(t, err)
	assert.Equal(t, "d1", kept.ID, "the same text of the same version is the same definition")
	again.Content = `{}`
	kept, err = s.Define(t.Context(), again)
	require.NoError(t, err)
	assert.Equal(t, "d2", kept.ID)
	newest, err := s.Newest(t.Context(), "000001", "order")
	require.NoError(t, err)
	assert.Equal(t, "d2", newest.ID)
	first, err := s.ByID(t.Context(), "d1")
	require.NoError(t, err)
	assert.Equal(t, d, first)
	_, err = s.Newest(t.Context(), "000002", "order")
	assert.ErrorIs(t, err, sagalog.ErrNotFound)
	_, err = s.ByID(t.Context(), "d3")
	assert.ErrorIs(t, err, sagalog.ErrNotFound)
}

// testNodes checks that a new process with a node's name fences off the old process, and that another node adopts the
// sagas of a dead node.
func testNodes(t *testing.T, db *sql.DB) {
	const lease = time.Hour // No lease may expire merely because the test is slow.
	old := join(t, sagalog.Config{DB: db, Node: "n1", Lease: lease})
	require.NoError(t, old.Write(t.Context(), &machine.Batch{Insert: instance("n1a")}))
	other := join(t, sagalog.Config{DB: db, Node: "n2", Lease: 10 * time.Millisecond}) // Adopt waits half a lease for a late heartbeat.
	adopted, err := other.Adopt(t.Context())
	require.NoError(t, err)
	assert.Empty(t, adopted, "n1 is alive")

	anew := join(t, sagalog.Config{DB: db, Node: "n1", Lease: lease})
	assert.ErrorIs(t, old.Write(t.Context(), &machine.Batch{Insert: instance("late")}), sagalog.ErrFenced)
	assert.Equal(t, []string{"n1a"}, interrupted(t, anew))
	assert.Empty(t, interrupted(t, old), "it is not the old one's any more")

	require.NoError(t, anew.Close())
	_, err = db.ExecContext(t.Context(), "UPDATE qiao_saga_node SET alive_until = 1 WHERE node = 'n1'")
	require.NoError(t, err)
	adopted, err = other.Adopt(t.Context())
	require.NoError(t, err)
	require.Len(t, adopted, 1)
	assert.Equal(t, "n1a", adopted[0].Instance.ID)
	assert.Equal(t, []string{"n1a"}, interrupted(t, other))
	adopted, err = other.Adopt(t.Context())
	require.NoError(t, err)
	assert.Empty(t, adopted, "once")

	slow := join(t, sagalog.Config{DB: db, Node: "n3", Lease: lease})
	for _, id := range []string{"n3a", "n3b"} {
		require.NoError(t, slow.Write(t.Context(), &machine.Batch{Insert: instance(id)}))
	}
	require.ErrorIs(t, slow.Return(t.Context()), sagalog.ErrFenced, "nobody has taken it for dead")
	_, err = db.ExecContext(t.Context(), "UPDATE qiao_saga_node SET alive_until = 1 WHERE node = 'n3'")
	require.NoError(t, err)
	adopted, err = other.Adopt(t.Context())
	require.NoError(t, err)
	require.Len(t, adopted, 2)
	_, err = slow.Adopt(t.Context())
	require.ErrorIs(t, err, sagalog.ErrFenced)
	require.NoError(t, slow.Return(t.Context()))
	require.NoError(t, slow.Write(t.Context(), &machine.Batch{Insert: instance("n3c")}))
	over, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, slow.Write(over, &machine.Batch{Insert: instance("n3d")}), context.Canceled, "what was stopped may not know of Return")
	assert.Equal(t, []string{"n3c"}, interrupted(t, slow))
	join(t, sagalog.Config{DB: db, Node: "n3", Lease: lease})
	assert.ErrorIs(t, slow.Return(t.Context()), sagalog.ErrFenced, "it has a successor")
}

// testTaken checks who owns an instance after a write was refused with ErrTaken. A Java engine that takes over an
// instance does not update the owner row, so this node must delete that row. But if the database has merely lost the
// instance's last writes, this node remains the owner.
func testTaken(t *testing.T, db *sql.DB) {
	s := join(t, sagalog.Config{DB: db, Node: "taken"})
	for id, updated := range map[string]string{"taken": "2026-11-28 09:00:00", "older": "2026-11-26 09:00:00"} {
		i := instance(id)
		require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: i}))
		_, err := db.ExecContext(t.Context(), "UPDATE seata_state_machine_inst SET gmt_updated = '"+updated+"' WHERE id = '"+id+"'")
		require.NoError(t, err)
		i.Live, i.Status, i.Ended = false, machine.Succeeded, began.Add(time.Second)
		require.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Finish: i}), sagalog.ErrTaken)
	}
	assert.Equal(t, []string{"older"}, interrupted(t, s))
}

// While one node takes over the sagas of a dead node, a third node may restart one of these sagas. The takeover must
// then get only the remaining sagas.
func TestTwoTakeOver(t *testing.T) {
	for name, waiting := range map[string]string{
		"mysql":      "SELECT COUNT(*) FROM information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT'",
		"postgresql": "SELECT COUNT(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%qiao_saga_owner%'",
	} {
		t.Run(name, func(t *testing.T) {
			db := databases()[name](t)
			dead := join(t, sagalog.Config{DB: db, Node: "dead"})
			for _, id := range []string{"a", "b"} {
				require.NoError(t, dead.Write(t.Context(), &machine.Batch{Insert: instance(id)}))
			}
			require.NoError(t, dead.Close())
			_, err := db.ExecContext(t.Context(), "UPDATE qiao_saga_node SET alive_until = 1")
			require.NoError(t, err)

			third, err := db.BeginTx(t.Context(), nil)
			require.NoError(t, err)
			_, err = third.ExecContext(t.Context(), "DELETE FROM qiao_saga_owner WHERE machine_inst_id = 'a'")
			require.NoError(t, err)
			_, err = third.ExecContext(t.Context(), "INSERT INTO qiao_saga_owner (machine_inst_id, node) VALUES ('a', 'third')")
			require.NoError(t, err)
			s := join(t, sagalog.Config{DB: db, Node: "s", Lease: 100 * time.Millisecond})
			var adopted []*machine.Log
			done := make(chan error, 1)
			go func() {
				var err error
				adopted, err = s.Adopt(t.Context())
				done <- err
			}()
			require.Eventually(t, func() bool {
				var n int
				require.NoError(t, db.QueryRowContext(t.Context(), waiting).Scan(&n))
				return n > 0
			}, time.Minute, 200*time.Millisecond) // MySQL refreshes innodb_trx only after 100 ms without a reader.
			require.NoError(t, third.Commit())
			require.NoError(t, <-done)
			require.Len(t, adopted, 1)
			assert.Equal(t, "b", adopted[0].Instance.ID)
			assert.Equal(t, []string{"b"}, interrupted(t, s))
		})
	}
}

// testPurge checks that a purged instance leaves no rows in any table.
func testPurge(t *testing.T, db *sql.DB, s *sagalog.SQL) {
	long := map[string]any{"long": strings.Repeat("桥", 30_000)} // This is too long for the column on MySQL.
	end := func(id string, change func(i *machine.Instance)) {
		i := instance(id)
		i.Started = began.AddDate(-1, 0, 0)
		row := &machine.Row{ID: "r1", InstanceID: id, Name: "A", Type: "ServiceTask", Started: i.Started, Input: []any{}, Status: machine.Running}
		require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: i, Begun: []*machine.Row{row}}))
		i.Status, i.Live, i.Ended, i.EndParams = machine.Succeeded, false, i.Started.Add(time.Hour), long
		change(i)
		if !i.Live {
			require.NoError(t, s.Write(t.Context(), &machine.Batch{Finish: i}))
		}
	}
	end("old", func(*machine.Instance) {})
	end("old-undone", func(i *machine.Instance) { i.Status, i.Compensation = machine.Unknown, machine.Succeeded })
	end("kept-half-way", func(i *machine.Instance) { i.Status = machine.Unknown })
	end("kept-half-undone", func(i *machine.Instance) { i.Compensation = machine.Unknown })
	end("kept-young", func(i *machine.Instance) { i.Ended = began.Add(-time.Minute) })
	end("kept-running", func(i *machine.Instance) { i.Live = true })
	inside := instance("old-inside")
	inside.ParentID, inside.Started = "old:r1", began.AddDate(-1, 0, 0)
	require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: inside}))

	deleted, err := s.Purge(t.Context(), began.Add(-time.Hour))
	require.NoError(t, err)
	require.Equal(t, 2, deleted)
	for query, want := range map[string]int{
		"seata_state_machine_inst WHERE id LIKE 'old%'": 0, "seata_state_machine_inst WHERE id LIKE 'kept-%'": 4,
		"seata_state_inst WHERE machine_inst_id LIKE 'old%'": 0, "seata_state_inst WHERE machine_inst_id LIKE 'kept-%' AND id = 'r1'": 4,
		"qiao_saga_owner WHERE machine_inst_id LIKE 'old%'": 0, "qiao_saga_owner WHERE machine_inst_id LIKE 'kept-%'": 1,
	} {
		var n int
		require.NoError(t, db.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM "+query).Scan(&n))
		require.Equal(t, want, n, query)
	}
	log, err := s.Load(t.Context(), "kept-young")
	require.NoError(t, err)
	require.Equal(t, long, log.Instance.EndParams)
	deleted, err = s.Purge(t.Context(), began.Add(-time.Hour))
	require.NoError(t, err)
	require.Zero(t, deleted)
	log, err = s.Load(t.Context(), "kept-running")
	require.NoError(t, err)
	log.Instance.Live = false
	log.Instance.Ended = began
	require.NoError(t, s.Write(t.Context(), &machine.Batch{Finish: log.Instance}))
}

func interrupted(t *testing.T, s sagalog.Store) []string {
	t.Helper()
	logs, err := s.Interrupted(t.Context())
	require.NoError(t, err)
	var ids []string
	for _, l := range logs {
		ids = append(ids, l.Instance.ID)
	}
	return ids
}

// Heartbeats renew a node's lease even while the node writes nothing.
func TestALeaseIsRenewed(t *testing.T) {
	db := databases()["sqlite"](t)
	join(t, sagalog.Config{DB: db, Node: "quiet", Lease: 90 * time.Millisecond})
	read := func() (until int64) {
		require.NoError(t, db.QueryRowContext(t.Context(), "SELECT alive_until FROM qiao_saga_node").Scan(&until))
		return until
	}
	from := read()
	require.Eventually(t, func() bool { return read() > from }, time.Minute, time.Millisecond)
}

func TestBadConfigurations(t *testing.T) {
	for want, cfg := range map[string]sagalog.Config{
		"DB is missing": {},
		"TablePrefix":   {DB: open(t, "sqlite", ":memory:"), TablePrefix: "x; drop"},
		"SetMaxOpenConns": {DB: func() *sql.DB {
			db := open(t, "sqlite", ":memory:")
			db.SetMaxOpenConns(1)
			return db
		}()},
		"create the tables with": {DB: func() *sql.DB {
			db, err := sql.Open("sqlite", ":memory:")
			require.NoError(t, err)
			t.Cleanup(func() { _ = db.Close() })
			return db
		}()},
	} {
		_, err := sagalog.OpenSQL(context.Background(), cfg)
		assert.ErrorContains(t, err, want)
	}
}
