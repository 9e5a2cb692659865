package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/rm/tcc/fence/internal/fencetest"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// onEachDatabase runs test concurrently on a fresh SQLite file and on a fresh database of each server. Each database
// has the fence table from script/, and a table "account" with one row.
func onEachDatabase(t *testing.T, test func(t *testing.T, db *sql.DB)) {
	onEachDatabaseAt(t, func(t *testing.T, db *sql.DB, _ string) { test(t, db) })
}

// onEachDatabaseAt is like onEachDatabase, but also passes the database's DSN to test.
func onEachDatabaseAt(t *testing.T, test func(t *testing.T, db *sql.DB, dsn string)) {
	t.Helper()
	on := func(driver string, dsn func(t testing.TB) string) func(*testing.T) {
		return func(t *testing.T) {
			dsn := dsn(t)
			onDatabase(t, driver, dsn, func(t *testing.T, db *sql.DB) { test(t, db, dsn) })
		}
	}
	parts := map[string]func(*testing.T){
		"PostgreSQL": on("pgx", testenv.PostgreSQL),
		"SQLite":     on("sqlite", testenv.SQLite),
	}
	for _, server := range testenv.MySQLServers() {
		parts[server.Name] = on("mysql", server.Database)
	}
	testenv.Together(t, parts)
}

// The fence's records must not depend on the exec mode of the PostgreSQL driver, or on the session's time zone.
func TestPostgreSQLsDriverMayExecuteAsItLikes(t *testing.T) {
	for _, mode := range []string{"exec", "simple_protocol"} {
		onDatabase(t, "pgx", testenv.PostgreSQL(t)+"&TimeZone=Asia/Tokyo&default_query_exec_mode="+mode, func(t *testing.T, db *sql.DB) {
			f := newFence(t, db)
			require.NoError(t, f.Try(t.Context(), branch(1), add(1)))
			require.NoError(t, f.Confirm(t.Context(), branch(1), add(2)))
			require.NoError(t, f.Cancel(t.Context(), branch(2), add(4)))
			assert.Equal(t, 3, frozen(t, db))
			deleted, err := f.Clean(t.Context(), time.Hour)
			require.NoError(t, err)
			assert.Zero(t, deleted, "the times are UTC in every zone")
			deleted, err = f.Clean(t.Context(), -time.Minute)
			require.NoError(t, err)
			assert.EqualValues(t, 2, deleted)
		})
	}
}

// rebind converts the "?" placeholders of statement to the database's syntax.
func rebind(db *sql.DB, statement string) string {
	if _, ok := db.Driver().(*stdlib.Driver); !ok {
		return statement
	}
	for n := 1; strings.Contains(statement, "?"); n++ {
		statement = strings.Replace(statement, "?", fmt.Sprintf("$%d", n), 1)
	}
	return statement
}

// maxConnections limits how many callers work in the database at once.
const maxConnections = 16

func onDatabase(t *testing.T, driver, dsn string, test func(t *testing.T, db *sql.DB)) {
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	defer func() { assert.NoError(t, db.Close()) }()
	db.SetMaxOpenConns(maxConnections)
	for range 2 { // the second call must accept the existing table
		require.NoError(t, fence.CreateTable(t.Context(), db, driver))
	}
	for _, statement := range []string{"CREATE TABLE account (id INT PRIMARY KEY, frozen INT NOT NULL)", "INSERT INTO account VALUES (1, 0)"} {
		_, err = db.Exec(statement)
		require.NoError(t, err, statement)
	}
	test(t, db)
	assert.Zero(t, db.Stats().InUse, "every connection is back in the pool")
}

// The scripts that are shipped for migration tools must be the same as the scripts that CreateTable runs.
func TestScriptsAreTheSame(t *testing.T) {
	for driver, script := range map[string]string{"mysql": "mysql", "pgx": "postgresql", "sqlite": "sqlite"} {
		want, err := os.ReadFile(filepath.Join("..", "..", "..", "script", "client", "tcc", "db", script+".sql"))
		require.NoError(t, err)
		got, err := fence.DDL(driver)
		require.NoError(t, err)
		assert.Equal(t, string(want), got)
	}
	assert.ErrorContains(t, fence.CreateTable(t.Context(), nil, "oracle"), "oracle")
}

func newFence(t *testing.T, db *sql.DB) *fence.Fence {
	t.Helper()
	open := fence.New
	if rebind(db, "?") != "?" {
		open = fence.NewPostgreSQL
	}
	f, err := open(db, "")
	require.NoError(t, err)
	return f
}

func branch(id int64) rm.Branch {
	return rm.Branch{XID: "tc:8091:7", ID: id, Type: protocol.TypeTCC, ResourceID: "freeze"}
}

// add returns a function that changes the frozen amount.
func add(n int) func(*sql.Tx) error {
	return func(tx *sql.Tx) error {
		_, err := tx.Exec(fmt.Sprintf("UPDATE account SET frozen = frozen + %d WHERE id = 1", n))
		return err
	}
}

func frozen(t *testing.T, db *sql.DB) (n int) {
	t.Helper()
	require.NoError(t, db.QueryRow("SELECT frozen FROM account WHERE id = 1").Scan(&n))
	return n
}

// recorded returns the stored status of a branch, or 0 if the branch has no record.
func recorded(t *testing.T, db *sql.DB, b rm.Branch) (status int) {
	t.Helper()
	err := db.QueryRow(rebind(db, "SELECT status FROM tcc_fence_log WHERE xid = ? AND branch_id = ?"), b.XID, b.ID).Scan(&status)
	if errors.Is(err, sql.ErrNoRows) {
		return 0
	}
	require.NoError(t, err)
	return status
}

var errBusiness = errors.New("no money")

func TestCallSequences(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		phases := map[rune]func(context.Context, rm.Branch, func(*sql.Tx) error) error{'t': f.Try, 'c': f.Confirm, 'x': f.Cancel}
		for i, c := range fencetest.Sequences(errBusiness) {
			b := branch(int64(i + 1))
			before := frozen(t, db)
			c.Play(t, func(phase rune, amount int, fails bool) error {
				fn := add(amount)
				if fails {
					fn = func(tx *sql.Tx) error { return errors.Join(add(amount)(tx), errBusiness) }
				}
				return phases[phase](t.Context(), b, fn)
			})
			assert.Equal(t, c.Amount, frozen(t, db)-before, "amount after %s", c.Calls)
			assert.Equal(t, c.Status, recorded(t, db, b), "status after %s", c.Calls)
		}
	})
}

func TestPanicRollsTheLocalTransactionBack(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		assert.PanicsWithValue(t, "boom", func() {
			_ = f.Try(t.Context(), branch(1), func(tx *sql.Tx) error {
				assert.NoError(t, add(1)(tx))
				panic("boom")
			})
		})
		assert.Zero(t, frozen(t, db))
		assert.Zero(t, recorded(t, db, branch(1)))
	})
}

// TestTryAndCancelRace runs a try and its cancel concurrently. In either order, a successful try must be undone, and a
// refused try must leave no change.
func TestTryAndCancelRace(t *testing.T) {
	const branches = 40
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		var wg sync.WaitGroup
		for id := int64(1); id <= branches; id++ {
			wg.Go(func() {
				if err := f.Try(t.Context(), branch(id), add(1)); err != nil {
					assert.ErrorIs(t, err, fence.ErrSuspended)
				}
			})
			wg.Go(func() { cancelUntilDone(t, f, branch(id)) })
			wg.Go(func() { cancelUntilDone(t, f, branch(id)) }) // the rollback request arrives twice
		}
		wg.Wait()
		assert.Zero(t, frozen(t, db))
		for id := int64(1); id <= branches; id++ {
			assert.Contains(t, []int{3, 4}, recorded(t, db, branch(id)))
		}
	})
}

// cancelUntilDone retries a cancel as the coordinator does, because one of two concurrent cancels may fail.
func cancelUntilDone(t *testing.T, f *fence.Fence, b rm.Branch) {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); {
		err := f.Cancel(t.Context(), b, add(-1))
		if err == nil {
			return
		}
		if errors.Is(err, fence.ErrContradiction) {
			assert.NoError(t, err)
			return
		}
	}
	assert.Fail(t, "cancel never succeeds", "branch %d", b.ID)
}

// TestEmptyRollbacksDoNotDisturbEachOther concurrently cancels neighbouring branches that have no record. A locking
// read would deadlock on the gap lock.
func TestEmptyRollbacksDoNotDisturbEachOther(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		var wg sync.WaitGroup
		for id := int64(1); id <= 100; id++ {
			wg.Go(func() { assert.NoError(t, f.Cancel(t.Context(), branch(id), add(1))) })
		}
		wg.Wait()
		assert.Zero(t, frozen(t, db))
	})
}

func TestGuardedAction(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		step := func(n int) func(context.Context, *sql.Tx, int) error {
			return func(ctx context.Context, tx *sql.Tx, arg int) error {
				assert.Empty(t, xid.FromContext(ctx), "the action compensates for itself")
				return add(n * arg)(tx)
			}
		}
		reg := &registry{}
		h, err := tcc.Register(t.Context(), reg, fence.Guard(f, fence.Action[int]{
			Name: "freeze", Try: step(1), Confirm: step(10), Cancel: step(-1),
		}))
		require.NoError(t, err)
		require.NoError(t, h.Try(xid.NewContext(t.Context(), "tc:8091:7"), 5))
		assert.Equal(t, 5, frozen(t, db))
		assert.Contains(t, reg.registered.ApplicationData, `"useTCCFence":true`)

		b := rm.Branch{XID: "tc:8091:7", ID: 1, ResourceID: "freeze", ApplicationData: reg.registered.ApplicationData}
		for range 2 {
			status, err := reg.resource.Rollback(t.Context(), b)
			require.NoError(t, err)
			assert.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
			assert.Zero(t, frozen(t, db))
		}
		status, err := reg.resource.Commit(t.Context(), b)
		assert.Equal(t, protocol.BranchPhaseTwoCommitFailedUnretryable, status)
		assert.ErrorIs(t, err, fence.ErrContradiction)
	})
}

// registry is a fake Coordinator that gives every branch the ID in its field id, or 1 if that field is not set.
type registry struct {
	rm.Coordinator
	resource   rm.Resource
	registered rm.Registration
	id         int64
}

func (r *registry) RegisterResource(_ context.Context, res rm.Resource) error {
	r.resource = res
	return nil
}

func (r *registry) RegisterBranch(_ context.Context, reg rm.Registration) (int64, error) {
	r.registered = reg
	return max(r.id, 1), nil
}

func (r *registry) ReportBranch(context.Context, rm.Report) error { return nil }

func TestGuardLeavesMissingFunctionsMissing(t *testing.T) {
	f, err := fence.New(nil, "")
	require.NoError(t, err)
	_, err = tcc.Register(t.Context(), &registry{}, fence.Guard(f, fence.Action[int]{Name: "a"}))
	assert.ErrorContains(t, err, "required")
}

// record returns the SQL values of a fence table row with the given age.
func record(x string, id int64, action string, status int, age time.Duration) string {
	at := time.Now().Add(-age).UTC().Format("2006-01-02 15:04:05.000")
	return fmt.Sprintf("('%s', %d, '%s', %d, '%s', '%s')", x, id, action, status, at, at)
}

func insert(t *testing.T, db *sql.DB, records []string) {
	t.Helper()
	_, err := db.Exec("INSERT INTO tcc_fence_log VALUES " + strings.Join(records, ", "))
	require.NoError(t, err)
}

func TestCleanKeepsWhatIsNeeded(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		records := []string{
			record(branch(1).XID, 1, "freeze", 1, 100*time.Hour), record(branch(2).XID, 2, "freeze", 2, 3*time.Hour), record(branch(3).XID, 3, "freeze", 3, time.Hour),
		}
		for id := int64(10); id < 10+450; id++ { // more than two batches
			records = append(records, record(branch(id).XID, id, "freeze", 2+int(id%3), 3*time.Hour))
		}
		insert(t, db, records)
		deleted, err := f.Clean(t.Context(), 2*time.Hour)
		require.NoError(t, err)
		assert.EqualValues(t, 451, deleted)
		assert.Equal(t, 1, recorded(t, db, branch(1)), "a tried branch waits for its end, however long")
		assert.Equal(t, 3, recorded(t, db, branch(3)), "too young")
	})
}

func TestCleanerCleansUntilClosed(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		require.NoError(t, f.Cancel(t.Context(), branch(1), add(1)))
		c := fence.StartCleaner(f, fence.CleanerConfig{Every: time.Millisecond, Keep: time.Nanosecond})
		assert.Eventually(t, func() bool { return recorded(t, db, branch(1)) == 0 }, time.Minute, 5*time.Millisecond)
		c.Close()
	})
}

func TestFailuresAreTold(t *testing.T) {
	for _, table := range []string{"a b", "x;DROP TABLE y", "`t`", "a.b.c", "1a"} {
		_, err := fence.New(nil, table)
		assert.ErrorContains(t, err, fmt.Sprintf("%q", table))
	}
	db, err := sql.Open("sqlite", "file:"+filepath.Join(t.TempDir(), "f.db"))
	require.NoError(t, err)
	defer func() { assert.NoError(t, db.Close()) }()
	f, err := fence.New(db, "missing")
	require.NoError(t, err)
	none := func(*sql.Tx) error { t.Error("called without a record"); return nil }
	assert.ErrorContains(t, f.Try(t.Context(), branch(1), none), "missing")
	assert.ErrorContains(t, f.Confirm(t.Context(), branch(1), none), "missing")
	assert.ErrorContains(t, f.Cancel(t.Context(), branch(1), none), "missing")

	var log strings.Builder
	c := fence.StartCleaner(f, fence.CleanerConfig{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	_, err = f.Clean(t.Context(), time.Hour)
	assert.ErrorContains(t, err, "missing")
	c.Close()

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	assert.ErrorIs(t, f.Try(cancelled, branch(1), none), context.Canceled)
	assert.ErrorIs(t, f.Confirm(cancelled, branch(1), none), context.Canceled)
	assert.ErrorIs(t, f.Cancel(cancelled, branch(1), none), context.Canceled)
}

// A try that reaches its database only after its branch was cancelled must not run, whether or not its context has
// already ended.
func TestATryThatIsCancelledBeforeItBegins(t *testing.T) {
	onDatabase(t, "sqlite", "file:"+filepath.Join(t.TempDir(), "f.db"), func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		ctx, end := context.WithCancelCause(t.Context())
		end(action.ErrRolledBack)
		require.ErrorIs(t, f.Try(ctx, branch(1), add(1)), fence.ErrSuspended)
		require.NoError(t, f.Cancel(t.Context(), branch(1), add(2)))
		require.ErrorIs(t, f.Try(t.Context(), branch(1), add(1)), fence.ErrSuspended)
		assert.Zero(t, frozen(t, db))
	})
}

// If the database refuses an action name that is too long, the try fails. The cancel must still succeed, or the
// rollback would never end.
func TestABranchWithALongNameIsCancelled(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		b := branch(1)
		b.ResourceID = strings.Repeat("é", 65)
		require.NoError(t, f.Cancel(t.Context(), b, add(1)))
		require.ErrorContains(t, f.Try(t.Context(), b, add(1)), "try of branch 1")
		assert.Zero(t, frozen(t, db))
	})
}

// If the fence table is missing, the error must explain how to create it.
func TestAMissingTableIsNamedWithItsRemedy(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		_, err := db.Exec("DROP TABLE " + fence.DefaultTable)
		require.NoError(t, err)
		_, cleaned := f.Clean(t.Context(), time.Hour)
		for _, err := range []error{f.Try(t.Context(), branch(1), add(1)), f.Confirm(t.Context(), branch(1), add(1)), f.Cancel(t.Context(), branch(1), add(1)), cleaned} {
			require.ErrorContains(t, err, "create the table with `qiao fence-table`")
		}
	})
}
