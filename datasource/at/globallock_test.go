package at_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// shortLockWaits sets short lock waits, so that lock conflicts fail quickly.
var shortLockWaits = settings{config: func(c *at.Config) { c.LockWait, c.HoldWait = 30e6, 20e6 }}

// queryer is a pool or a transaction.
type queryer interface {
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}

// locked reads a row with SELECT … FOR UPDATE.
func locked(ctx context.Context, q queryer, id int) error {
	rows, err := q.QueryContext(ctx, "SELECT n FROM stock WHERE id = ? FOR UPDATE", id)
	if err != nil {
		return err
	}
	for rows.Next() {
	}
	return rows.Close()
}

// A local transaction that respects global locks can neither change nor lock a row that an open global transaction has
// changed.
func TestWorkBesideGlobalTransactions(t *testing.T) {
	onEachDialect(t, shortLockWaits, stock, func(t *testing.T, e *env) {
		ctx := at.WithGlobalLocks(t.Context())
		global, x := e.global()
		e.exec(global, "UPDATE stock SET n = 21 WHERE id = 2")

		_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = 0 WHERE id >= 1")
		require.ErrorIs(t, err, rm.ErrLockConflict)
		require.ErrorContains(t, err, "held by "+x)
		require.ErrorIs(t, locked(ctx, e.db, 2), rm.ErrLockConflict)
		prepared, err := e.db.PrepareContext(t.Context(), "DELETE FROM stock WHERE id = ?")
		require.NoError(t, err)
		defer prepared.Close()
		_, err = prepared.ExecContext(ctx, 2)
		require.ErrorIs(t, err, rm.ErrLockConflict)

		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		require.NoError(t, locked(t.Context(), tx, 1))
		require.ErrorIs(t, locked(t.Context(), tx, 2), rm.ErrLockConflict)
		_, err = tx.Exec("UPDATE stock SET n = 11 WHERE id = 1")
		require.NoError(t, err)
		_, err = tx.Exec("UPDATE stock SET n = 0 WHERE id = 2")
		require.NoError(t, err)
		require.ErrorIs(t, tx.Commit(), rm.ErrLockConflict)
		assert.Equal(t, "10\n21\n", e.dump("SELECT n FROM stock WHERE id < 3 ORDER BY id"), "all of the local transaction is rolled back")

		_, err = e.db.ExecContext(ctx, "UPDATE stock SET n = 11 WHERE id = 1")
		require.NoError(t, err, "nobody holds this row")
		e.tc.rollback(x)
		assert.Equal(t, "11\n20\n", e.dump("SELECT n FROM stock WHERE id < 3 ORDER BY id"))
		_, err = prepared.ExecContext(ctx, 2)
		require.NoError(t, err)
		tx, err = e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.Exec("INSERT INTO stock (id, n) VALUES (2, 22)")
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
		assert.Equal(t, "22\n", e.dump("SELECT n FROM stock WHERE id = 2"))
		assert.Len(t, e.tc.asked, 1, "only the global transaction has a branch")
		assert.Equal(t, "0", e.undoRows())
		e.requireClean("stock")
	})
}

// Config.GlobalLocks makes a program respect global locks without any change to its calls.
func TestADataSourceThatRespectsGlobalLocks(t *testing.T) {
	s := settings{config: func(c *at.Config) { shortLockWaits.config(c); c.GlobalLocks = true }}
	ddl := append([]string{"CREATE TABLE journal (n INT)"}, stock...)
	onEachDialect(t, s, ddl, func(t *testing.T, e *env) {
		global, x := e.global()
		e.exec(global, "UPDATE stock SET n = 21 WHERE id = 2")
		_, err := e.db.Exec("UPDATE stock SET n = 0 WHERE id = 2")
		require.ErrorIs(t, err, rm.ErrLockConflict)
		tx, err := e.db.Begin()
		require.NoError(t, err)
		_, err = tx.Exec("INSERT INTO journal VALUES (1)") // This table has no primary key.
		require.NoError(t, err)
		_, err = tx.Exec("DELETE FROM stock WHERE id = 2")
		require.NoError(t, err)
		require.ErrorIs(t, tx.Commit(), rm.ErrLockConflict)
		assert.Empty(t, e.dump("SELECT n FROM journal"))
		_, err = e.db.Exec("INSERT INTO journal VALUES (1)")
		require.NoError(t, err)
		assert.Equal(t, "1\n", e.dump("SELECT n FROM journal"))

		// Row locks do not apply to DDL. But on MySQL, DDL would commit the surrounding local transaction.
		_, err = e.db.Exec("CREATE TABLE another (id INT PRIMARY KEY)")
		require.NoError(t, err)
		tx, err = e.db.Begin()
		require.NoError(t, err)
		_, err = tx.Exec("ALTER TABLE another ADD COLUMN n INT")
		if e.dialect == schema.MySQL {
			require.ErrorIs(t, err, sqlparse.ErrUnsupported)
			require.NoError(t, tx.Rollback())
		} else {
			require.NoError(t, err)
			require.NoError(t, tx.Commit())
		}

		e.run("INSERT INTO another (id) VALUES (1), (7)")
		_, err = e.db.Exec("UPDATE another SET id = NULL")
		require.ErrorIs(t, err, at.ErrPrimaryKeyChanged)
		require.ErrorContains(t, err, "WithoutGlobalLocks")
		e.exec(at.WithoutGlobalLocks(t.Context()), "UPDATE another SET id = id + 1")
		e.tc.commit(x)
		e.requireClean("stock")
	})
}

// The rows of a table without a primary key cannot have global locks. So a change of that table needs no lock check,
// whichever other tables it reads.
func TestChangesOfTablesWithoutKeysNeedNoGlobalLocks(t *testing.T) {
	onMySQL(t, settings{config: func(c *at.Config) { c.GlobalLocks = true }}, []string{
		"CREATE TABLE journal (entry INT, told INT)", "CREATE TABLE book (id INT PRIMARY KEY, n INT)", "INSERT INTO journal VALUES (1, 0)", "INSERT INTO book VALUES (1, 5)",
	}, func(t *testing.T, e *env) {
		for _, statement := range []string{
			"UPDATE journal JOIN book ON id = entry SET told = n", "UPDATE book JOIN journal ON id = entry SET journal.told = n + 1", "DELETE journal FROM book JOIN journal ON id = entry",
		} {
			e.exec(t.Context(), statement)
		}
		_, err := e.db.Exec("UPDATE journal JOIN book SET told = 1, n = 1")
		require.ErrorIs(t, err, meta.ErrNoPrimaryKey)
	})
}

func TestAStatementThatAlsoChangesATableWithAKeyNeedsGlobalLocks(t *testing.T) {
	e := onPostgres(t, settings{config: func(c *at.Config) { c.GlobalLocks = true }},
		"CREATE TABLE journal (entry INT)", "CREATE TABLE book (id INT PRIMARY KEY)", "INSERT INTO book VALUES (1)")
	_, err := e.db.Exec("WITH gone AS (DELETE FROM book RETURNING id) DELETE FROM journal USING gone")
	require.ErrorIs(t, err, meta.ErrNoPrimaryKey)
	e.exec(t.Context(), "WITH gone AS (DELETE FROM journal RETURNING entry) INSERT INTO journal SELECT entry + 1 FROM gone")
}

func TestScopesOfLocalTransactions(t *testing.T) {
	e := onSQLite(t, shortLockWaits, stock...)
	respecting := at.WithGlobalLocks(t.Context())
	ignoring := at.WithoutGlobalLocks(t.Context())
	global, x := e.global()

	tx, err := e.db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	_, err = tx.Exec("UPDATE stock SET n = 1 WHERE id = 2") // After this change, the transaction's scope is fixed.
	require.NoError(t, err)
	_, err = tx.ExecContext(respecting, "UPDATE stock SET n = 0 WHERE id = 1")
	require.ErrorIs(t, err, at.ErrMismatch, "its COMMIT would check nothing")
	require.NoError(t, tx.Rollback())

	tx, err = e.db.BeginTx(respecting, nil)
	require.NoError(t, err)
	_, err = tx.Exec("UPDATE stock SET n = 1 WHERE id = 2") // After this change, it cannot join a global transaction.
	require.NoError(t, err)
	_, err = tx.ExecContext(global, "UPDATE stock SET n = 0 WHERE id = 1")
	require.ErrorIs(t, err, at.ErrMismatch)
	_, err = tx.ExecContext(ignoring, "CREATE TABLE another (id INT)")
	require.NoError(t, err)
	require.NoError(t, tx.Commit())

	// The row locks of a global transaction do not block its own TCC actions.
	e.exec(global, "UPDATE stock SET n = 21 WHERE id = 2")
	try := xid.WithBranchType(global, "TCC")
	e.exec(at.WithGlobalLocks(try), "UPDATE stock SET n = 22 WHERE id = 2")
	_, err = e.db.ExecContext(respecting, "UPDATE stock SET n = 23 WHERE id = 2")
	require.ErrorIs(t, err, rm.ErrLockConflict)
	e.tc.commit(x)
	e.exec(respecting, "UPDATE stock SET n = 23 WHERE id = 2")
}

// The confirm and cancel functions of a TCC branch belong to the global transaction, so its row locks must not block
// them. Otherwise a cancel would wait for locks that are released only by the rollback that it is part of.
func TestPhaseTwoOnADataSourceThatRespectsGlobalLocks(t *testing.T) {
	s := settings{config: func(c *at.Config) { shortLockWaits.config(c); c.GlobalLocks = true }}
	onEachDialect(t, s, stock, func(t *testing.T, e *env) {
		global, x := e.global()
		e.exec(global, "UPDATE stock SET n = 21 WHERE id = 2")
		require.NoError(t, fence.CreateTable(t.Context(), e.plain, map[schema.Dialect]string{schema.MySQL: "mysql", schema.PostgreSQL: "pgx", schema.SQLite: "sqlite"}[e.dialect]))
		newFence := fence.New
		if e.dialect == schema.PostgreSQL {
			newFence = fence.NewPostgreSQL
		}
		f, err := newFence(e.db, "")
		require.NoError(t, err)
		change := func(ctx context.Context, tx *sql.Tx, n int) error {
			_, err := tx.ExecContext(ctx, "UPDATE stock SET n = n + ? WHERE id = 2", n)
			return err
		}
		plain := func(ctx context.Context, n int) error {
			_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = n + ? WHERE id = 2", n)
			return err
		}
		fenced := fence.Guard(f, fence.Action[int]{Name: "fenced", Try: change, Confirm: change, Cancel: change})
		for i, a := range []tcc.Action[int]{fenced, {Name: "plain", Try: plain, Confirm: plain, Cancel: plain}} {
			h, err := tcc.Register(t.Context(), e.tc, a)
			require.NoError(t, err)
			require.NoError(t, h.Try(global, 1), a.Name)
			branches := e.tc.branchesOf(x)
			b := branches[len(branches)-1]
			b.ApplicationData = e.tc.asked[len(e.tc.asked)-1].ApplicationData
			_, err = e.tc.resources[a.Name].Rollback(t.Context(), b)
			require.NoError(t, err, a.Name)
			require.Equal(t, fmt.Sprintln(21+2*(i+1)), e.dump("SELECT n FROM stock WHERE id = 2"))
		}
		_, err = e.db.Exec("UPDATE stock SET n = 0 WHERE id = 2")
		require.ErrorIs(t, err, rm.ErrLockConflict, "it is locked for all others")
	})
}
