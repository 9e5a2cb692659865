package at_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/rm"
)

// countAttempts counts the registration attempts, and calls act at the n-th attempt.
func countAttempts(e *env, n int64, act func()) *atomic.Int64 {
	var attempts atomic.Int64
	e.tc.registering = func(context.Context, rm.Registration) error {
		if attempts.Add(1) == n {
			act()
		}
		return nil
	}
	return &attempts
}

// An autocommit statement waits without database locks, and then runs again from the start. Its result and its images
// are based on the rows as the lock's holder left them.
func TestASingleStatementWaitsForTheHolder(t *testing.T) {
	cases := map[string]string{
		"insert": "INSERT INTO stock (id, n) VALUES (4, 1)", "update": "UPDATE stock SET n = n + 1 WHERE id IN (1, 2)", "delete": "DELETE FROM stock WHERE id = 1",
	}
	onEachDialect(t, settings{config: func(c *at.Config) { c.LockWait = time.Minute }}, stock, func(t *testing.T, e *env) {
		each(t, e, cases, func(t *testing.T, name, statement string) {
			e.tc.failFast = true // A statement that holds no database locks must still keep waiting.
			e.tc.hold("other", e.id, "stock:1,4")
			attempts := countAttempts(e, 3, func() { e.tc.release("other") })
			var once sync.Once
			var holder sync.WaitGroup
			registering := e.tc.registering
			e.tc.registering = func(ctx context.Context, r rm.Registration) error {
				// The database lock is released when the attempt ends, so the holder's rollback can proceed.
				once.Do(func() {
					holder.Go(func() {
						_, err := e.plain.Exec("UPDATE stock SET note = 'by the holder' WHERE id = 1")
						assert.NoError(t, err)
					})
				})
				return registering(ctx, r)
			}
			ctx, x := e.global()
			e.exec(ctx, statement)
			holder.Wait()
			assert.EqualValues(t, 3, attempts.Load())
			assert.Zero(t, e.tc.holdingLocks(), "each attempt lets go of its locks")
			assert.Len(t, e.tc.branchesOf(x), 1)
			assert.Equal(t, "1", e.undoRows())
			if name == "insert" {
				e.tc.rollback(x)
				assert.Equal(t, "1|10|by the holder\n2|20|b\n3|30|<nil>\n", e.dump(allStock))
			}
		})
	})
}

func TestASingleStatementGivesUp(t *testing.T) {
	onEachDialect(t, settings{config: func(c *at.Config) { c.LockWait = 200 * time.Millisecond }}, stock, func(t *testing.T, e *env) {
		e.tc.hold("other", e.id, "stock:1")
		ctx, x := e.global()
		began := time.Now()
		_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
		require.ErrorIs(t, err, rm.ErrLockConflict)
		require.ErrorContains(t, err, "held by other")
		require.ErrorContains(t, err, "waited 200ms")
		assert.Greater(t, time.Since(began), 90*time.Millisecond, "it waited")
		assert.Equal(t, "10\n", e.dump("SELECT n FROM stock WHERE id = 1"))
		assert.Empty(t, e.tc.branchesOf(x))
		assert.Equal(t, "0", e.undoRows())
		e.requireClean("stock")
	})
}

// An explicit transaction keeps its database locks and waits briefly. On SQLite it does not wait at all. If it fails,
// it is rolled back and leaves its connection clean.
func TestAnExplicitTransactionHoldsOn(t *testing.T) {
	onEachDialect(t, settings{config: func(c *at.Config) { c.HoldWait = time.Minute }}, stock, func(t *testing.T, e *env) {
		e.tc.hold("other", e.id, "stock:1")
		attempts := countAttempts(e, 2, func() { e.tc.release("other") })
		ctx, x := e.global()
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.Exec("UPDATE stock SET n = 0 WHERE id = 1")
		require.NoError(t, err)
		err = tx.Commit()
		if e.dialect == schema.SQLite {
			require.ErrorIs(t, err, rm.ErrLockConflict)
			assert.EqualValues(t, 1, attempts.Load())
			e.requireClean("stock")
			return
		}
		require.NoError(t, err)
		assert.EqualValues(t, 2, attempts.Load())
		assert.Len(t, e.tc.branchesOf(x), 1)
		assert.NotEmpty(t, e.tc.asked[0].RequestKey)
		again := e.tc.asked[1]
		assert.Positive(t, again.Wait)
		assert.Less(t, again.Wait, e.tc.asked[0].Wait, "what is left of HoldWait")
		again.Wait = e.tc.asked[0].Wait
		assert.Equal(t, e.tc.asked[0], again, "one branch, one key")
	})
}

func TestAnExplicitTransactionGivesUp(t *testing.T) {
	cases := map[string]bool{"after HoldWait": false, "at once when the holder rolls back": true}
	onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
		each(t, e, cases, func(t *testing.T, _ string, failFast bool) {
			e.tc.failFast = failFast
			e.tc.hold("other", e.id, "stock:1")
			attempts := countAttempts(e, 0, nil)
			ctx, _ := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.Exec("UPDATE stock SET n = 0 WHERE id = 1")
			require.NoError(t, err)
			began := time.Now()
			err = tx.Commit()
			var conflict *rm.LockConflict
			require.ErrorAs(t, err, &conflict)
			assert.Equal(t, "other", conflict.Holder)
			assert.Equal(t, attempts.Load(), e.tc.holdingLocks(), "a coordinator that is not told cannot fail fast")
			if failFast || e.dialect == schema.SQLite {
				assert.EqualValues(t, 1, attempts.Load())
			} else {
				assert.Greater(t, time.Since(began), 40*time.Millisecond, "it waited")
			}
			assert.Equal(t, "10\n", e.dump("SELECT n FROM stock WHERE id = 1"))
			assert.Equal(t, "0", e.undoRows())
			e.requireClean("stock")
		})
	})
}

// A deadlock of global transactions is reported at once, because repeating the local transaction would only run into it
// again.
func TestADeadlockOfGlobalTransactionsIsToldAtOnce(t *testing.T) {
	onEachDialect(t, settings{config: func(c *at.Config) { c.LockWait = time.Hour }}, stock, func(t *testing.T, e *env) {
		deadlock := &rm.LockConflict{Holder: "other", Deadlock: true, Message: "T1 waits for T2"}
		e.tc.registering = func(context.Context, rm.Registration) error { return deadlock }
		ctx, _ := e.global()
		_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
		require.ErrorIs(t, err, rm.ErrDeadlock)
		require.ErrorIs(t, err, rm.ErrLockConflict)
		require.ErrorContains(t, err, "T1 waits for T2")
		assert.Equal(t, "10\n", e.dump("SELECT n FROM stock WHERE id = 1"))
		e.requireClean("stock")
	})
}

// If the registration fails, no change and no undo record is left behind, with or without an explicit transaction.
func TestRegistrationFails(t *testing.T) {
	onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
		e.tc.registering = func(context.Context, rm.Registration) error { return rm.ErrUnavailable }
		before := e.dump(allStock)
		ctx, _ := e.global()
		_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = 0")
		require.ErrorIs(t, err, rm.ErrUnavailable)
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.Exec("UPDATE stock SET n = 0")
		require.NoError(t, err)
		require.ErrorIs(t, tx.Commit(), rm.ErrUnavailable)
		assert.Equal(t, before, e.dump(allStock))
		assert.Equal(t, "0", e.undoRows())
		e.requireClean("stock")
	})
}

// Whenever the caller's context ends, the statement fails with the context's error. The connection either returns to
// the pool clean, or is closed.
func TestCancellation(t *testing.T) {
	cases := map[string]func(e *env, cancel context.CancelFunc){
		"before":            func(_ *env, cancel context.CancelFunc) { cancel() },
		"while registering": func(e *env, cancel context.CancelFunc) { countAttempts(e, 1, cancel) },
		"while waiting": func(e *env, cancel context.CancelFunc) {
			e.tc.hold("other", e.id, "stock:1")
			countAttempts(e, 2, cancel)
		},
		"after registering": func(e *env, cancel context.CancelFunc) {
			e.tc.registered = cancel
		},
	}
	onEachDatabase(t, settings{}, stock, func(t *testing.T, e *env) {
		each(t, e, cases, func(t *testing.T, _ string, arrange func(*env, context.CancelFunc)) {
			before := e.dump(allStock)
			ctx, x := e.global()
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			arrange(e, cancel)
			_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
			require.ErrorIs(t, err, context.Canceled)
			assert.Equal(t, before, e.dump(allStock))
			assert.Equal(t, "0", e.undoRows())

			e.tc.registering = nil
			e.tc.registered = nil
			e.tc.release("other")
			again, y := e.global()
			e.tc.release(x)
			e.exec(again, "UPDATE stock SET n = 0 WHERE id = 1")
			e.tc.rollback(y)
			assert.Equal(t, before, e.dump(allStock))
			e.requireClean("stock")
		})
	})
}

// A transaction whose context ends before COMMIT is rolled back by
// database/sql; the next user of the connection finds it clean.
func TestCancellationOfAnExplicitTransaction(t *testing.T) {
	onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
		ctx, x := e.global()
		ctx, cancel := context.WithCancel(ctx)
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.Exec("UPDATE stock SET n = 0")
		require.NoError(t, err)
		cancel()
		require.Error(t, tx.Commit())
		assert.Empty(t, e.tc.branchesOf(x))
		e.requireClean("stock")
	})
}

// Statements that wait for a database lock end with their context.
func TestCancellationWhileTheDatabaseBlocks(t *testing.T) {
	onEachDatabase(t, settings{}, stock, func(t *testing.T, e *env) {
		blocker, err := e.plain.Begin()
		require.NoError(t, err)
		defer func() { _ = blocker.Rollback() }() // in case the test fails early
		_, err = blocker.Exec("UPDATE stock SET n = n + 1 WHERE id = 1")
		require.NoError(t, err)
		ctx, _ := e.global()
		ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		_, err = e.db.ExecContext(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NoError(t, blocker.Rollback())
		again, _ := e.global()
		e.exec(again, "UPDATE stock SET n = 0 WHERE id = 1")
		e.requireClean("stock")
	})
}

// After a deadlock, MySQL has rolled the transaction back, so later statements must not run as if they were protected.
// A query gets the deadlock error while its rows are being read.
func TestADeadlockEndsTheTransaction(t *testing.T) {
	last := map[string]func(tx *sql.Tx) error{
		"change": func(tx *sql.Tx) error {
			_, err := tx.Exec("UPDATE stock SET n = 0 WHERE id = 2")
			return err
		},
		"read": func(tx *sql.Tx) error {
			return tx.QueryRow("SELECT n FROM stock WHERE n > 0 LOCK IN SHARE MODE").Scan(new(int))
		},
	}
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		each(t, e, last, func(t *testing.T, _ string, last func(tx *sql.Tx) error) {
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.Exec("UPDATE stock SET n = 0 WHERE id = 1")
			require.NoError(t, err)
			other, err := e.plain.Begin()
			require.NoError(t, err)
			defer func() { _ = other.Rollback() }() // in case the test fails early
			// The other transaction changes more rows, so the server chooses the tested transaction as the deadlock
			// victim.
			_, err = other.Exec("UPDATE stock SET n = n + 1, note = 'much' WHERE id IN (2, 3)")
			require.NoError(t, err)
			_, err = other.Exec("INSERT INTO stock (id) VALUES (10), (11), (12), (13)")
			require.NoError(t, err)
			done := make(chan error, 1)
			go func() {
				_, err := other.Exec("UPDATE stock SET n = 0 WHERE id = 1")
				done <- err
			}()
			if last(tx) == nil {
				t.Fatal("no deadlock, or not ours")
			}
			require.NoError(t, <-done)
			require.NoError(t, other.Rollback())
			_, err = tx.Exec("UPDATE stock SET n = 0 WHERE id = 3")
			require.ErrorIs(t, err, at.ErrMustRollBack)
			require.ErrorIs(t, tx.Commit(), at.ErrMustRollBack)
			assert.Empty(t, e.tc.branchesOf(x))
			assert.Equal(t, before, e.dump(allStock))
		})
		e.requireClean("stock")
	})
}

// When many transactions compete for a few rows, all of them finish. No committed change is lost, and no rolled-back
// change remains.
func TestManyTransactionsOnTheSameRows(t *testing.T) {
	onEachDatabase(t, settings{config: func(c *at.Config) { c.LockWait = time.Minute; c.BusyWait = time.Minute }}, stock, func(t *testing.T, e *env) {
		const workers, each = 4, 10
		var committed atomic.Int64
		var all sync.WaitGroup
		for w := range workers {
			all.Go(func() {
				for i := range each {
					ctx, x := e.global()
					_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = n + 1 WHERE id IN (1, 2)")
					if err == nil && w%2 == 0 {
						_, err = e.db.ExecContext(ctx, "UPDATE stock SET n = n + 1 WHERE id = 3")
					}
					switch {
					case err == nil && i%3 != 0:
						e.tc.commit(x)
						committed.Add(1)
					case err == nil || errors.Is(err, rm.ErrLockConflict):
						e.tc.rollback(x)
					default:
						assert.NoError(t, err)
						e.tc.rollback(x)
					}
				}
			})
		}
		all.Wait()
		require.NoError(t, e.db.Close())
		assert.EqualValues(t, 10+committed.Load(), atoi(t, e.dump("SELECT n FROM stock WHERE id = 1")))
		assert.EqualValues(t, 20+committed.Load(), atoi(t, e.dump("SELECT n FROM stock WHERE id = 2")))
		assert.Equal(t, "0", e.undoRows())
	})
}

// Another global transaction may commit a row locally while AT checks the locks of a SELECT … FOR UPDATE. That change
// is still undecided, so the SELECT must not return it.
func TestSelectForUpdateShowsNoRowThatItDidNotCheck(t *testing.T) {
	ddl := append(stock[:len(stock):len(stock)], "CREATE VIEW shown AS SELECT id, n FROM stock")
	onMySQL(t, settings{config: func(c *at.Config) { c.HoldWait = time.Millisecond }}, ddl, func(t *testing.T, e *env) {
		for _, query := range []string{
			"SELECT n FROM stock WHERE n >= 20 FOR UPDATE SKIP LOCKED",
			"SELECT n FROM shown WHERE n >= 20 FOR UPDATE SKIP LOCKED",
			"SELECT SUM(s.n) FROM stock s JOIN stock o ON o.id = s.id WHERE s.n >= 20 FOR UPDATE SKIP LOCKED",
		} {
			ctx, x := e.global()
			other, otherXID := e.global()
			writing, err := e.db.BeginTx(other, nil)
			require.NoError(t, err)
			_, err = writing.Exec("UPDATE stock SET n = 90 WHERE id = 2")
			require.NoError(t, err)
			var once sync.Once
			e.tc.registering = func(_ context.Context, r rm.Registration) error {
				if r.XID == x {
					once.Do(func() { assert.NoError(t, writing.Commit()) })
				}
				return nil
			}
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			var n int
			require.NoError(t, tx.QueryRow(query).Scan(&n), query)
			assert.Equal(t, 30, n, query)
			e.tc.registering = nil
			require.NoError(t, tx.Rollback())
			e.tc.rollback(otherXID)
			e.tc.rollback(x)
		}
	})
}
