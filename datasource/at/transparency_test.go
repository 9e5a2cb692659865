package at_test

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/rm"
)

// These tests cover work that AT adds or defers, and that a program must not notice.

// reserving is a coordinator that refuses a number of reservations, and then grants them. Registrations bypass its
// queue, as they do on a shared store.
type reserving struct {
	rm.Coordinator
	refusals atomic.Int64
	last     atomic.Value // the lock key
}

func (r *reserving) wrap(c *at.Config)                          { r.Coordinator, c.Coordinator = c.Coordinator, r }
func (r *reserving) Unwrap() rm.Coordinator                     { return r.Coordinator }
func (*reserving) Reservations() (supported, bypassed bool)     { return true, true }
func (*reserving) ReleaseLocks(context.Context, rm.Reservation) {}

func (r *reserving) ReserveLocks(_ context.Context, wanted rm.Reservation) error {
	r.last.Store(wanted.LockKey)
	if r.refusals.Add(-1) >= 0 {
		return &rm.LockConflict{}
	}
	return nil
}

func withReservations(c *at.Config) { new(reserving).wrap(c) }

// affectsOneRow checks that each statement affects one row, both as the first statement of a transaction and as a later
// one.
func (e *env) affectsOneRow(statements map[string][]any) {
	for statement, args := range statements {
		for _, first := range []bool{true, false} {
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(e.t, err)
			if !first {
				_, err = tx.Exec("SELECT 1")
				require.NoError(e.t, err)
			}
			if result, err := tx.Exec(statement, args...); assert.NoError(e.t, err, "%s (first: %t)", statement, first) {
				n, _ := result.RowsAffected()
				assert.Equal(e.t, int64(1), n, statement)
			}
			require.NoError(e.t, tx.Rollback())
			e.tc.release(x)
		}
	}
}

func TestBatchesAndKeyLookupsOnPostgreSQL(t *testing.T) {
	for _, mode := range []string{"cache_statement", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			e := onPostgres(t, settings{config: withReservations, urlSuffix: "&default_query_exec_mode=" + mode}, stock...)
			e.run("CREATE SEQUENCE s")
			e.affectsOneRow(map[string][]any{
				"UPDATE stock SET n = $1 WHERE id = $2 -- comment":                              {1, 1},
				"INSERT INTO stock VALUES ($1, 1, 'x'); -- comment":                             {4},
				"DELETE FROM stock WHERE n = $1 -- comment":                                     {10},
				"DELETE FROM stock WHERE n = 10 AND nextval('s') > 0":                           nil,
				"DELETE FROM ONLY public.stock WHERE public.stock.n = 10":                       nil,
				"WITH c AS (SELECT 10) DELETE FROM stock WHERE n IN (TABLE c)":                  nil,
				"SELECT n AS x FROM stock WHERE n > 0 ORDER BY x LIMIT 1 FOR UPDATE":            nil,
				"SELECT id, n FROM stock WHERE n > $1 ORDER BY 2 LIMIT $2 OFFSET $3 FOR UPDATE": {0, 1, 1},
				"SELECT id FROM stock ORDER BY n FETCH FIRST 1 ROW ONLY FOR UPDATE":             nil,
				"SELECT n + $1 FROM stock WHERE $1 IS NOT NULL AND n = 10 FOR UPDATE":           {1},
				"SELECT id FROM stock WHERE ($1::int IS NULL OR n = $1) FOR UPDATE":             {10},
				"SELECT id FROM stock WHERE n = $1 OR $1 IS NULL FOR UPDATE":                    {10},
				"DELETE FROM stock WHERE n = $1 OR $1 IS NULL":                                  {10},
				"SELECT id FROM stock WHERE 10 / (30 - n) >= 0 LIMIT 1 FOR UPDATE":              nil,
				"WITH c AS (SELECT 10) SELECT id FROM stock WHERE n IN (TABLE c) FOR UPDATE":    nil,
			})
			assert.Equal(t, "2\n", e.dump("SELECT last_value FROM s"))
		})
	}
}

func TestInlinedArgumentsKeepTheirMeaning(t *testing.T) {
	ddl := append([]string{"CREATE TABLE raw (k VARBINARY(4) PRIMARY KEY, n INT)", "INSERT INTO raw VALUES (x'fff0', 0)"}, stock...)
	onMySQL(t, settings{config: withReservations}, ddl, func(t *testing.T, e *env) {
		e.affectsOneRow(map[string][]any{
			"UPDATE raw SET n = 1 WHERE k = ?":                        {"\xff\xf0"},
			"UPDATE stock SET n = 1 WHERE id=? AND n-?=11 -- comment": {1, -1},
			"UPDATE stock SET n = 1 WHERE id BETWEEN? AND?":           {1, 1},
			"UPDATE stock SET n = 1 ORDER BY id LIMIT ?":              {"1"},
		})
	})
}

func TestJoinedTransactionsInsertWithoutAKeySideBySide(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE events (n INT)")
	for range 2 {
		ctx, _ := e.global()
		tx, err := e.db.Begin()
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "INSERT INTO events VALUES (1)")
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
	}
}

func TestSetTransactionHoldsForExactlyOneTransaction(t *testing.T) {
	e := onMariaDB(t, settings{}, stock)
	e.db.SetMaxOpenConns(1)
	ctx, _ := e.global()
	for _, attempts := range []int{0, 2} {
		e.exec(ctx, "UPDATE stock SET n = n + 1")
		e.exec(t.Context(), "SET TRANSACTION READ ONLY")
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		for range attempts {
			_, err = tx.Exec("UPDATE stock SET n = 0")
			assert.ErrorContains(t, err, "READ ONLY")
		}
		require.NoError(t, tx.Rollback())
	}
}

func TestNoBranchRegistersBeforeItsTurn(t *testing.T) {
	var r reserving
	e := onMariaDB(t, settings{config: func(c *at.Config) { r.wrap(c); c.LockWait = patience }}, stock)
	r.refusals.Store(1)
	ctx, x := e.global()
	e.exec(ctx, "UPDATE stock SET n = n + 1 WHERE id = 1")
	assert.Len(t, e.tc.branchesOf(x), 1)
}

// opaque hides which driver it wraps.
type opaque struct{ driver.Connector }

func (o opaque) Connect(ctx context.Context) (driver.Conn, error) {
	type standard interface {
		driver.Conn
		driver.ExecerContext
		driver.QueryerContext
	}
	c, err := o.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return struct{ standard }{c.(standard)}, nil
}

// AT must not leave a prepared statement on the session. Behind a connection pooler, the next transaction would not
// find it.
func TestNoPreparedStatementOutlivesThatOfTheProgram(t *testing.T) {
	e := onPostgres(t, settings{urlSuffix: "&default_query_exec_mode=exec", wrap: func(c driver.Connector) driver.Connector { return opaque{c} }}, stock...)
	ctx, _ := e.global()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	stmt, err := tx.Prepare("UPDATE stock SET n = 1 WHERE id = $1 RETURNING n")
	require.NoError(t, err)
	var n int
	require.NoError(t, stmt.QueryRow(1).Scan(&n))
	require.NoError(t, stmt.Close())
	require.NoError(t, tx.QueryRow("SELECT count(*) FROM pg_prepared_statements").Scan(&n))
	assert.Zero(t, n)
}

// pgx reads the results of a prepared statement in binary, whatever its mode.
func TestPreparedStatementReturnsAllDigitsOnPostgreSQL(t *testing.T) {
	for _, mode := range []string{"exec", "simple_protocol"} {
		e := onPostgres(t, settings{urlSuffix: "&extra_float_digits=-5&default_query_exec_mode=" + mode},
			"CREATE TABLE reading (id INT PRIMARY KEY, value FLOAT4)", "INSERT INTO reading VALUES (1, 1234567)")
		for _, text := range []string{
			"SELECT value FROM reading WHERE id = $1 FOR UPDATE",
			"UPDATE reading SET value = value WHERE id = $1 RETURNING value",
			"WITH gone AS (DELETE FROM reading WHERE id = $1 RETURNING value) SELECT value FROM gone",
			"DELETE FROM reading WHERE id = $1 RETURNING value",
		} {
			ctx, x := e.global()
			stmt, err := e.db.PrepareContext(ctx, text)
			require.NoError(t, err)
			var value float64
			require.NoError(t, stmt.QueryRowContext(ctx, 1).Scan(&value))
			require.NoError(t, stmt.Close())
			assert.Equal(t, 1234567.0, value, "%s: %s", mode, text)
			e.tc.rollback(x)
		}
	}
}

func TestWorkThatIsNeverUndoneNeedsNoFurtherPrivilege(t *testing.T) {
	ddl := []string{"CREATE TABLE events (n INT)", "CREATE TABLE codes (n INT NOT NULL UNIQUE)"}
	onEachDatabase(t, settings{}, ddl, func(t *testing.T, e *env) {
		if e.dialect == schema.SQLite {
			return
		}
		for i, privileges := range []string{"INSERT", "SELECT, INSERT"} {
			u := e.asUser("GRANT ALL ON undo_log TO USER", "GRANT "+privileges+" ON events TO USER", "GRANT "+privileges+" ON codes TO USER")
			for _, table := range []string{"events", "codes"} {
				_, err := u.db.ExecContext(at.WithGlobalLocks(t.Context()), fmt.Sprintf("INSERT INTO %s VALUES (%d)", table, i))
				assert.NoError(t, err, privileges)
			}
		}
	})
}

func TestAUserWithTwoConnections(t *testing.T) {
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		user := e.createUser("GRANT ALL ON * TO USER")
		e.run("ALTER USER " + user + " WITH MAX_USER_CONNECTIONS 2")
		cfg := e.login(user)
		cfg.ClientFoundRows = true
		inner, err := at.NewMySQL(cfg)
		require.NoError(t, err)
		e.reopen(settings{wrap: func(driver.Connector) driver.Connector { return inner }}).affectsOneRow(map[string][]any{
			"INSERT INTO stock VALUES (4, 1, 'x') ON DUPLICATE KEY UPDATE n = 2": nil,
			"UPDATE stock SET n = 10 WHERE id = 1":                               nil,
			"DELETE FROM stock WHERE id = 1":                                     nil,
		})
	})
}

func TestAnUpsertChangesTheKnownPartOfAnIndex(t *testing.T) {
	e := onMariaDB(t, settings{}, []string{
		"CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, g INT AS (b + 1) STORED, UNIQUE (a, g))",
		"INSERT INTO t (id, a, b) VALUES (1, 1, 1)",
	})
	ctx, x := e.global()
	e.exec(ctx, "INSERT INTO t (id, a, b) VALUES (2, 1, 1) ON DUPLICATE KEY UPDATE a = 5")
	e.tc.rollback(x)
	assert.Equal(t, "1|1\n", e.dump("SELECT id, a FROM t"))
}

func TestALockingReadQueuesForItsOwnRowsOnly(t *testing.T) {
	onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
		if e.dialect == schema.SQLite {
			return
		}
		var r reserving
		e = e.reopen(settings{config: r.wrap})
		for _, query := range []string{
			"SELECT note FROM stock WHERE n = ? FOR UPDATE",
			"SELECT * FROM stock AS s WHERE s.n >= ? ORDER BY n LIMIT 1 for  update",
		} {
			r.last.Store("")
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.Exec("SELECT 1")
			require.NoError(t, err)
			rows, err := tx.Query(query, 20)
			require.NoError(t, err)
			require.NoError(t, errors.Join(rows.Err(), rows.Close(), tx.Rollback()))
			assert.Equal(t, "stock:2", r.last.Load(), query)
			e.tc.release(x)
		}
	})
}
