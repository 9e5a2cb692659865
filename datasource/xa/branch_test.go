package xa_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// TestOnOneDatabase runs the checks that can share a database, because they change nothing but the balances.
func TestOnOneDatabase(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		for _, part := range []struct {
			name string
			run  func(*testing.T, *env)
		}{
			{"Branches", checkBranches},
			{"RollbackByTheUser", checkRollbackByTheUser},
			{"CancelledBranch", checkCancelledBranch},
			{"RefusedRegistration", checkRefusedRegistration},
			{"QueriesAlone", checkQueriesAlone},
			{"ReadOnlyBranch", checkReadOnlyBranch},
			{"Mismatch", checkMismatch},
			{"Isolation", checkIsolation},
			{"BranchesOfOthers", checkBranchesOfOthers},
			{"CommitDuringPhaseOne", checkCommitDuringPhaseOne},
		} {
			t.Run(part.name, func(t *testing.T) {
				defer func(whole *testing.T) { e.t = whole }(e.t)
				e.t = t
				e.tc.refuse = nil
				_, err := e.plain.Exec("UPDATE account SET balance = 100")
				require.NoError(t, err)
				part.run(t, e)
			})
		}
	})
}

// Each local transaction and each autocommit statement is one branch. Its changes are invisible until phase two. A
// phase-two request may arrive twice.
func checkBranches(t *testing.T, e *env) {
	ctx, x := e.beginGlobal()
	e.change(ctx, 1, -10)
	e.exec(ctx, "UPDATE account SET balance = balance + 10 WHERE id = 2")
	require.Len(t, e.tc.branchesOf(x), 2)
	require.Len(t, e.inDoubt(x), 2)
	assert.Equal(t, "100 100 100", e.balances())
	e.commit(x)
	e.commit(x)
	assert.Equal(t, "90 110 100", e.balances())
	require.Empty(t, e.inDoubt(x))

	ctx, x = e.beginGlobal()
	e.change(ctx, 1, -10)
	e.exec(ctx, "UPDATE account SET balance = balance + 10 WHERE id = 2")
	e.rollback(x)
	e.rollback(x)
	assert.Equal(t, "90 110 100", e.balances())
	require.Empty(t, e.inDoubt(x))
	e.requireClean()
}

// A session that has finished its branch returns to the pool, so the number of connections does not grow with the
// number of branches.
func TestSessionsAreUsedAgain(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		e.db.SetMaxOpenConns(1)
		seen := map[int]bool{}
		query := "SELECT CONNECTION_ID()"
		if e.dialect == schema.PostgreSQL {
			query = "SELECT pg_backend_pid()"
		}
		for range 20 {
			ctx, x := e.beginGlobal()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			var session int
			require.NoError(t, tx.QueryRowContext(ctx, query).Scan(&session))
			seen[session] = true
			s, err := tx.PrepareContext(ctx, "UPDATE account SET balance = balance + 1 WHERE id = 1")
			require.NoError(t, err)
			_, err = s.ExecContext(ctx)
			require.NoError(t, err)
			require.NoError(t, tx.Commit())
			e.commit(x)
		}
		assert.Len(t, seen, 1)
		assert.Equal(t, "120 100 100", e.balances())
	})
}

func checkRollbackByTheUser(t *testing.T, e *env) {
	ctx, x := e.beginGlobal()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
	require.NoError(t, err)
	require.NoError(t, tx.Rollback())
	assert.Equal(t, protocol.BranchPhaseOneFailed, e.tc.reported(e.onlyBranch(x).ID))
	e.rollback(x) // the report was lost
	e.requireClean()
	assert.Equal(t, "100 100 100", e.balances())
}

// When the context of BeginTx ends, the branch is rolled back, whether database/sql or Commit notices that first.
func checkCancelledBranch(t *testing.T, e *env) {
	ctx, x := e.beginGlobal()
	cancelled, cancel := context.WithCancel(ctx)
	tx, err := e.db.BeginTx(cancelled, nil)
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
	require.NoError(t, err)
	cancel()
	require.Error(t, tx.Commit())
	e.requireClean()
	e.rollback(x)
	assert.Equal(t, "100 100 100", e.balances())
}

func checkRefusedRegistration(t *testing.T, e *env) {
	ctx, x := e.beginGlobal()
	e.tc.refuse = rm.ErrNotActive
	_, err := e.db.BeginTx(ctx, nil)
	require.ErrorIs(t, err, rm.ErrNotActive)
	_, err = e.db.ExecContext(ctx, "UPDATE account SET balance = 0")
	require.ErrorIs(t, err, rm.ErrNotActive)
	require.Empty(t, e.tc.branchesOf(x))
	e.requireClean()
}

// An autocommit query creates a branch only if it locks rows or writes.
func checkQueriesAlone(t *testing.T, e *env) {
	create := "CREATE FUNCTION spend() RETURNS INT MODIFIES SQL DATA DETERMINISTIC BEGIN UPDATE account SET balance = 0 WHERE id = 3; RETURN 7; END"
	if e.dialect == schema.PostgreSQL {
		create = "CREATE FUNCTION spend() RETURNS INT LANGUAGE SQL AS $$ UPDATE account SET balance = 0 WHERE id = 3; SELECT 7 $$"
	}
	e.exec(t.Context(), create)
	ctx, x := e.beginGlobal()
	var n int
	require.NoError(t, e.db.QueryRowContext(ctx, "SELECT balance FROM account WHERE id = 1").Scan(&n))
	assert.Equal(t, 100, n)
	require.Empty(t, e.tc.branchesOf(x))

	require.NoError(t, e.db.QueryRowContext(ctx, "SELECT balance FROM account WHERE id = 1 FOR UPDATE").Scan(&n))
	require.Len(t, e.tc.branchesOf(x), 1)
	require.NoError(t, e.db.QueryRowContext(ctx, "SELECT spend()").Scan(&n))
	assert.Equal(t, 7, n)
	require.Len(t, e.tc.branchesOf(x), 2)
	assert.Equal(t, "100 100 100", e.balances())
	e.commit(x)
	assert.Equal(t, "100 100 0", e.balances())
	e.requireClean()
}

// On PostgreSQL, a branch that wrote nothing is finished in phase one.
func checkReadOnlyBranch(t *testing.T, e *env) {
	ctx, x := e.beginGlobal()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	var n int
	require.NoError(t, tx.QueryRowContext(ctx, "SELECT SUM(balance) FROM account").Scan(&n))
	require.NoError(t, tx.Commit())
	if e.dialect == schema.PostgreSQL {
		assert.Equal(t, protocol.BranchPhaseOneRDONLY, e.tc.reported(e.onlyBranch(x).ID))
		require.Empty(t, e.inDoubt(x))
	}
	e.commit(x) // the report was lost
	e.requireClean()

	ctx, x = e.beginGlobal()
	tx, err = e.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	require.NoError(t, err)
	require.NoError(t, tx.QueryRowContext(ctx, "SELECT SUM(balance) FROM account").Scan(&n))
	require.NoError(t, tx.Commit())
	require.Empty(t, e.tc.branchesOf(x))
	e.requireClean()
}

// The application keeps a sql.Conn after it has prepared a branch. Later statements on that connection must not run in
// the transaction of another user of the session.
func TestAConnectionThatIsKept(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		kept, err := e.db.Conn(t.Context())
		require.NoError(t, err)
		defer func() { _ = kept.Close() }() // it may be closed already
		later, err := kept.PrepareContext(t.Context(), "UPDATE account SET balance = balance + 1 WHERE id = 3")
		require.NoError(t, err)
		ctx, x := e.beginGlobal()
		_, err = kept.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 1")
		require.NoError(t, err)
		e.commit(x)
		other, err := e.db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		_, err = other.ExecContext(t.Context(), "UPDATE account SET balance = 0 WHERE id = 2")
		require.NoError(t, err)
		_, kept1 := later.ExecContext(t.Context())
		_, kept2 := kept.ExecContext(t.Context(), "UPDATE account SET balance = balance + 1 WHERE id = 3")
		require.NoError(t, other.Rollback())
		require.NoError(t, kept1)
		require.NoError(t, kept2)
		require.Equal(t, "90 100 102", e.balances())
		_ = later.Close() // like its connection, it may be closed already
	})
}

// When a session ends, MariaDB forgets its prepared branch if the branch wrote nothing, and then reports it as rolled
// back.
func TestReadOnlyBranchOfAClosedSession(t *testing.T) {
	onMySQL(t, xa.Config{Hold: -1}, func(t *testing.T, e *env) {
		for _, end := range []func(string){e.commit, e.rollback} {
			ctx, x := e.beginGlobal()
			var n int
			require.NoError(t, e.db.QueryRowContext(ctx, "SELECT balance FROM account WHERE id = 1 FOR UPDATE").Scan(&n))
			end(x)
			require.Empty(t, e.inDoubt(x))
		}
		e.requireClean()
	})
}

// Statements that would end the branch are refused with a remedy. The branch stays usable, except on PostgreSQL if the
// server itself has refused the statement.
func TestStatementsThatEndTheTransaction(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		statements := []string{"CREATE TABLE other (id INT)", "COMMIT", "BEGIN", "XA END 'a'", "/* x */ xa end 'a'", "ALTER TABLE account ADD COLUMN more INT"}
		if e.dialect == schema.PostgreSQL {
			statements = []string{
				"COMMIT", "/* x */ commit work", "ROLLBACK", "rollback and chain", "END", "ABORT", "BEGIN", "START TRANSACTION",
				"PREPARE TRANSACTION 'a'", "UPDATE account SET balance = 1; COMMIT", "SELECT ';' ; END",
			}
		}
		for _, statement := range statements {
			ctx, x := e.beginGlobal()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, "UPDATE account SET balance = balance + 1 WHERE id = 1")
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, statement)
			require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
			require.NoError(t, tx.Commit(), statement)
			e.rollback(x)
			_, err = e.db.ExecContext(ctx, statement)
			require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
		}
		assert.Equal(t, "100 100 100", e.balances())
		e.requireClean()

		ctx, x := e.beginGlobal()
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		for _, statement := range []string{
			"UPDATE account SET balance = 0 WHERE id = 1", "SAVEPOINT a", "UPDATE account SET balance = 0 WHERE id = 2", "ROLLBACK TO SAVEPOINT a",
		} {
			_, err = tx.ExecContext(ctx, statement)
			require.NoError(t, err, statement)
		}
		require.NoError(t, tx.Commit())
		e.commit(x)
		assert.Equal(t, "0 100 100", e.balances())
	})
}

// After a failed statement, PostgreSQL handles PREPARE TRANSACTION by rolling back, and reports no error.
func TestPreparingAnAbortedTransaction(t *testing.T) {
	e := openPostgres(t, xa.Config{})
	ctx, x := e.beginGlobal()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "INSERT INTO account VALUES (1, 1)")
	require.Error(t, err)
	require.ErrorContains(t, tx.Commit(), "aborted")
	assert.Equal(t, protocol.BranchPhaseOneFailed, e.tc.reported(e.onlyBranch(x).ID))
	e.rollback(x)
	e.requireClean()

	ctx, x = e.beginGlobal()
	tx, err = e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "CREATE TEMPORARY TABLE passing (id INT)")
	require.NoError(t, err)
	require.ErrorIs(t, tx.Commit(), sqlparse.ErrUnsupported)
	e.rollback(x)
	e.requireClean()

	ctx, x = e.beginGlobal()
	rows, err := e.db.QueryContext(ctx, "UPDATE account SET balance = balance + 1 RETURNING id")
	require.NoError(t, err)
	count := 0
	for rows.Next() {
		count++
	}
	require.NoError(t, rows.Close())
	assert.Equal(t, 3, count)
	e.commit(x)
	assert.Equal(t, "101 101 101", e.balances())
}

// A deadlock rolls the branch back, so Commit returns an error.
func TestDeadlock(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		ctx, x := e.beginGlobal()
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		other, err := e.plain.Begin()
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0 WHERE id = 1")
		require.NoError(t, err)
		// The other transaction changes more rows, so that the database picks the branch as the victim.
		_, err = other.Exec("UPDATE account SET balance = balance + 1 WHERE id > 1")
		require.NoError(t, err)
		failed := make(chan error, 1)
		go func() {
			_, err := other.Exec("UPDATE account SET balance = balance + 1 WHERE id = 1")
			failed <- err
		}()
		_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0 WHERE id = 2")
		if err == nil { // the other transaction was the victim
			require.Error(t, <-failed)
			require.NoError(t, other.Rollback())
			require.NoError(t, tx.Commit())
		} else {
			require.Error(t, tx.Commit())
			assert.Equal(t, protocol.BranchPhaseOneFailed, e.tc.reported(e.onlyBranch(x).ID))
			require.NoError(t, <-failed)
			require.NoError(t, other.Rollback())
		}
		e.rollback(x)
		assert.Equal(t, "100 100 100", e.balances())
		e.requireClean()
	})
}

func checkMismatch(t *testing.T, e *env) {
	ctx, _ := e.beginGlobal()
	tx, err := e.db.Begin()
	require.NoError(t, err)
	_, err = tx.Exec("UPDATE account SET balance = 1")
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
	require.ErrorIs(t, err, xa.ErrMismatch)
	require.NoError(t, tx.Rollback())
	other, x := e.beginGlobal()
	tx, err = e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = tx.ExecContext(other, "UPDATE account SET balance = 0")
	require.ErrorIs(t, err, xa.ErrMismatch)
	_, err = tx.Exec("UPDATE account SET balance = 0") //nolint // without a context, the statement belongs to the global transaction of tx
	require.NoError(t, err)
	require.NoError(t, tx.Rollback())
	require.Empty(t, e.tc.branchesOf(x))
	e.requireClean()
}

func checkIsolation(t *testing.T, e *env) {
	ctx, x := e.beginGlobal()
	tx, err := e.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelSerializable})
	require.NoError(t, err)
	if e.dialect == schema.PostgreSQL {
		var level string
		require.NoError(t, tx.QueryRowContext(ctx, "SHOW transaction_isolation").Scan(&level))
		assert.Equal(t, "serializable", level)
	} else { // on MySQL, a plain read takes locks only at the level SERIALIZABLE
		var id int
		require.NoError(t, tx.QueryRowContext(ctx, "SELECT id FROM account WHERE id = 1").Scan(&id))
		require.Error(t, e.plain.QueryRowContext(ctx, "SELECT id FROM account WHERE id = 1 FOR UPDATE NOWAIT").Scan(&id))
	}
	_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
	require.NoError(t, err)
	require.NoError(t, tx.Commit())
	e.rollback(x)
	_, err = e.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelLinearizable})
	require.ErrorContains(t, err, "isolation level")
	e.requireClean()
}
