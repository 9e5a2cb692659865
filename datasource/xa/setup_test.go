package xa_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// testTimeout limits each wait, so that a test fails instead of hanging.
const testTimeout = time.Minute

// coordinator is a small in-memory coordinator that records branches and their reports.
type coordinator struct {
	mu       sync.Mutex
	branches []rm.Branch
	reports  []rm.Report
	next     int64
	// registered is called after a branch has received its id, and before RegisterBranch returns.
	registered func(rm.Branch)
	refuse     error
}

func (c *coordinator) RegisterResource(context.Context, rm.Resource) error { return nil }

func (c *coordinator) RegisterBranch(_ context.Context, r rm.Registration) (int64, error) {
	c.mu.Lock()
	if c.refuse != nil {
		defer c.mu.Unlock()
		return 0, c.refuse
	}
	c.next++
	b := rm.Branch{XID: r.XID, ID: c.next, Type: r.Type, ResourceID: r.ResourceID, ApplicationData: r.ApplicationData}
	c.branches = append(c.branches, b)
	registered := c.registered
	c.mu.Unlock()
	if registered != nil {
		registered(b)
	}
	return b.ID, nil
}

func (c *coordinator) ReportBranch(_ context.Context, r rm.Report) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reports = append(c.reports, r)
	return nil
}

func (c *coordinator) CheckLocks(context.Context, string, protocol.BranchType, string, string) error {
	return nil
}

// reported returns the last status that was reported for a branch.
func (c *coordinator) reported(id int64) protocol.BranchStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range slices.Backward(c.reports) {
		if r.ID == id {
			return r.Status
		}
	}
	return protocol.BranchUnknown
}

// branchesOf lists the branches of a transaction.
func (c *coordinator) branchesOf(x string) (branches []rm.Branch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range c.branches {
		if b.XID == x {
			branches = append(branches, b)
		}
	}
	return branches
}

// take is like branchesOf, but also forgets the branches.
func (c *coordinator) take(x string) []rm.Branch {
	branches := c.branchesOf(x)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.branches = slices.DeleteFunc(c.branches, func(b rm.Branch) bool { return b.XID == x })
	return branches
}

// env is a test database with two pools: db uses XA, and plain does not.
type env struct {
	t         *testing.T
	dialect   schema.Dialect
	server    string
	inner     driver.Connector
	tc        *coordinator
	connector *xa.Connector
	db, plain *sql.DB
	next      int
}

// onEachDatabase runs a test on each kind of database.
func onEachDatabase(t *testing.T, test func(t *testing.T, e *env)) {
	onEachDatabaseWith(t, xa.Config{}, test)
}

func onEachDatabaseWith(t *testing.T, cfg xa.Config, test func(t *testing.T, e *env)) {
	t.Helper()
	parts := partsOnMySQL(testenv.MySQLServers(), cfg, test)
	parts["PostgreSQL"] = func(t *testing.T) { test(t, openPostgres(t, cfg)) }
	testenv.Together(t, parts)
}

// onMySQL runs a test on MariaDB and MySQL, set up so that a prepared branch stays attached to its session, as it
// always does on MySQL before 8.0.29.
func onMySQL(t *testing.T, cfg xa.Config, test func(t *testing.T, e *env)) {
	t.Helper()
	attached := func(t testing.TB) string { return testenv.WithParameters(testenv.MySQL(t), "xa_detach_on_prepare=OFF") }
	testenv.Together(t, partsOnMySQL([]testenv.MySQLServer{{Name: "MariaDB", Database: testenv.MariaDB}, {Name: "MySQL", Database: attached}}, cfg, test))
}

func partsOnMySQL(servers []testenv.MySQLServer, cfg xa.Config, test func(t *testing.T, e *env)) map[string]func(*testing.T) {
	parts := map[string]func(*testing.T){}
	for _, server := range servers {
		parts[server.Name] = func(t *testing.T) { test(t, openMySQL(t, server, cfg)) }
	}
	return parts
}

func openMySQL(t *testing.T, server testenv.MySQLServer, cfg xa.Config) *env {
	t.Helper()
	parsed, err := mysql.ParseDSN(server.Database(t))
	require.NoError(t, err)
	inner, err := pipeline.NewMySQL(parsed)
	require.NoError(t, err)
	cfg.Dialect = schema.MySQL
	e := open(t, inner, cfg)
	e.server = server.Name
	return e
}

func openPostgres(t *testing.T, cfg xa.Config) *env {
	t.Helper()
	return openPostgresAt(t, testenv.PostgreSQL(t), cfg)
}

func openPostgresAt(t *testing.T, dsn string, cfg xa.Config) *env {
	t.Helper()
	parsed, err := pgx.ParseConfig(dsn)
	require.NoError(t, err)
	cfg.Dialect = schema.PostgreSQL
	e := open(t, stdlib.GetConnector(*parsed), cfg)
	e.server = "PostgreSQL"
	return e
}

func open(t *testing.T, inner driver.Connector, cfg xa.Config) *env {
	t.Helper()
	e := &env{t: t, dialect: cfg.Dialect, inner: inner, plain: sql.OpenDB(inner)}
	t.Cleanup(func() {
		require.NoError(t, e.plain.Close())
	})
	for _, statement := range []string{
		"CREATE TABLE account (id INT PRIMARY KEY, balance INT NOT NULL)",
		"INSERT INTO account VALUES (1, 100), (2, 100), (3, 100)",
	} {
		_, err := e.plain.Exec(statement)
		require.NoError(t, err)
	}
	e.use(inner, cfg)
	return e
}

// reopen opens the database once more, as another process would.
func (e *env) reopen(cfg xa.Config) *env {
	e.t.Helper()
	other := &env{t: e.t, dialect: e.dialect, server: e.server, inner: e.inner, plain: e.plain, next: 1000 * (e.next + 1)}
	cfg.Dialect = e.dialect
	other.use(e.inner, cfg)
	return other
}

func (e *env) use(inner driver.Connector, cfg xa.Config) {
	e.t.Helper()
	e.tc = &coordinator{}
	cfg.Coordinator, cfg.ResourceID = e.tc, "jdbc:test://"+e.t.Name()
	var err error
	e.connector, err = xa.Open(e.t.Context(), inner, cfg)
	require.NoError(e.t, err)
	e.db = sql.OpenDB(e.connector)
	e.t.Cleanup(func() {
		require.NoError(e.t, e.db.Close())
		e.rollBackAll()
	})
}

// rollBackAll rolls back the branches that a test has left prepared, so that the database can be dropped.
func (e *env) rollBackAll() {
	left, err := xa.InDoubt(context.Background(), e.plain, e.dialect)
	require.NoError(e.t, err)
	for _, b := range left {
		for _, own := range e.tc.branchesOf(b.XID) {
			if own.ID == b.ID {
				_, err := e.plain.Exec(b.Rollback)
				require.NoError(e.t, err)
			}
		}
	}
}

// beginGlobal begins a global transaction and returns a context that carries it.
func (e *env) beginGlobal() (context.Context, string) {
	e.next++
	x := "127.0.0.1:8091:" + strconv.FormatInt(time.Now().UnixNano(), 10) + strconv.Itoa(e.next)
	return xid.NewContext(e.t.Context(), x), x
}

func (e *env) exec(ctx context.Context, statement string) {
	e.t.Helper()
	_, err := e.db.ExecContext(ctx, statement)
	require.NoError(e.t, err, statement)
}

// change adds delta to an account's balance in a new branch, and prepares the branch.
func (e *env) change(ctx context.Context, id, delta int) {
	e.t.Helper()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(e.t, err)
	_, err = tx.ExecContext(ctx, "UPDATE account SET balance = balance + "+strconv.Itoa(delta)+" WHERE id = "+strconv.Itoa(id))
	require.NoError(e.t, err)
	require.NoError(e.t, tx.Commit())
}

func (e *env) balances() string {
	e.t.Helper()
	rows, err := e.plain.Query("SELECT balance FROM account ORDER BY id")
	require.NoError(e.t, err)
	defer rows.Close()
	var all []string
	for rows.Next() {
		var n string
		require.NoError(e.t, rows.Scan(&n))
		all = append(all, n)
	}
	require.NoError(e.t, rows.Err())
	return strings.Join(all, " ")
}

// onlyBranch returns the branch of a transaction, and fails the test unless there is exactly one.
func (e *env) onlyBranch(x string) rm.Branch {
	e.t.Helper()
	branches := e.tc.branchesOf(x)
	require.Len(e.t, branches, 1)
	return branches[0]
}

func (e *env) commit(x string) {
	e.t.Helper()
	for _, b := range e.tc.branchesOf(x) {
		status, err := e.connector.Resource().Commit(e.t.Context(), b)
		require.NoError(e.t, err)
		require.Equal(e.t, protocol.BranchPhaseTwoCommitted, status)
	}
}

func (e *env) rollback(x string) {
	e.t.Helper()
	for _, b := range slices.Backward(e.tc.branchesOf(x)) {
		status, err := e.connector.Resource().Rollback(e.t.Context(), b)
		require.NoError(e.t, err)
		require.Equal(e.t, protocol.BranchPhaseTwoRollbacked, status)
	}
}

// inDoubt lists the ids of a transaction's prepared branches.
func (e *env) inDoubt(x string) (ids []int64) {
	e.t.Helper()
	left, err := xa.InDoubt(e.t.Context(), e.plain, e.dialect)
	require.NoError(e.t, err)
	for _, b := range left {
		if b.XID == x {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// awaitSessionsEnd waits until no session has an open transaction.
func (e *env) awaitSessionsEnd() {
	e.t.Helper()
	require.Eventually(e.t, func() bool {
		open, err := testenv.OpenTransactions(e.t.Context(), e.plain)
		return err == nil && open == 0
	}, testTimeout, 10*time.Millisecond, "a session is inside a transaction")
}

// requireClean checks that no connection of the pool is in a transaction, and that no lock is left.
func (e *env) requireClean() {
	e.t.Helper()
	e.awaitSessionsEnd()
	e.db.SetMaxOpenConns(1)
	defer e.db.SetMaxOpenConns(0)
	ctx, cancel := context.WithTimeout(e.t.Context(), testTimeout)
	defer cancel()
	for range 3 {
		_, err := e.db.ExecContext(ctx, "UPDATE account SET balance = balance + 0")
		require.NoError(e.t, err, "a lock or a transaction was left behind")
	}
}
