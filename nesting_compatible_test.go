package qiao_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// This file tests that protecting steps and TCC functions does not break the programs that need no protection.

func TestStepsAndActionsRunAnySQL(t *testing.T) {
	type sqlCase struct {
		name, text string // text adds 10 to the sum of the table other
		schema     []string
		refusal    error // the error of the statement in a Run, which could not undo it
	}
	keyed := func(more ...string) []string {
		return append([]string{"CREATE TABLE other (id INT PRIMARY KEY, n INT)"}, more...)
	}
	const update = "UPDATE other SET n = n + 10"
	common := []sqlCase{
		{"keyless table", update, []string{"CREATE TABLE other (id INT, n INT)"}, datasource.ErrNoPrimaryKey},
	}
	const movingUpsert = "INSERT INTO other SELECT max(id), 0 FROM other WHERE true ON CONFLICT (id) DO UPDATE SET id = excluded.id + 1, n = other.n + 10"
	special := map[string][]sqlCase{
		"sqlite": {
			{"script", "CREATE TABLE IF NOT EXISTS extra (n INT); " + update, keyed(), datasource.ErrUnsupported},
			{"upsert", movingUpsert, keyed(), datasource.ErrPrimaryKeyChanged},
		},
		"mysql": {
			{"procedure", "CALL bump()", keyed("CREATE PROCEDURE bump() " + update), datasource.ErrUnsupported},
			{"function", "SELECT bumped()", keyed("CREATE FUNCTION bumped() RETURNS INT DETERMINISTIC BEGIN " + update + "; RETURN 1; END"), datasource.ErrUnsupported},
			{"changed key", update + ", id = n", keyed(), datasource.ErrPrimaryKeyChanged},
			{"MyISAM", update, keyed("ALTER TABLE other ENGINE = MyISAM"), datasource.ErrUnsupported},
			{"upsert", "INSERT INTO other (id, n) VALUES (FLOOR(RAND() * 1e9), 0) ON DUPLICATE KEY UPDATE id = VALUES(id), n = n + 10",
				keyed("ALTER TABLE other ADD u INT NOT NULL DEFAULT 1 UNIQUE"), datasource.ErrPrimaryKeyChanged},
		},
		"pgx": {
			{"procedure", "CALL bump()", keyed("CREATE PROCEDURE bump() LANGUAGE sql AS '" + update + "'"), datasource.ErrUnsupported},
			{"function", "SELECT bumped()", keyed("CREATE FUNCTION bumped() RETURNS void LANGUAGE sql AS '" + update + "'"), datasource.ErrUnsupported},
			{"upsert", movingUpsert, keyed(), datasource.ErrPrimaryKeyChanged},
		},
	}
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, qiao.DBConfig{Driver: driver, DSN: dsn})
		for _, c := range append(special[driver], common...) {
			t.Run(c.name, func(t *testing.T) {
				w.setUp(t, "DROP TABLE IF EXISTS other")
				w.setUp(t, c.schema...)
				w.setUp(t, "INSERT INTO other (id, n) VALUES (1, 0)")
				row := w.newRow(t)
				unusual := statement(c.text)
				prepared := func(ctx context.Context, _ outbox.Execer) error {
					s, err := w.db.PrepareContext(ctx, c.text)
					if err != nil {
						return err
					}
					_, err = s.ExecContext(ctx)
					return errors.Join(err, s.Close())
				}
				allStyles := sequence(unusual, prepared, w.localTx(unusual, add(row, 1), unusual))
				require.NoError(t, w.inStep(t, allStyles))
				require.ErrorIs(t, w.inStep(t, w.run(unusual)), c.refusal)
				require.NoError(t, w.runToEnd(t, w.try(w.action(true, unusual, unusual, nothing)))(t.Context(), w.db))
				assert.Equal(t, 60, w.number(t, "SELECT sum(n) FROM other"))
				assert.Equal(t, 1, w.balance(t, row))
			})
		}
	})
}

func TestAStepRunsAStatementThatIsRefusedAfterItHasRun(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		table := `"a:b"` // Lock keys cannot hold this name.
		if driver == "mysql" {
			table = "`a:b`"
		}
		w.setUp(t, "CREATE TABLE "+table+" (id INT PRIMARY KEY, n INT)", "INSERT INTO "+table+" VALUES (1, 0)")
		update := statement("UPDATE " + table + " SET n = n + 1")
		require.NoError(t, w.inStep(t, sequence(update, w.localTx(update, update))))
		assert.Equal(t, 3, w.number(t, "SELECT n FROM %s", table))
		assert.Contains(t, w.log.String(), "without regard to global locks")
	})
}

func TestStepsControlTheirConnections(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		row := w.newRow(t)
		onOneConn := func(parts ...work) work {
			return func(ctx context.Context, _ outbox.Execer) error {
				conn, err := w.db.Conn(ctx)
				if err != nil {
					return err
				}
				return errors.Join(sequence(parts...)(ctx, conn), conn.Close())
			}
		}
		byText := sequence(statement("BEGIN"), add(row, 1), statement("ROLLBACK"))
		require.NoError(t, w.inStep(t, onOneConn(byText)))
		require.ErrorIs(t, w.inStep(t, w.run(onOneConn(byText))), datasource.ErrUnsupported)
		require.NoError(t, w.inStep(t, w.localTx(statement("SAVEPOINT s"), add(row, 1), statement("ROLLBACK TO SAVEPOINT s"))))
		assert.Zero(t, w.balance(t, row))

		onPool := func(ctx context.Context, _ outbox.Execer) error { return add(row, 1)(ctx, w.db) }
		require.NoError(t, w.inStep(t, w.localTx(statement("SELECT 1"), onPool)), "a transaction that only reads takes no write lock")

		if query := map[string]string{"mysql": "SELECT ROW_COUNT()", "sqlite": "SELECT changes()"}[driver]; query != "" {
			var count int
			counted := w.localTx(add(row, 1), add(row, 1), func(ctx context.Context, tx outbox.Execer) error {
				return tx.(*sql.Tx).QueryRowContext(ctx, query).Scan(&count)
			})
			require.NoError(t, w.inStep(t, counted))
			assert.Equal(t, 1, count)
		}

		defer w.hold(t, add(row, 1))()
		assert.ErrorIs(t, w.inStep(t, onOneConn(statement("BEGIN"), statement("ROLLBACK"), add(row, 1))), qiao.ErrLockConflict)
		assert.ErrorIs(t, w.inStep(t, statement("UPDATE account SET id = id + 1000")), qiao.ErrLockConflict)
		assert.ErrorIs(t, w.inStep(t, func(ctx context.Context, _ outbox.Execer) error {
			return w.localTx(func(_ context.Context, tx outbox.Execer) error { return add(row, 1)(ctx, tx) })(t.Context(), w.db)
		}), qiao.ErrLockConflict, "a transaction that begins without the context")
	})
}

func TestActionsChangeRowsOfTheirOwnTransaction(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		for end, want := range map[bool]int{false: 111, true: 0} {
			row := w.newRow(t)
			a := w.action(false, w.remote(add(row, 10)), w.remote(add(row, 100)), w.remote(add(row, -10)))
			err := w.runToEnd(t, add(row, 1), w.try(a), failIf(end))(t.Context(), w.db)
			assert.Equal(t, end, err != nil, err)
			assert.Equal(t, want, w.balance(t, row))
		}
	})
}

func TestStepsShareCounters(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		cfg := impatient(driver, dsn)
		cfg.Counters = "account.n"
		w := newWorld(t, cfg)
		row := w.newRow(t)
		debit := statement(fmt.Sprint("UPDATE account SET n = n - 1 WHERE id = ", row))
		rollBack := w.hold(t, debit)
		assert.NoError(t, w.inStep(t, sequence(debit, add(row, 10), w.localTx(debit, add(row, 10)))))
		rollBack()
		assert.Equal(t, 18, w.balance(t, row))

		defer w.hold(t, statement("UPDATE account SET n = 5"))()
		assert.ErrorIs(t, w.inStep(t, debit), qiao.ErrLockConflict)
	})
}

func TestAStepWritesWhileTheCoordinatorIsDown(t *testing.T) {
	w := newWorld(t, impatient("sqlite", testenv.SQLite(t)))
	row := w.newRow(t)
	stop := func(context.Context, outbox.Execer) error {
		err := w.coordinator.Close()
		assert.Eventually(t, func() bool { return !w.q.Connected() }, time.Minute, time.Millisecond)
		return err
	}
	require.NoError(t, w.codeSaga(w.standalone, w.localTx(add(row, 1), stop), nothing, add(row, 1))(t.Context(), w.db))
	assert.Equal(t, 2, w.balance(t, row))
	assert.NotContains(t, w.log.String(), "without regard to global locks", "the undo log shows that the row is free")

	inStep := xid.WithBranchType(xid.NewContext(t.Context(), xid.New(w.coordinator.Address, 1)), xid.TypeSaga)
	ctx, cancel := context.WithTimeout(inStep, 50*time.Millisecond)
	defer cancel()
	require.ErrorContains(t, w.run(add(row, 1))(ctx, w.db), "begin global transaction", "Run refuses, because it could not roll back")
	assert.Equal(t, 2, w.balance(t, row))
}

func TestAStepBlocksNoRollbackWhileTheCoordinatorIsDown(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		cfg := impatient(driver, dsn)
		cfg.Counters = "account.n"
		w := newWorld(t, cfg)
		free, held, debited := w.newRow(t), w.newRow(t), w.newRow(t)
		w.setUp(t, "CREATE TABLE seat (id INT PRIMARY KEY, hall INT, place INT, price INT, UNIQUE (hall, place))", "INSERT INTO seat VALUES (1, 1, 1, 0), (3, 3, 3, 0)")
		w.hold(t, sequence(add(held, 10), add(debited, -1), statement("UPDATE seat SET place = 2 WHERE id = 1")))
		require.NoError(t, w.coordinator.Close())
		require.Eventually(t, func() bool { return !w.q.Connected() }, time.Minute, time.Millisecond)
		inStep := func(timeout time.Duration, body work) error {
			return w.codeSaga(w.standalone, func(ctx context.Context, db outbox.Execer) error {
				ctx, cancel := context.WithTimeout(ctx, timeout)
				defer cancel()
				return body(ctx, db)
			}, nothing, nothing)(t.Context(), w.db)
		}

		harmless := sequence(add(free, 1), add(debited, 3), add(-1 /* no such row */, 1), statement("UPDATE seat SET price = 9 WHERE id = 3"))
		assert.NoError(t, inStep(10*time.Second, sequence(harmless, w.localTx(harmless))))
		for _, harmful := range []work{
			add(held, 1),
			statement("INSERT INTO seat VALUES (2, 1, 1, 0)"),
			w.localTx(add(free, 1), add(held, 1)),
			statement(fmt.Sprint("UPDATE account SET id = -id WHERE id = ", held)),
			statement(fmt.Sprint("UPDATE account SET n = 0 WHERE id = ", debited)),
		} {
			assert.Error(t, inStep(200*time.Millisecond, harmful))
		}
		assert.Equal(t, []int{2, 10, 5}, []int{w.balance(t, free), w.balance(t, held), w.balance(t, debited)})
	})
}

func TestTheUndoLogAnswersForPartitionsAndSnapshots(t *testing.T) {
	w := newWorld(t, impatient("pgx", testenv.PostgreSQL(t)))
	w.setUp(t, "CREATE TABLE event (day INT PRIMARY KEY) PARTITION BY RANGE (day)", "CREATE TABLE event_0 PARTITION OF event DEFAULT",
		"CREATE TABLE member (id INT PRIMARY KEY, name TEXT, live BOOL, n INT)", "CREATE UNIQUE INDEX ON member (name) WHERE live",
		"INSERT INTO member VALUES (1, 'ann', true, 0)")
	row := w.newRow(t)
	err := w.codeSaga(w.standalone, func(ctx context.Context, db outbox.Execer) error {
		txCtx, cancel := context.WithCancel(ctx)
		defer cancel()
		tx, err := w.db.BeginTx(txCtx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		if err != nil {
			return err
		}
		assert.NoError(t, statement("SELECT n FROM account")(ctx, tx))
		w.hold(t, sequence(statement("DELETE FROM account"), statement("UPDATE member SET n = 1")))
		assert.NoError(t, w.coordinator.Close())
		assert.Eventually(t, func() bool { return !w.q.Connected() }, time.Minute, time.Millisecond)

		assert.NoError(t, statement("INSERT INTO event VALUES (1)")(ctx, db))
		assert.NoError(t, statement("INSERT INTO member VALUES (2, 'bob', true, 0)")(ctx, db))
		assert.NoError(t, statement(fmt.Sprintf("INSERT INTO account VALUES (%d, 5)", row))(ctx, tx))
		time.AfterFunc(time.Second, cancel) // ends the wait for the coordinator
		return tx.Commit()
	}, nothing, nothing)(t.Context(), w.db)
	assert.Error(t, err)
	assert.Zero(t, w.number(t, "SELECT count(*) FROM account"))
}

func TestStepsIgnoreGlobalLocksOnlyOnRequest(t *testing.T) {
	cfg := impatient("sqlite", testenv.SQLite(t))
	w := newWorld(t, cfg)
	row := w.newRow(t)
	defer w.hold(t, add(row, 1))()
	harmless := sequence(add(row, 10), add(row, -10))
	require.NoError(t, w.inStep(t, func(ctx context.Context, db outbox.Execer) error {
		return harmless(datasource.WithoutGlobalLocks(ctx), db)
	}))

	lax, err := client.Open(t.Context(), client.Config{ApplicationID: "lax", Addresses: []string{w.coordinator.Address}, Without: client.StrictWrites})
	require.NoError(t, err)
	defer func() { assert.NoError(t, lax.Close(t.Context())) }()
	db, err := datasource.Open(t.Context(), lax.RM(), cfg)
	require.NoError(t, err)
	defer db.Close()
	require.ErrorIs(t, w.inStep(t, func(ctx context.Context, _ outbox.Execer) error { return harmless(ctx, db) }), tm.ErrLockConflict)
}

func TestRunInAStep(t *testing.T) {
	w := newWorld(t, impatient("sqlite", testenv.SQLite(t)))
	t.Run("shows the XID of the saga", func(t *testing.T) {
		var ofStep, ofRun, ofCallee, resumed string
		row := w.newRow(t)
		resume := func(ctx context.Context, db outbox.Execer) error {
			outside, suspended := tm.Suspend(ctx)
			inside, cancel := suspended.Resume(outside)
			defer cancel()
			return sequence(readXID(&resumed), add(row, 1), decline)(inside, db)
		}
		require.ErrorIs(t, w.inStep(t, sequence(readXID(&ofStep), w.run(readXID(&ofRun), w.remote(readXID(&ofCallee)), resume))), errDeclined)
		assert.Equal(t, []string{ofStep, ofStep, ofStep}, []string{ofRun, ofCallee, resumed})
		assert.Zero(t, w.balance(t, row))
	})
	t.Run("uses the fence", func(t *testing.T) {
		row := w.newRow(t)
		fenced := func(ctx context.Context, _ outbox.Execer) error {
			return w.fence.Step(ctx, "key", "add", func(ctx context.Context, tx *sql.Tx) error { return add(row, 10)(ctx, tx) })
		}
		require.NoError(t, w.inStep(t, w.run(add(row, 1), fenced, fenced)))
		assert.Equal(t, 11, w.balance(t, row))
	})
	t.Run("has the time of the step", func(t *testing.T) {
		var deadline time.Time
		require.NoError(t, w.inStep(t, w.run(func(ctx context.Context, _ outbox.Execer) error {
			deadline, _ = ctx.Deadline()
			return nil
		})))
		assert.Greater(t, time.Until(deadline), time.Minute)
	})
	t.Run("names the remedy for a deadlock, and does not repeat its function unasked", func(t *testing.T) {
		calls := 0
		err := w.inStep(t, w.run(func(context.Context, outbox.Execer) error {
			calls++
			return tm.ErrDeadlock
		}))
		assert.ErrorIs(t, err, tm.ErrDeadlock)
		assert.ErrorContains(t, err, "tm.Supports")
		assert.Equal(t, 1, calls)
	})
	t.Run("refuses a write that it cannot undo", func(t *testing.T) {
		row := w.newRow(t)
		err := w.inStep(t, w.run(statement(fmt.Sprint("UPDATE account SET id = NULL WHERE id = ", row))))
		assert.ErrorIs(t, err, datasource.ErrPrimaryKeyChanged)
		assert.NotErrorIs(t, err, tm.ErrHeuristic)
		assert.Equal(t, 1, w.number(t, "SELECT count(*) FROM account WHERE id = %d", row))
	})
	for propagation, kept := range map[tm.Propagation]int{
		tm.Required: 0, tm.RequiresNew: 0, tm.Nested: 0, tm.Mandatory: 0, tm.Never: 0, tm.Supports: 1, tm.NotSupported: 1,
	} {
		t.Run(propagation.String(), func(t *testing.T) {
			if propagation == tm.Nested { // Its request to roll the saga back waits some seconds for the step.
				testenv.Integration(t)
			}
			row := w.newRow(t)
			failing := func(ctx context.Context, db outbox.Execer) error {
				return w.q.RunWith(ctx, qiao.Options{Propagation: propagation}, func(ctx context.Context) error {
					return sequence(add(row, 1), decline)(ctx, db)
				})
			}
			require.Error(t, w.inStep(t, failing))
			rollBack := w.hold(t, add(row, 10))
			require.Error(t, w.inStep(t, failing))
			rollBack()
			assert.Equal(t, kept, w.balance(t, row))
		})
	}
}

func TestRunInAStepUnderXA(t *testing.T) {
	w := newWorld(t, qiao.DBConfig{Driver: "mysql", DSN: testenv.MariaDB(t), Mode: datasource.XA})
	row := w.newRow(t)
	require.NoError(t, w.inStep(t, sequence(w.run(w.localTx(add(row, 1), add(row, 1))), add(row, 1))))
	require.ErrorIs(t, w.inStep(t, w.run(add(row, 10), decline)), errDeclined)
	require.NoError(t, w.inStep(t, w.run(add(row, 10), add(row, 10))))
	assert.Equal(t, 23, w.balance(t, row))
}

func TestStepsOnNativePgx(t *testing.T) {
	cfg := impatient("pgx", testenv.PostgreSQL(t))
	w := newWorld(t, cfg)
	replica := connect(t, qiao.Config{Addresses: []string{w.coordinator.Address}})
	require.Eventually(t, replica.Connected, time.Minute, time.Millisecond)
	pool, err := qiaopgx.Open(t.Context(), replica.Client().RM(), cfg)
	require.NoError(t, err)
	defer pool.Close()
	row := w.newRow(t)
	const update = "UPDATE account SET n = n + 1 WHERE id = @id"
	id := pgx.NamedArgs{"id": row}
	for name, write := range map[string]work{
		"statement": func(ctx context.Context, _ outbox.Execer) error {
			_, err := pool.Exec(ctx, update, id)
			return err
		},
		"batch": func(ctx context.Context, _ outbox.Execer) error {
			var batch pgx.Batch
			batch.Queue("DO 'BEGIN END'")
			batch.Queue(update, id)
			return pool.SendBatch(ctx, &batch).Close()
		},
		"custom BEGIN": func(ctx context.Context, _ outbox.Execer) error {
			return pgx.BeginTxFunc(ctx, pool, pgx.TxOptions{BeginQuery: "BEGIN READ WRITE"}, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, update, id)
				return err
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			before := w.balance(t, row)
			assert.NoError(t, w.inStep(t, write))
			written := 1
			if name == "statement" {
				assert.NoError(t, w.inStep(t, w.run(write)))
				assert.ErrorIs(t, w.inStep(t, w.run(write, decline)), errDeclined)
				written++
			} else { // AT supports neither DO nor a custom BEGIN.
				assert.ErrorIs(t, w.inStep(t, w.run(write)), datasource.ErrUnsupported)
			}
			rollBack := w.hold(t, add(row, 10))
			assert.ErrorIs(t, w.inStep(t, write), qiao.ErrLockConflict)
			rollBack()
			assert.Equal(t, before+written, w.balance(t, row))
		})
	}
	copyRow := func(ctx context.Context, _ outbox.Execer) error {
		_, err := pool.CopyFrom(ctx, pgx.Identifier{"account"}, []string{"id", "n"}, pgx.CopyFromRows([][]any{{-1, 0}}))
		return err
	}
	assert.ErrorIs(t, w.inStep(t, w.run(copyRow, decline)), errDeclined)
	assert.NoError(t, w.inStep(t, copyRow), "the first copy is undone")
}

func TestConcurrentStepsAndActionsDoNotRefuseEachOther(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		row := w.newRow(t)
		one := add(row, 1)
		const workers, rounds, writesPerRound = 6, 3, 7
		var running sync.WaitGroup
		for range workers {
			running.Go(func() {
				for range rounds {
					assert.NoError(t, sequence(
						w.codeSaga(w.coordinated, one, nothing, w.localTx(one, one)),
						w.codeSaga(w.standalone, one, nothing, w.localTx(one)),
						w.runToEnd(t, w.try(w.action(true, one, one, nothing))),
					)(t.Context(), w.db))
				}
			})
		}
		running.Wait()
		assert.Equal(t, workers*rounds*writesPerRound, w.balance(t, row))
	})
}

func TestAStepContinuesAfterAnImplicitCommit(t *testing.T) {
	w := newWorld(t, impatient("mysql", testenv.MariaDB(t)))
	row := w.newRow(t)
	body := w.localTx(add(row, 1), statement("CREATE TABLE IF NOT EXISTS extra (n INT)"), add(row, 1))
	assert.NoError(t, w.inStep(t, body))
	assert.ErrorIs(t, w.inStep(t, w.run(body)), datasource.ErrUnsupported)

	rollBack := w.hold(t, add(row, 10))
	assert.ErrorIs(t, w.inStep(t, body), qiao.ErrLockConflict, "the implicit commit checks the locks")
	for _, text := range []string{"DROP TEMPORARY TABLE IF EXISTS scratch", "BEGIN NOT ATOMIC DO 1; END"} {
		assert.ErrorIs(t, w.inStep(t, w.localTx(statement(text), add(row, 1))), qiao.ErrLockConflict, "%s commits nothing", text)
	}
	rollBack()
	assert.Equal(t, 2, w.balance(t, row))
}

func TestAStepGetsTheResultsOfTheDriver(t *testing.T) {
	w := newWorld(t, impatient("mysql", testenv.MariaDB(t)))
	first, second := w.newRow(t), w.newRow(t)
	t.Run("row count beside a literal", func(t *testing.T) {
		var text string
		require.NoError(t, w.inStep(t, w.localTx(add(first, 1), func(ctx context.Context, tx outbox.Execer) error {
			return tx.(*sql.Tx).QueryRowContext(ctx, "SELECT CONCAT('row_count()=', ROW_COUNT())").Scan(&text)
		})))
		assert.Equal(t, "row_count()=1", text)
	})
	t.Run("deadlock", func(t *testing.T) {
		var locked, running sync.WaitGroup
		locked.Add(2)
		meet := func(context.Context, outbox.Execer) error {
			locked.Done()
			locked.Wait()
			return nil
		}
		var result outcome
		running.Go(func() { result.set(w.inStep(t, w.localTx(add(first, 1), meet, add(second, 1)))) })
		result.set(w.inStep(t, w.localTx(add(second, 1), meet, add(first, 1))))
		running.Wait()
		assert.IsType(t, new(mysql.MySQLError), result.get(t))
	})
}

func TestAStepChangesMoreRowsThanABranchCan(t *testing.T) {
	w := newWorld(t, impatient("sqlite", testenv.SQLite(t)))
	w.setUp(t, "CREATE TABLE a_big (id TEXT NOT NULL PRIMARY KEY)")
	row := w.newRow(t)
	// The keys take 9 MB, which is more than a request to the coordinator can hold.
	insert := statement("WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 900) " +
		"INSERT INTO a_big SELECT i || hex(zeroblob(5000)) FROM s")
	body := w.localTx(add(row, 1), insert, statement("INSERT INTO a_big VALUES ('last')"))

	rollBack := w.hold(t, add(row, 10))
	assert.ErrorIs(t, w.inStep(t, body), qiao.ErrLockConflict)
	rollBack()
	require.NoError(t, w.inStep(t, body))
	assert.Equal(t, 901, w.number(t, "SELECT count(*) FROM a_big"))
}

func TestRunUsesALocalTransactionOfItsStep(t *testing.T) {
	w := newWorld(t, impatient("sqlite", testenv.SQLite(t)))
	row := w.newRow(t)
	runOnTx := func(parts ...work) work {
		return func(ctx context.Context, tx outbox.Execer) error {
			return w.q.Run(ctx, "run", func(ctx context.Context) error { return sequence(parts...)(ctx, tx) })
		}
	}
	ignore := new(outcome).absorb
	assert.NoError(t, w.inStep(t, w.localTx(add(row, 1), runOnTx(add(row, 1)), ignore(runOnTx(statement("SELECT 1"), decline)))))
	assert.ErrorContains(t, w.inStep(t, w.localTx(ignore(runOnTx(add(row, 10), decline)))), "begin it inside Run")
	assert.Equal(t, 2, w.balance(t, row))

	commit := func(_ context.Context, tx outbox.Execer) error { return tx.(*sql.Tx).Commit() }
	assert.ErrorIs(t, w.inStep(t, w.localTx(runOnTx(add(row, 1), commit, decline))), tm.ErrHeuristic)
}

func TestCompensationsAndRunsInStepsWaitLongerThanLockWait(t *testing.T) {
	t.Parallel()
	w := newWorld(t, qiao.DBConfig{Driver: "pgx", DSN: testenv.PostgreSQL(t)})
	row := w.newRow(t)
	undos := []work{add(row, 1), w.localTx(add(row, 1))}
	rollBack := w.hold(t, add(row, 10))
	var result outcome
	var running sync.WaitGroup
	for _, undo := range undos {
		running.Go(func() { _ = w.codeSaga(w.standalone, nothing, result.absorb(undo), decline)(t.Context(), w.db) })
	}
	running.Go(func() { result.set(w.inStep(t, w.run(add(row, 1)))) })
	// These two wait only for LockWait. The second has database locks, for which the holder could wait unnoticed.
	assert.ErrorIs(t, w.inStep(t, add(row, 100)), qiao.ErrLockConflict)
	assert.ErrorIs(t, w.inStep(t, w.run(w.localTx(add(w.newRow(t), 1), add(row, 100)))), qiao.ErrLockConflict)
	rollBack()
	running.Wait()
	assert.NoError(t, result.get(t))
	assert.Equal(t, len(undos)+1, w.balance(t, row))
}

func TestRunInAStepRefusesALocalTable(t *testing.T) {
	w := newWorld(t, qiao.DBConfig{Driver: "sqlite", DSN: testenv.SQLite(t), LocalTables: "account"})
	assert.ErrorContains(t, w.inStep(t, w.run(add(w.newRow(t), 1))), "remove the table from LocalTables")
}

func TestAProcedureInAStepWaitsForTheHoldersOfItsTables(t *testing.T) {
	forEachDatabaseWithProcedures(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		row := w.newRow(t)
		w.setUp(t, "CREATE TABLE note (n INT)", createProcedure(driver, "bump", "UPDATE account SET n = n + 10"),
			createProcedure(driver, "jot", "INSERT INTO note SELECT n FROM account"))
		rollBack := w.hold(t, add(row, 1))
		for _, call := range []work{statement("CALL bump()"), w.localTx(statement("CALL bump()"))} {
			assert.ErrorIs(t, w.inStep(t, call), qiao.ErrLockConflict)
		}
		assert.NoError(t, w.inStep(t, statement("CALL jot()")))
		rollBack()
		assert.NoError(t, w.inStep(t, statement("CALL bump()")))
		assert.Equal(t, 10, w.balance(t, row))
	})
}
