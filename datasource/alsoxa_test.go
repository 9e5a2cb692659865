package datasource_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// testTimeout is a generous timeout that ends a test which hangs.
const testTimeout = time.Minute

// shop is a test fixture: a database that is open under AT and XA, and a real coordinator.
type shop struct {
	*testing.T
	tm *tm.Manager
	db *sql.DB
	// driver is the name of the database's driver.
	driver string
}

// onShops runs a test on each database that can prepare transactions.
func onShops(t *testing.T, test func(s *shop)) {
	t.Helper()
	parts := map[string]func(*testing.T){"PostgreSQL": func(t *testing.T) {
		test(openShop(t, "pgx", testenv.PostgreSQL(t)))
	}}
	for _, server := range testenv.MySQLServers() {
		parts[server.Name] = func(t *testing.T) {
			test(openShop(t, "mysql", server.Database(t)))
		}
	}
	testenv.Together(t, parts)
}

func openShop(t *testing.T, driver, dsn string) *shop {
	prepared(t, driver, dsn)
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	s := &shop{T: t, tm: c.TM(), driver: driver}
	s.db, err = datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: driver, DSN: dsn, AlsoXA: true, LockWait: 30e6, HoldWait: 20e6})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.db.Close()) })
	for _, statement := range []string{
		"CREATE TABLE category (id INT PRIMARY KEY, name VARCHAR(20))",
		"CREATE TABLE item (id INT PRIMARY KEY, n INT, category INT, FOREIGN KEY (category) REFERENCES category (id) ON DELETE CASCADE)",
		"CREATE TABLE other (id INT PRIMARY KEY, n INT)",
		"INSERT INTO category VALUES (1, 'tea'), (2, 'jars')",
		"INSERT INTO item VALUES (1, 10, 1), (2, 20, 2)",
		"INSERT INTO other VALUES (1, 10)",
	} {
		s.execLocally(statement)
	}
	return s
}

func (s *shop) exec(ctx context.Context, statement string) {
	s.Helper()
	_, err := s.db.ExecContext(ctx, statement)
	require.NoError(s, err, statement)
}

// begin begins a global transaction. The returned function commits it or rolls it back, and waits until all its
// branches have finished.
func (s *shop) begin() (ctx context.Context, end func(commit bool)) {
	s.Helper()
	tx, err := s.tm.Begin(s.Context(), tm.Options{Timeout: 10 * testTimeout})
	require.NoError(s, err)
	return xid.NewContext(s.Context(), tx.XID()), func(commit bool) {
		s.Helper()
		want := protocol.StatusRollbacked
		if commit {
			require.NoError(s, tx.Commit(s.Context()))
			want = protocol.StatusCommitted
		} else {
			require.NoError(s, tx.Rollback(s.Context()))
		}
		status, err := s.tm.Wait(s.Context(), tx.XID())
		require.NoError(s, err)
		require.Equal(s, want, status)
	}
}

func (s *shop) number(query string) (n int) {
	s.Helper()
	require.NoError(s, s.db.QueryRowContext(s.Context(), query).Scan(&n))
	return n
}

// An XA branch must not commit while an open AT branch has changed a row in one of the XA branch's tables. That
// includes a table that the XA branch changes only through a foreign key.
func TestABranchUnderXAKeepsOutOfATs(t *testing.T) {
	onShops(t, func(s *shop) {
		first, endFirst := s.begin()
		s.exec(first, "UPDATE item SET n = 11 WHERE id = 1")

		second, endSecond := s.begin()
		_, err := s.db.ExecContext(second, "CALL tidy()")
		require.ErrorIs(s, err, datasource.ErrUnsupported)
		require.ErrorContains(s, err, "datasource.WithXA")
		under := datasource.WithXA(second)
		_, err = s.db.ExecContext(under, "DELETE FROM category WHERE id = 1")
		require.ErrorIs(s, err, rm.ErrLockConflict)
		tx, err := s.db.BeginTx(under, nil)
		require.NoError(s, err)
		_, err = tx.Exec("UPDATE item SET n = n + 1")
		require.NoError(s, err)
		require.ErrorIs(s, tx.Commit(), rm.ErrLockConflict)
		s.exec(under, "UPDATE other SET n = 11 WHERE id = 1")
		endSecond(true)
		endFirst(false)
		assert.Equal(s, 10, s.number("SELECT n FROM item WHERE id = 1"), "nobody was in the way of the rollback")
		assert.Equal(s, 11, s.number("SELECT n FROM other"))

		third, endThird := s.begin()
		s.exec(datasource.WithXA(third), "DELETE FROM category WHERE id = 1")
		endThird(true)
		assert.Equal(s, 1, s.number("SELECT COUNT(*) FROM item"))
	})
}

// An AT branch waits for rows that an XA branch has changed, until the XA branch's global transaction ends. It then
// works on the values that the commit or rollback has left.
func TestATKeepsOutOfABranchUnderXA(t *testing.T) {
	onShops(t, func(s *shop) {
		for _, commit := range []bool{false, true} {
			first, endFirst := s.begin()
			tx, err := s.db.BeginTx(datasource.WithXA(first), nil)
			require.NoError(s, err)
			_, err = tx.ExecContext(first, "UPDATE item SET n = 100 WHERE id = 1")
			require.NoError(s, err)
			require.NoError(s, tx.Commit())

			second, endSecond := s.begin()
			changed := make(chan error, 1)
			go func() {
				_, err := s.db.ExecContext(second, "UPDATE item SET n = n + 1 WHERE id = 1")
				changed <- err
			}()
			require.Eventually(s, func() bool {
				n, err := testenv.LockWaits(s.Context(), s.db)
				return err == nil && n > 0
			}, testTimeout, 10*time.Millisecond)
			endFirst(commit)
			require.NoError(s, <-changed)
			endSecond(true)
			assert.Equal(s, map[bool]int{false: 11, true: 101}[commit], s.number("SELECT n FROM item WHERE id = 1"))
			s.execLocally("UPDATE item SET n = 10 WHERE id = 1")
		}
	})
}

// A statement whose XA branch cannot be isolated from AT branches is refused before it changes anything, unless the
// caller passes NoIsolation.
func TestWhatCannotBeIsolated(t *testing.T) {
	for _, server := range testenv.MySQLServers() {
		t.Run(server.Name, func(t *testing.T) {
			s := openShop(t, "mysql", server.Database(t))
			s.exec(t.Context(), "CREATE PROCEDURE pay() UPDATE item SET n = 0")
			s.exec(t.Context(), "CREATE TABLE log (id INT AUTO_INCREMENT PRIMARY KEY)")
			s.exec(t.Context(), "CREATE TRIGGER seen AFTER UPDATE ON other FOR EACH ROW INSERT INTO log VALUES ()")
			s.exec(t.Context(), "CREATE VIEW items AS SELECT * FROM item")
			first, endFirst := s.begin()
			s.exec(first, "UPDATE item SET n = 11 WHERE id = 1")
			second, endSecond := s.begin()
			for statement, why := range map[string]string{
				"CALL pay()":                  "pay, which is stored in the database",
				"UPDATE other SET n = 5":      "other has a trigger",
				"UPDATE items SET n = 5":      "items is a view",
				"UPDATE mysql.user SET x = 5": "in another database",
			} {
				_, err := s.db.ExecContext(datasource.WithXA(second), statement)
				require.ErrorIs(t, err, datasource.ErrNotIsolated, statement)
				require.ErrorContains(t, err, why)
			}
			s.exec(datasource.WithXA(second, datasource.NoIsolation), "UPDATE other SET n = 5")
			endSecond(true)
			endFirst(false)
			assert.Equal(t, 5, s.number("SELECT n FROM other"))
		})
	}

	// This coordinator can report locks only for single rows, not for whole tables.
	dsn := testenv.PostgreSQL(t)
	prepared(t, "pgx", dsn)
	db, err := datasource.Open(t.Context(), &coordinator{}, datasource.Config{Driver: "pgx", DSN: dsn, AlsoXA: true})
	require.NoError(t, err)
	defer db.Close()
	_, err = db.ExecContext(datasource.WithXA(xid.NewContext(t.Context(), someXID)), "DROP TABLE undo_log")
	require.ErrorIs(t, err, rm.ErrNoTableLocks)
	require.ErrorIs(t, err, datasource.ErrNotIsolated)
}

// A table that an XA branch drops or renames is still checked for the locks of AT branches, although it no longer
// exists under that name.
func TestChangesOfTheSchemaUnderXA(t *testing.T) {
	s := openShop(t, "pgx", testenv.PostgreSQL(t))
	first, endFirst := s.begin()
	s.exec(first, "UPDATE item SET n = 11 WHERE id = 1")
	second, endSecond := s.begin()
	for _, statement := range []string{"DROP TABLE item", "ALTER TABLE item RENAME TO thing", "TRUNCATE item"} {
		_, err := s.db.ExecContext(datasource.WithXA(second), statement)
		require.ErrorIs(t, err, rm.ErrLockConflict, statement)
	}
	s.exec(datasource.WithXA(second), "ALTER TABLE other RENAME TO another")
	endFirst(false)
	endSecond(true)
	assert.Equal(t, 10, s.number("SELECT n FROM item WHERE id = 1"))
	assert.Equal(t, 10, s.number("SELECT n FROM another"))
}

// AT locks a row under the table name that its statement uses, which may be the partition or the parent table. An XA
// branch must detect the conflict if it uses the other name.
func TestPartitionsUnderXA(t *testing.T) {
	s := openShop(t, "pgx", testenv.PostgreSQL(t))
	s.exec(t.Context(), "CREATE TABLE sale (id INT PRIMARY KEY, n INT) PARTITION BY RANGE (id)")
	s.exec(t.Context(), "CREATE TABLE sale_1 PARTITION OF sale FOR VALUES FROM (0) TO (10)")
	s.execLocally("INSERT INTO sale VALUES (1, 10)")
	for _, c := range [][2]string{{"sale", "sale_1"}, {"sale_1", "sale"}} {
		first, endFirst := s.begin()
		s.exec(first, "UPDATE "+c[0]+" SET n = 11")
		second, endSecond := s.begin()
		_, err := s.db.ExecContext(datasource.WithXA(second), "UPDATE "+c[1]+" SET n = 12")
		require.ErrorIs(t, err, rm.ErrLockConflict, c)
		endSecond(false)
		endFirst(false)
		assert.Equal(t, 10, s.number("SELECT n FROM sale"))
	}
}

// Under XA, pgx's CopyFrom on the driver's own connection takes part in a global transaction. MySQL does not report
// which tables such work has changed.
func TestTheDriversOwnConnectionUnderXA(t *testing.T) {
	onShops(t, func(s *shop) {
		conn, err := s.db.Conn(s.Context())
		require.NoError(s, err)
		defer conn.Close()
		first, endFirst := s.begin()
		second, endSecond := s.begin()
		s.exec(second, "UPDATE item SET n = 11 WHERE id = 1")
		add := func(ctx context.Context, table string) error {
			return datasource.Raw(ctx, conn, func(own any) error {
				c, ok := own.(*stdlib.Conn)
				if !ok {
					return errors.New("no connection of pgx")
				}
				_, err := c.Conn().CopyFrom(ctx, pgx.Identifier{table}, []string{"id", "n"}, pgx.CopyFromRows([][]any{{8, 80}, {9, 90}}))
				return err
			})
		}
		err = add(datasource.WithXA(first), "other")
		if s.driver == "mysql" {
			require.ErrorIs(s, err, datasource.ErrNotIsolated)
		} else {
			require.NoError(s, err)
			require.ErrorIs(s, add(datasource.WithXA(first), "item"), rm.ErrLockConflict)
		}
		endFirst(false)
		endSecond(true)
		assert.Equal(s, 1, s.number("SELECT COUNT(*) FROM other"))
		assert.Equal(s, 2, s.number("SELECT COUNT(*) FROM item"))
	})
}

// Outside of a global transaction, AlsoXA changes nothing: a query returns the driver's result, and an error has the
// driver's type.
func TestAlsoXALeavesOtherWorkAlone(t *testing.T) {
	onShops(t, func(s *shop) {
		query := "SELECT n FROM item WHERE id = $1"
		refusal := error(&pgconn.PrepareError{})
		if s.driver == "mysql" {
			query = "SELECT n FROM item WHERE id = ?"
			refusal = &mysql.MySQLError{}
		}
		var n int
		require.NoError(s, s.db.QueryRowContext(s.Context(), query, 1).Scan(&n))
		assert.Equal(s, 10, n)
		assert.IsType(s, refusal, s.db.QueryRowContext(s.Context(), "SELECT n FROM missing").Scan(&n))
	})
}

// A local transaction stays in one mode, AT or XA, from its beginning to its end.
func TestScopesUnderXA(t *testing.T) {
	s := openShop(t, "pgx", testenv.PostgreSQL(t))
	s.db.SetMaxOpenConns(1)
	ctx, end := s.begin()
	tx, err := s.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = tx.ExecContext(datasource.WithXA(ctx), "UPDATE item SET n = 1")
	require.ErrorIs(t, err, datasource.ErrMismatch)
	require.NoError(t, tx.Rollback())

	prepared, err := s.db.PrepareContext(datasource.WithXA(ctx), "UPDATE item SET n = n + $1 WHERE id = $2")
	require.NoError(t, err)
	defer prepared.Close()
	tx, err = s.db.BeginTx(datasource.WithXA(ctx), nil)
	require.NoError(t, err)
	_, err = tx.StmtContext(ctx, prepared).ExecContext(ctx, 5, 1)
	require.NoError(t, err)
	one, err := tx.PrepareContext(ctx, "SELECT n FROM item WHERE id = $1")
	require.NoError(t, err)
	var n, again int
	require.NoError(t, one.QueryRowContext(ctx, 1).Scan(&n))
	require.NoError(t, tx.QueryRowContext(ctx, "SELECT n FROM item WHERE id = 1").Scan(&again))
	assert.Equal(t, []int{15, 15}, []int{n, again})
	require.NoError(t, tx.Commit())
	assert.Equal(t, 10, s.number("SELECT n FROM item WHERE id = 1"), "the branch is prepared, not committed")
	require.NoError(t, s.db.QueryRowContext(datasource.WithXA(ctx), "UPDATE item SET n = 21 WHERE id = 2 RETURNING n").Scan(&n))
	assert.Equal(t, 21, n)
	end(true)
	assert.Equal(t, 15, s.number("SELECT n FROM item WHERE id = 1"))
	assert.Equal(t, 21, s.number("SELECT n FROM item WHERE id = 2"))
	s.exec(datasource.WithXA(datasource.AllowLocal(t.Context())), "UPDATE item SET n = 16 WHERE id = 1") // outside of a global transaction
	assert.Equal(t, 16, s.number("SELECT n FROM item WHERE id = 1"))
}

// An XA branch runs on its own session. Only that session sees a table that the branch has created, and holds the
// branch's locks, so statements must be prepared there.
func TestAStatementIsPreparedInItsBranchUnderXA(t *testing.T) {
	s := openShop(t, "pgx", testenv.PostgreSQL(t))
	ctx, end := s.begin()
	tx, err := s.db.BeginTx(datasource.WithXA(ctx), nil)
	require.NoError(t, err)
	defer func() { _ = tx.Rollback() }() // after the commit it does nothing
	_, err = tx.ExecContext(ctx, "CREATE TABLE fresh (n INT)")
	require.NoError(t, err)
	insert, err := tx.PrepareContext(ctx, "INSERT INTO fresh VALUES ($1)")
	require.NoError(t, err)
	_, err = insert.ExecContext(ctx, 7)
	require.NoError(t, err)
	require.NoError(t, tx.Commit())
	end(true)
	assert.Equal(t, 7, s.number("SELECT n FROM fresh"))
}

// database/sql caches a statement with the connection on which a transaction has prepared it. A statement that was
// first prepared in an XA branch must therefore also work under AT later.
func TestAStatementOfABranchUnderXAIsUsedUnderAT(t *testing.T) {
	s := openShop(t, "pgx", testenv.PostgreSQL(t))
	s.db.SetMaxIdleConns(0)
	update, err := s.db.PrepareContext(t.Context(), "UPDATE item SET n = n + $1 WHERE id = $2")
	require.NoError(t, err)
	defer update.Close()
	s.db.SetMaxIdleConns(1)
	s.db.SetMaxOpenConns(1)
	ctx, end := s.begin()
	tx, err := s.db.BeginTx(datasource.WithXA(ctx), nil)
	require.NoError(t, err)
	_, err = tx.StmtContext(ctx, update).ExecContext(ctx, 5, 1)
	require.NoError(t, err)
	require.NoError(t, tx.Commit())
	_, err = update.ExecContext(ctx, 5, 2)
	require.NoError(t, err)
	assert.Equal(t, 35, s.number("SELECT SUM(n) FROM item WHERE id < 3"), "under AT it is committed at once")
	end(false)
	assert.Equal(t, 30, s.number("SELECT SUM(n) FROM item WHERE id < 3"))
}
