package isolation

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// AT may run a statement again to check that its result did not depend on undecided rows. These tests verify that the
// second run does not harm correct programs.

func rivalsOnPostgreSQL(t *testing.T, node string, cfg datasource.Config) *rivals {
	return openRivals(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, node, cfg)
}

func (r *rivals) execAll(statements ...string) {
	for _, statement := range statements {
		_, err := r.plain.Exec(statement)
		require.NoError(r, err, statement)
	}
}

func (r *rivals) queryInt(query string) (n int) {
	require.NoError(r, r.db.QueryRow(query).Scan(&n))
	return n
}

func TestAStatementThatRunsAgainHasItsEffectsOnce(t *testing.T) {
	node := startBesideAnOutsider(t)[0] // such a node cannot prove that a result is decided
	r := rivalsOnPostgreSQL(t, node, datasource.Config{TrustedTriggers: "item.*"})
	r.execAll("CREATE TABLE audit (id serial PRIMARY KEY)",
		"CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN INSERT INTO audit DEFAULT VALUES; RETURN NEW; END$$",
		"CREATE TRIGGER note BEFORE INSERT ON item FOR EACH ROW EXECUTE FUNCTION note()")
	require.Zero(t, r.begin().count("INSERT INTO item VALUES (1, 'tea', 7, 0) ON CONFLICT (id) DO UPDATE SET sold = 5 WHERE item.sold > 3"))
	require.Equal(t, 1, r.queryInt("SELECT count(*) FROM audit"))
}

func TestAScriptThatWaitsTakesItsAdvisoryLockOnce(t *testing.T) {
	r := rivalsOnPostgreSQL(t, servertest.Start(t), datasource.Config{})
	holder := r.begin()
	require.EqualValues(t, 1, holder.count(takeTea))
	done := r.begin().startAndAwaitBlocked("SELECT pg_advisory_lock(7); " + takeTea + "; SELECT pg_advisory_unlock(7)")
	require.NoError(t, holder.Rollback(t.Context()))
	<-done
	require.Zero(t, r.queryInt("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND database = "+
		"(SELECT oid FROM pg_database WHERE datname = current_database())"))
	require.Equal(t, 1, r.queryInt("SELECT sold FROM item WHERE id = 1"))
}

func TestALongScriptOfMissesRaisesNoWarningOnASharedStore(t *testing.T) {
	r := rivalsOnPostgreSQL(t, startBesideAnOutsider(t)[0], datasource.Config{})
	caller := r.begin()
	warnings := caller.collectWarnings()
	require.Zero(t, caller.count(strings.Repeat("UPDATE tally SET n = 1 WHERE id = 1 AND n = 9;", 20)))
	require.Empty(t, warnings.Take())
}

// If the coordinator cannot prove that a result is decided, a second attempt must give the same result. This statement
// generates a new key in each attempt, so its attempts never agree.
func TestAStatementThatNamesOtherRowsInEachAttemptEnds(t *testing.T) {
	node := startBesideAnOutsider(t)[0]
	r := openRivals(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, node, datasource.Config{})
	r.execAll("CREATE TABLE ticket (id TEXT PRIMARY KEY DEFAULT (hex(randomblob(8))), seats INT CHECK (seats > 0))")
	caller := r.begin()
	warnings := caller.collectWarnings()
	ctx, cancel := context.WithTimeout(caller.ctx, patience)
	defer cancel()
	_, err := r.db.ExecContext(ctx, "INSERT INTO ticket (seats) VALUES (0) ON CONFLICT (id) DO UPDATE SET seats = 1")
	require.ErrorContains(t, err, "CHECK constraint failed")
	require.Empty(t, warnings.Take())
}

func TestWorkAfterASnapshotFailsNoMiss(t *testing.T) {
	r := rivalsOnPostgreSQL(t, servertest.Start(t), datasource.Config{})
	seller, reader := r.begin(), r.begin()
	warnings := reader.collectWarnings()
	tx, err := r.db.BeginTx(reader.ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.NoError(t, err)
	defer tx.Rollback()
	_, err = tx.ExecContext(reader.ctx, count)
	require.NoError(t, err)

	seller.count(sell)
	seller.count(sell)
	require.NoError(t, seller.Commit(t.Context()))
	require.ErrorIs(t, tx.QueryRowContext(reader.ctx, "SELECT id FROM item WHERE id = 1 AND sold > 0 FOR UPDATE").Scan(new(int)), sql.ErrNoRows)
	require.Empty(t, warnings.Take())
}

// Programs that use REPEATABLE READ retry after PostgreSQL's serialization failure, and may not handle any other error.
func TestAWrongAnswerFromASnapshotIsASerializationFailure(t *testing.T) {
	r := rivalsOnPostgreSQL(t, servertest.Start(t), datasource.Config{LockWait: patience})
	holder, buyer := r.begin(), r.begin()
	require.EqualValues(t, 1, holder.count(takeTea))
	tx, err := r.db.BeginTx(buyer.ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.NoError(t, err)
	defer tx.Rollback()
	_, err = tx.ExecContext(buyer.ctx, takeRice)
	require.NoError(t, err)
	require.NoError(t, holder.Rollback(t.Context()))

	_, err = tx.ExecContext(buyer.ctx, takeTea)
	require.ErrorIs(t, err, tm.ErrLockConflict)
	var failure *pgconn.PgError
	require.ErrorAs(t, err, &failure)
	require.Equal(t, "40001", failure.Code)
}

// If the holder has changed the row in two branches, a statement that ran at once might see the value between them.
func TestAStatementThatCannotRunAgainWaitsForACommit(t *testing.T) {
	for _, branches := range []int{1, 2} {
		r := rivalsOnPostgreSQL(t, servertest.Start(t), datasource.Config{})
		seller, waiter := r.begin(), r.begin()
		for range branches {
			seller.count(sell)
		}
		tx, err := r.db.BeginTx(waiter.ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(waiter.ctx, takeRice)
		require.NoError(t, err)

		ended := make(chan error)
		go func() {
			_, err := tx.ExecContext(waiter.ctx, "WITH taken AS ("+takeTea+" RETURNING id) "+count)
			ended <- err
		}()
		select {
		case <-r.polls:
		case err := <-ended:
			require.Fail(t, "it has not waited for the decision", err)
		}
		require.NoError(t, seller.Commit(t.Context()))
		assert.NoError(t, <-ended, "%d branches", branches)
		require.NoError(t, tx.Rollback())
	}
}

// A statement has no reservation if its row did not match a moment earlier. It must then not lock that row in the
// database, because the holder's rollback would have to wait for it.
func TestClaimsByAUniqueValueThatAllRollBackNeverMiss(t *testing.T) {
	r := rivalsOnPostgreSQL(t, servertest.Start(t), datasource.Config{LockWait: patience})
	r.execAll("CREATE TABLE visit (id serial PRIMARY KEY)")
	claim := func(v rival) (claimed int64, _ error) {
		tx, err := r.db.BeginTx(v.ctx, nil)
		if err != nil {
			return 0, err
		}
		defer tx.Rollback()
		for _, statement := range []string{"INSERT INTO visit DEFAULT VALUES", "UPDATE item SET sold = 1 WHERE sku = 'tea' AND sold = 0"} {
			result, err := tx.Exec(statement)
			if err != nil {
				return 0, err
			}
			claimed, _ = result.RowsAffected()
		}
		return claimed, tx.Commit()
	}
	for round := 0; round < 100 && !t.Failed(); round++ {
		var callers sync.WaitGroup
		for range 3 {
			callers.Go(func() {
				v := r.begin()
				claimed, err := claim(v)
				_, workErr := r.db.Exec("SELECT pg_sleep(0.003)") // lets the other callers arrive while the row is undecided
				assert.NoError(t, errors.Join(err, workErr, v.Rollback(t.Context())))
				assert.EqualValues(t, 1, claimed)
			})
		}
		callers.Wait()
	}
}

func TestLookingAheadHidesNoMigration(t *testing.T) {
	r := rivalsOnPostgreSQL(t, servertest.Start(t), datasource.Config{})
	v := r.begin()
	v.count(sell) // caches the table's schema
	elsewhere, err := sql.Open(r.driver, r.dsn)
	require.NoError(t, err)
	defer elsewhere.Close()
	_, err = elsewhere.Exec("CREATE TABLE audit (id serial PRIMARY KEY);" +
		"CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN INSERT INTO audit DEFAULT VALUES; RETURN NEW; END$$;" +
		"CREATE TRIGGER note BEFORE UPDATE ON item FOR EACH ROW EXECUTE FUNCTION note()")
	require.NoError(t, err)
	tx, err := r.db.BeginTx(v.ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	_, err = tx.Exec(count)
	require.NoError(t, err)
	_, err = tx.Exec("UPDATE item SET sold = 5 WHERE sku = 'tea' AND id IN (SELECT id FROM item FOR UPDATE SKIP LOCKED)")
	require.ErrorIs(t, err, datasource.ErrUnsupported)
}

func TestACancelledWaitForADecisionFailsItsTransaction(t *testing.T) {
	r := rivalsOnPostgreSQL(t, servertest.Start(t), datasource.Config{LockWait: patience})
	r.begin().count("UPDATE item SET sold = 1 WHERE sku = 'tea'")
	v := r.begin()
	tx, err := r.db.BeginTx(v.ctx, nil)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(v.ctx)
	go func() {
		<-r.polls
		cancel()
	}()
	_, err = tx.ExecContext(ctx, "UPDATE item SET sold = 1 WHERE sku = 'tea' AND sold = 0")
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, tx.Commit(), datasource.ErrMustRollBack)
}
