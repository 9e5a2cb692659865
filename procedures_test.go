package qiao_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
)

// forEachDatabaseWithProcedures is like forEachDatabase, but leaves out SQLite.
func forEachDatabaseWithProcedures(t *testing.T, test func(t *testing.T, driver, dsn string)) {
	forDatabases(t, map[string]func(testing.TB) string{"mysql": testenv.MariaDB, "pgx": testenv.PostgreSQL}, test)
}

// createProcedure returns the DDL of a procedure that runs one statement.
func createProcedure(driver, name, body string) string {
	if driver == "pgx" {
		return fmt.Sprintf("CREATE PROCEDURE %s() LANGUAGE sql AS '%s'", name, body)
	}
	return fmt.Sprintf("CREATE PROCEDURE %s() %s", name, body)
}

var createRefund = createProcedure("pgx", "refund", "UPDATE account SET n = n + 1 WHERE id = 0")

// barrier returns work that blocks until n goroutines have started it.
func barrier(n int) work {
	var arrived sync.WaitGroup
	arrived.Add(n)
	return func(context.Context, outbox.Execer) error {
		arrived.Done()
		arrived.Wait()
		return nil
	}
}

// localOn returns work that runs body on db, as a local write.
func localOn(db *sql.DB, body work) work {
	return func(ctx context.Context, _ outbox.Execer) error { return body(qiao.AllowLocal(ctx), db) }
}

// Each of two transactions holds a row in one database, and its cancel calls a procedure in the other database.
func TestCancelsWithProceduresInTwoDatabases(t *testing.T) {
	w := newWorld(t, impatient("pgx", testenv.PostgreSQL(t)))
	other, err := w.q.OpenDBWith(t.Context(), impatient("pgx", testenv.PostgreSQL(t)))
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	databases := []*sql.DB{w.db, other}
	for _, db := range databases {
		for _, text := range []string{
			"CREATE TABLE IF NOT EXISTS account (id INT PRIMARY KEY, n INT NOT NULL)", "INSERT INTO account VALUES (0, 0), (1, 0)", createRefund,
		} {
			require.NoError(t, localOn(db, statement(text))(ctx, nil))
		}
	}

	var ended sync.WaitGroup
	awaitOther := barrier(2)
	for i, db := range databases {
		hold := func(ctx context.Context, _ outbox.Execer) error { return add(1, 5)(ctx, db) }
		refund := localOn(databases[1-i], statement("CALL refund()"))
		order := w.runToEnd(t, hold, w.try(w.action(false, nothing, nothing, refund)), awaitOther, decline)
		ended.Go(func() { assert.Equal(t, errDeclined, order(ctx, w.db)) })
	}
	ended.Wait()
	for _, db := range databases {
		var total int
		require.NoError(t, db.QueryRow("SELECT sum(n) FROM account").Scan(&total))
		assert.Equal(t, 1, total)
	}
}

// Records of ended transactions can pile up in undo_log. They must neither hide a holder nor count as one.
func TestAProcedureFindsTheHoldersInALongUndoLog(t *testing.T) {
	dsn := testenv.PostgreSQL(t)
	w := newWorld(t, impatient("pgx", dsn))
	w.setUp(t, "INSERT INTO account VALUES (0, 0)", createRefund)
	rollBack := w.hold(t, add(0, 5))
	plain, err := sql.Open("pgx", dsn)
	require.NoError(t, err)
	defer plain.Close()
	_, err = plain.Exec(`INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified)
		SELECT i, $1::text || ':' || (i % 3 + 1), context, rollback_info, 0, log_created, log_modified FROM undo_log, generate_series(1, 2100) AS i`, w.coordinator.Address)
	require.NoError(t, err)

	assert.ErrorIs(t, w.inStep(t, statement("CALL refund()")), qiao.ErrLockConflict)
	rollBack()
	assert.NoError(t, w.inStep(t, statement("CALL refund()")))
	assert.Equal(t, 1, w.balance(t, 0))
}
