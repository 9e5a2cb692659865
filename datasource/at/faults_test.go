package at_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// faulty is a connector whose connections misbehave on request.
type faulty struct {
	driver.Connector
	// commit, if set, replaces the result of the driver's Commit. The fault says whether the database really commits.
	commit atomic.Pointer[fault]
	// badConns is the number of executions that will fail as if the connection were dead.
	badConns atomic.Int64
	// executing is called with each text before it is executed.
	executing func(query string)
	// preparing is called with each text before it is prepared.
	preparing func(query string)
}

type fault struct {
	err       error
	committed bool
	// alive is true if the connection stays usable after the fault.
	alive bool
}

func (f *faulty) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := f.Connector.Connect(ctx)
	return faultyConn{c, f}, err
}

type faultyConn struct {
	driver.Conn
	f *faulty
}

func (c faultyConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	tx, err := c.Conn.(driver.ConnBeginTx).BeginTx(ctx, opts)
	return faultyTx{tx, c.f}, err
}

func (c faultyConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if c.f.badConns.Add(-1) >= 0 {
		return nil, driver.ErrBadConn
	}
	if c.f.executing != nil {
		c.f.executing(query)
	}
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, query, args)
}

func (c faultyConn) Prepare(query string) (driver.Stmt, error) {
	if c.f.badConns.Add(-1) >= 0 {
		return nil, driver.ErrBadConn
	}
	if c.f.preparing != nil {
		c.f.preparing(query)
	}
	return c.Conn.Prepare(query)
}

type faultyTx struct {
	driver.Tx
	f *faulty
}

func (t faultyTx) Commit() error {
	fault := t.f.commit.Load()
	if fault == nil {
		return t.Tx.Commit()
	}
	if fault.committed {
		if err := t.Tx.Commit(); err != nil {
			return err
		}
	} else if fault.alive {
		_ = t.Tx.Rollback() // as a server does when it refuses a COMMIT
	}
	return fault.err
}

func (t faultyTx) Rollback() error {
	err := t.Tx.Rollback()
	if fault := t.f.commit.Load(); fault != nil && !fault.alive {
		return fault.err // the connection is gone
	}
	return err
}

// A replication group reports a conflict with error 3101. A member that is leaving the group may return the same error
// for a commit that does take effect. The statement may run again only in the first case.
func TestAFailedCertificationIsALockConflictIfNothingWasCommitted(t *testing.T) {
	onMySQL(t, settings{wrap: func(c driver.Connector) driver.Connector { return &faulty{Connector: c} }}, stock, func(t *testing.T, e *env) {
		f := e.inner.(*faulty)
		aborted := &mysql.MySQLError{Number: 1180, Message: "Got error 149 - 'Lock deadlock; Retry transaction' during COMMIT"}
		for _, c := range []fault{
			{err: &mysql.MySQLError{Number: 3101}, alive: true}, {err: &mysql.MySQLError{Number: 3101}, alive: true, committed: true},
			{err: aborted, alive: true}, {err: aborted, alive: true, committed: true},
		} {
			before := e.dump(allStock)
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.Exec("UPDATE stock SET n = n + 1")
			require.NoError(t, err)
			f.commit.Store(&c)
			err = tx.Commit()
			f.commit.Store(nil)
			assert.Equal(t, c.committed, errors.Is(err, at.ErrOutcomeUnknown), "%v", err)
			assert.Equal(t, !c.committed, errors.Is(err, rm.ErrLockConflict), "%v", err)
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump(allStock))
		}
	})
}

// A COMMIT that has certainly failed is reported to the coordinator. If the outcome is unknown, the rollback determines
// it. In neither case may database/sql run the statement again.
func TestCommitFails(t *testing.T) {
	broken := errors.New("the connection broke")
	type failing struct {
		fault   fault
		reports int
	}
	told := func(number uint16) error { return &mysql.MySQLError{Number: number, Message: "as the server says"} }
	cases := map[string]failing{
		"nothing was written":        {fault{err: driver.ErrBadConn}, 1},
		"broken, not committed":      {fault{err: broken}, 0},
		"broken, and committed":      {fault{err: broken, committed: true}, 0},
		"read-only, not committed":   {fault{err: told(1290), alive: true}, 1},
		"out of the group":           {fault{err: told(3100), committed: true, alive: true}, 0},
		"out of the group, on 5.7":   {fault{err: told(3101), committed: true, alive: true}, 0},
		"killed, and committed":      {fault{err: told(1317), committed: true, alive: true}, 0},
		"shut down, and committed":   {fault{err: told(1053), committed: true}, 0},
		"a proxy lost the committer": {fault{err: told(2013), committed: true, alive: true}, 0},
	}
	onMySQL(t, settings{wrap: func(c driver.Connector) driver.Connector { return &faulty{Connector: c} }}, stock, func(t *testing.T, e *env) {
		f := e.inner.(*faulty)
		each(t, e, cases, func(t *testing.T, _ string, c failing) {
			before := e.dump(allStock)
			f.commit.Store(&c.fault)
			ctx, x := e.global()
			_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = 0")
			f.commit.Store(nil)
			require.Error(t, err)
			assert.Equal(t, c.reports == 0, errors.Is(err, at.ErrOutcomeUnknown), "%v", err)
			assert.NotErrorIs(t, err, driver.ErrBadConn)
			assert.Len(t, e.tc.branchesOf(x), 1)
			require.Len(t, e.tc.reported(), c.reports)
			if c.reports > 0 {
				assert.Equal(t, protocol.BranchPhaseOneFailed, e.tc.reported()[0].Status)
			}
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump(allStock))
			e.requireClean("stock")
		})
	})
}

// A connection that was already dead is replaced silently, as it is without AT, both inside and outside of global
// transactions.
func TestBadConnectionsAreReplaced(t *testing.T) {
	var f *faulty
	e := onSQLite(t, settings{wrap: func(c driver.Connector) driver.Connector { f = &faulty{Connector: c}; return f }}, stock...)
	f.badConns.Store(2)
	e.exec(t.Context(), "UPDATE stock SET n = 1 WHERE id = 1")
	f.badConns.Store(2)
	ctx, x := e.global()
	e.exec(ctx, "UPDATE stock SET n = 2 WHERE id = 1")
	assert.Len(t, e.tc.branchesOf(x), 1)
	e.tc.rollback(x)
	assert.Equal(t, "1\n", e.dump("SELECT n FROM stock WHERE id = 1"))
}

// Each statement of a multi-statement text commits separately. So database/sql must not repeat the text when a later
// statement finds the connection dead.
func TestATextOfStatementsIsNotRepeated(t *testing.T) {
	var f *faulty
	e := onSQLite(t, settings{wrap: func(c driver.Connector) driver.Connector { f = &faulty{Connector: c}; return f }}, stock...)
	e.exec(t.Context(), "UPDATE stock SET n = 0")
	var once sync.Once
	f.executing = func(query string) {
		if query == "COMMIT" {
			once.Do(func() { f.badConns.Store(1) })
		}
	}
	ctx, x := e.global()
	_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = n + 1 WHERE id = 1; UPDATE stock SET n = n + 1 WHERE id = 2")
	require.ErrorContains(t, err, "bad connection")
	assert.Equal(t, "1\n", e.dump("SELECT n FROM stock WHERE id = 1"))
	e.tc.rollback(x)
}

// lastCounts imitates github.com/mattn/go-sqlite3, which returns the result of the text after the last semicolon.
type lastCounts struct{ driver.Connector }

func (l lastCounts) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := l.Connector.Connect(ctx)
	return lastCountsConn{faultyConn{c, new(faulty)}}, err
}

type lastCountsConn struct{ faultyConn }

func (c lastCountsConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	result, err := c.faultyConn.ExecContext(ctx, query, args)
	if err == nil && strings.Contains(query, "; --") {
		result = nothing{}
	}
	return result, err
}

type nothing struct{}

func (nothing) LastInsertId() (int64, error) { return 0, nil }
func (nothing) RowsAffected() (int64, error) { return 0, nil }

func TestACommentBehindTheLastSemicolonOnSQLite(t *testing.T) {
	e := onSQLite(t, settings{wrap: func(c driver.Connector) driver.Connector { return lastCounts{c} }},
		"CREATE TABLE item (id INTEGER PRIMARY KEY, n INT)", "INSERT INTO item VALUES (1, 1)")
	before := e.dump("SELECT * FROM item")
	for _, statement := range []string{"INSERT INTO item (n) VALUES (1), (2)", "UPDATE item SET n = n + 1", "DELETE FROM item"} {
		ctx, x := e.global()
		e.exec(ctx, statement+"; -- by hand")
		assert.NotEqual(t, before, e.dump("SELECT * FROM item"), statement)
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump("SELECT * FROM item"), statement)
	}
}

// Some SQLite drivers prepare only the first statement of a text, and silently drop the rest. They also leave a
// prepared query open if its rows are not read. So AT must prepare neither kind of text.
func TestWhatIsNotPreparedOnSQLite(t *testing.T) {
	var f *faulty
	e := onSQLite(t, settings{wrap: func(c driver.Connector) driver.Connector { f = &faulty{Connector: c}; return f }}, stock...)
	f.preparing = func(query string) {
		assert.NotContains(t, strings.TrimRight(query, "; "), ";")
		assert.NotEqual(t, "SELECT n FROM stock", query)
	}
	ctx, x := e.global()
	e.exec(ctx, "SELECT n FROM stock")
	e.exec(ctx, "SELECT 1; SELECT 2")
	e.exec(ctx, "UPDATE stock SET n = n + ? WHERE id = 1; UPDATE stock SET n = n + ? WHERE id = 2", 5)
	assert.Equal(t, "15\n25\n", e.dump("SELECT n FROM stock WHERE id < 3 ORDER BY id"))
	e.tc.rollback(x)
}

// oldDriver hides every optional interface.
type oldDriver struct{ driver.Connector }

func (o oldDriver) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := o.Connector.Connect(ctx)
	return struct{ driver.Conn }{oldConn{c}}, err
}

type oldConn struct{ driver.Conn }

func (c oldConn) Prepare(query string) (driver.Stmt, error) {
	s, err := c.Conn.Prepare(query)
	return struct{ driver.Stmt }{s}, err
}

// AT also protects statements on a driver that does not support contexts.
func TestOldDrivers(t *testing.T) {
	e := onSQLite(t, settings{wrap: func(c driver.Connector) driver.Connector { return oldDriver{c} }}, stock...)
	before := e.dump(allStock)
	ctx, x := e.global()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = tx.Exec("UPDATE stock SET n = ? WHERE id = ?", 5, 1)
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "DELETE FROM stock WHERE id = 2")
	require.NoError(t, err)
	var n int
	require.NoError(t, tx.QueryRowContext(ctx, "SELECT n FROM stock WHERE id = ? FOR UPDATE", 1).Scan(&n))
	assert.Equal(t, 5, n)
	require.NoError(t, tx.Commit())
	e.tc.rollback(x)
	assert.Equal(t, before, e.dump(allStock))

	require.NoError(t, e.db.Ping())
	e.exec(t.Context(), "UPDATE stock SET n = 1 WHERE id = ?", 1)
	_, err = e.db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelSerializable})
	require.ErrorContains(t, err, "isolation level")
	_, err = e.db.BeginTx(t.Context(), &sql.TxOptions{ReadOnly: true})
	require.ErrorContains(t, err, "read-only")
}

// The driver's optional features work through the wrapper: its own argument types, column types, and read-only
// transactions.
func TestTheDriversAbilitiesStay(t *testing.T) {
	onMySQL(t, settings{}, []string{"CREATE TABLE t (id BIGINT UNSIGNED PRIMARY KEY, name VARCHAR(9))"}, func(t *testing.T, e *env) {
		e.exec(t.Context(), "INSERT INTO t VALUES (?, 'x')", uint64(math.MaxUint64))
		ctx, x := e.global()
		rows, err := e.db.QueryContext(ctx, "SELECT id, name FROM t WHERE id = ? FOR UPDATE", uint64(math.MaxUint64))
		require.NoError(t, err)
		types, err := rows.ColumnTypes()
		require.NoError(t, err)
		assert.Equal(t, "UNSIGNED BIGINT", types[0].DatabaseTypeName())
		nullable, known := types[0].Nullable()
		assert.True(t, known && !nullable)
		require.True(t, rows.Next())
		var id uint64
		var name string
		require.NoError(t, rows.Scan(&id, &name))
		assert.EqualValues(t, uint64(math.MaxUint64), id)
		require.NoError(t, rows.Close())
		assert.Equal(t, []string{"t:18446744073709551615"}, e.tc.lockKeys(x))

		ctx, x = e.global()
		tx, err := e.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
		require.NoError(t, err)
		_, err = tx.Exec("DELETE FROM t")
		require.ErrorContains(t, err, "READ ONLY")
		require.NoError(t, tx.Rollback())
		assert.Empty(t, e.tc.branchesOf(x))
	})
}

// MariaDB rolls back the whole transaction if a row has changed since its snapshot. A program that retried only the
// statement would lose its earlier changes.
func TestARowThatChangedSinceTheSnapshot(t *testing.T) {
	e := onMariaDB(t, settings{}, stock)
	conn, err := e.db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	_, err = conn.ExecContext(t.Context(), "SET innodb_snapshot_isolation = ON")
	require.NoError(t, err)
	ctx, x := e.global()
	tx, err := conn.BeginTx(ctx, nil)
	require.NoError(t, err)
	require.NoError(t, tx.QueryRow("SELECT n FROM stock WHERE id = 1").Scan(new(int)))
	_, err = tx.Exec("UPDATE stock SET n = n - 5 WHERE id = 1")
	require.NoError(t, err)
	e.run("UPDATE stock SET n = 21 WHERE id = 2")
	const pay = "UPDATE stock SET n = n + 5 WHERE id = 2"
	_, err = tx.Exec(pay)
	require.ErrorContains(t, err, "Record has changed since last read")
	_, err = tx.Exec(pay)
	require.ErrorIs(t, err, at.ErrMustRollBack)
	require.ErrorIs(t, tx.Commit(), at.ErrMustRollBack)
	assert.Empty(t, e.tc.branchesOf(x))
	assert.Equal(t, "1|10|a\n2|21|b\n3|30|<nil>\n", e.dump(allStock))
}

// The row count may or may not include unchanged rows, depending on clientFoundRows. AT must accept both counts.
func TestUpdatesWithoutEffectAreNotTakenForMoves(t *testing.T) {
	for _, found := range []bool{false, true} {
		onMySQL(t, settings{dsn: func(c *mysql.Config) { c.ClientFoundRows = found }}, stock, func(t *testing.T, e *env) {
			before := e.dump(allStock)
			ctx, x := e.global()
			e.exec(ctx, "UPDATE stock SET note = 'b' WHERE n >= 20")
			e.exec(ctx, "UPDATE stock SET note = 'b' WHERE n >= 20")
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump(allStock))
		})
	}
}

// A change that AT cannot record must not be committed.
func TestChangesThatCannotBeRecorded(t *testing.T) {
	ansi := func(c *mysql.Config) { c.Params = map[string]string{"sql_mode": "'ANSI_QUOTES'"} }
	onEachDatabase(t, settings{dsn: ansi}, []string{`CREATE TABLE "a:b" (k VARCHAR(20) NOT NULL PRIMARY KEY, v TEXT, s VARCHAR(9))`, `INSERT INTO "a:b" VALUES ('a,b', NULL, NULL), ('c', NULL, NULL)`}, func(t *testing.T, e *env) {
		before := e.dump(`SELECT k, v FROM "a:b" ORDER BY k`)
		for _, statement := range []string{`UPDATE "a:b" SET v = 'x'`, `DELETE FROM "a:b" WHERE k = 'a,b'`, `INSERT INTO "a:b" (k) VALUES ('x;y')`} {
			ctx, x := e.global()
			_, err := e.db.ExecContext(ctx, statement)
			require.ErrorContains(t, err, "lock", statement)
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.Exec(statement)
			require.Error(t, err)
			require.ErrorIs(t, tx.Commit(), at.ErrMustRollBack)
			assert.Empty(t, e.tc.branchesOf(x))
		}
		assert.Equal(t, before, e.dump(`SELECT k, v FROM "a:b" ORDER BY k`))
		e.requireClean(`"a:b"`)
	})
}
