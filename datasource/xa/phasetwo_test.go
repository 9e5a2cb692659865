package xa_test

import (
	"context"
	"database/sql/driver"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// faulty is a connector with hooks through which tests make its sessions fail.
type faulty struct {
	driver.Connector
	// around wraps each statement that is executed without arguments. It calls run to execute the statement.
	around atomic.Pointer[func(query string, run func() error) error]
	// beforeQuery is called before each query.
	beforeQuery atomic.Pointer[func(query string)]
}

func (f *faulty) set(around func(query string, run func() error) error) { f.around.Store(&around) }

func (f *faulty) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := f.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return faultyConn{c.(modernConn), f}, nil
}

type modernConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.SessionResetter
	driver.NamedValueChecker
}

type faultyConn struct {
	modernConn
	f *faulty
}

func (c faultyConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (result driver.Result, err error) {
	run := func() error {
		result, err = c.modernConn.ExecContext(ctx, query, args)
		return err
	}
	if around := c.f.around.Load(); around != nil {
		return result, (*around)(query, run)
	}
	return result, run()
}

func (c faultyConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if asking := c.f.beforeQuery.Load(); asking != nil {
		(*asking)(query)
	}
	return c.modernConn.QueryContext(ctx, query, args)
}

var errBroke = errors.New("the connection broke")

// breakable opens the database again through a faulty connector.
func (e *env) breakable(cfg xa.Config) (*env, *faulty) {
	e.t.Helper()
	f := &faulty{Connector: e.inner}
	other := &env{t: e.t, dialect: e.dialect, server: e.server, inner: f, plain: e.plain, next: 1000 * (e.next + 1)}
	cfg.Dialect = e.dialect
	other.use(f, cfg)
	return other, f
}

// isPrepare reports whether query is the SQL that prepares a branch.
func isPrepare(query string) bool {
	return strings.HasPrefix(query, "XA PREPARE") || strings.HasPrefix(query, "SAVEPOINT qiao")
}

// The connection breaks during PREPARE, before or after the server has executed it. The branch is looked up and rolled
// back, and the caller's error says so.
func TestLostPrepare(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		for _, carriedOut := range []bool{true, false} {
			broken, f := e.breakable(xa.Config{})
			f.set(func(query string, run func() error) error {
				if !isPrepare(query) {
					return run()
				}
				if carriedOut {
					if err := run(); err != nil {
						return err
					}
				}
				return errBroke
			})
			ctx, x := broken.beginGlobal()
			tx, err := broken.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
			require.NoError(t, err)
			err = tx.Commit()
			require.ErrorIs(t, err, errBroke)
			require.NotErrorIs(t, err, xa.ErrOutcomeUnknown)
			assert.Equal(t, protocol.BranchPhaseOneFailed, broken.tc.reported(broken.onlyBranch(x).ID))
			require.Empty(t, broken.inDoubt(x))
			assert.Equal(t, "100 100 100", e.balances())
			broken.rollback(x)
			broken.requireClean()
		}
	})
}

// A server that is shutting down may return an error for a PREPARE that it has executed. So may a proxy that has lost
// the server. The branch must still be found and rolled back.
func TestStoppedPrepare(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		var stopped error = &mysql.MySQLError{Number: 1053, Message: "Server shutdown in progress"}
		if e.dialect == schema.PostgreSQL {
			stopped = &pgconn.PgError{Severity: "FATAL", Code: "XX000", Message: "server conn crashed?"}
		}
		broken, f := e.breakable(xa.Config{})
		over := false
		f.set(func(query string, run func() error) error {
			switch {
			case isPrepare(query):
				over = true
				if err := run(); err != nil {
					return err
				}
				return stopped
			case over && (strings.HasPrefix(query, "XA END") || query == "ROLLBACK"):
				return errBroke // the session is dead
			}
			return run()
		})
		ctx, x := broken.beginGlobal()
		_, err := broken.db.ExecContext(ctx, "UPDATE account SET balance = 0")
		require.ErrorIs(t, err, stopped)
		assert.Equal(t, protocol.BranchPhaseOneFailed, broken.tc.reported(broken.onlyBranch(x).ID))
		require.Empty(t, broken.inDoubt(x))
		broken.requireClean()
	})
}

// If the database stops responding, the outcome of the prepare is unknown, and phase two resolves it. The branch must
// not be reported as failed, or it would stay prepared forever.
func TestUnknownPrepare(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		broken, f := e.breakable(xa.Config{})
		down := errors.New("the database is down")
		f.set(func(query string, run func() error) error {
			switch {
			case isPrepare(query):
				if err := run(); err != nil {
					return err
				}
				return errBroke
			case strings.HasPrefix(query, "XA ROLLBACK"), strings.HasPrefix(query, "ROLLBACK PREPARED"):
				return down
			}
			return run()
		})
		ctx, x := broken.beginGlobal()
		_, err := broken.db.ExecContext(ctx, "UPDATE account SET balance = 0")
		require.ErrorIs(t, err, xa.ErrOutcomeUnknown)
		b := broken.onlyBranch(x)
		assert.Equal(t, protocol.BranchUnknown, broken.tc.reported(b.ID))
		require.Equal(t, []int64{b.ID}, broken.inDoubt(x))
		status, err := broken.connector.Resource().Rollback(t.Context(), b)
		require.ErrorIs(t, err, down)
		assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
		f.set(func(_ string, run func() error) error { return run() })
		broken.rollback(x)
		require.Empty(t, broken.inDoubt(x))
		broken.requireClean()
	})
}

// One process prepares a branch, and another finishes it. If the branch stays attached to its session, that works only
// after the session has been closed.
func TestAnotherProcess(t *testing.T) {
	onEachDatabaseWith(t, xa.Config{Hold: -1}, func(t *testing.T, e *env) {
		other := e.reopen(xa.Config{})
		ctx, x := e.beginGlobal()
		e.change(ctx, 1, 5)
		b := e.onlyBranch(x)
		status, err := other.connector.Resource().Commit(t.Context(), b)
		require.NoError(t, err)
		assert.Equal(t, protocol.BranchPhaseTwoCommitted, status)
		assert.Equal(t, "105 100 100", e.balances())
		e.commit(x) // the request is repeated in the process that ran phase one
		other.requireClean()
		e.requireClean()
	})
}

func TestAnotherProcessWhileTheSessionIsHeld(t *testing.T) {
	onMySQL(t, xa.Config{}, func(t *testing.T, e *env) {
		other := e.reopen(xa.Config{})
		ctx, x := e.beginGlobal()
		e.change(ctx, 1, 5)
		b := e.onlyBranch(x)
		status, err := other.connector.Resource().Commit(t.Context(), b)
		require.ErrorContains(t, err, "only that session can finish it")
		assert.Equal(t, protocol.BranchPhaseTwoCommitFailedRetryable, status, "the coordinator would give up one day")
		status, err = other.connector.Resource().Rollback(t.Context(), b)
		require.ErrorContains(t, err, "only that session can finish it")
		assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
		require.NoError(t, e.db.Close())
		status, err = other.connector.Resource().Commit(t.Context(), b)
		require.NoError(t, err)
		assert.Equal(t, protocol.BranchPhaseTwoCommitted, status)
		assert.Equal(t, "105 100 100", e.balances())
	})
}

// If a process is paused after it has seen the session of phase one, it must look for the session again before it gives
// up.
func TestAnOrderOutlastsItsWaitForTheSession(t *testing.T) {
	onMySQL(t, xa.Config{}, func(t *testing.T, e *env) {
		other, f := e.breakable(xa.Config{})
		ctx, x := e.beginGlobal()
		e.change(ctx, 1, 5)
		standStill := sync.OnceFunc(func() {
			require.NoError(t, e.db.Close())
			e.awaitSessionsEnd()
			time.Sleep(2100 * time.Millisecond) // longer than heldWait
		})
		f.beforeQuery.Store(new(func(query string) {
			if strings.HasPrefix(query, "XA RECOVER") {
				standStill()
			}
		}))
		status, err := other.connector.Resource().Commit(t.Context(), e.onlyBranch(x))
		require.NoError(t, err)
		assert.Equal(t, protocol.BranchPhaseTwoCommitted, status)
		assert.Equal(t, "105 100 100", e.balances())
	})
}

// A held session is closed after Config.Hold, so that another process can finish its branch.
func TestHoldEnds(t *testing.T) {
	onMySQL(t, xa.Config{Hold: 50 * time.Millisecond}, func(t *testing.T, e *env) {
		other := e.reopen(xa.Config{})
		ctx, x := e.beginGlobal()
		e.change(ctx, 1, 5)
		require.Eventually(t, func() bool {
			status, _ := other.connector.Resource().Commit(t.Context(), e.onlyBranch(x))
			return status == protocol.BranchPhaseTwoCommitted
		}, testTimeout, 10*time.Millisecond)
		e.commit(x)
		assert.Equal(t, "105 100 100", e.balances())
		e.requireClean()
	})
}

// A process dies, and its sessions end. Another process receives the rollback requests for its branches, whether they
// were prepared, still running or only registered.
func TestTheProcessDied(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		dead := e.reopen(xa.Config{})
		var orders []rm.Branch
		ctx, x := dead.beginGlobal()
		dead.change(ctx, 1, 5)
		orders = append(orders, dead.onlyBranch(x))
		ctx, x = dead.beginGlobal()
		tx, err := dead.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0 WHERE id = 2")
		require.NoError(t, err)
		running := dead.onlyBranch(x)
		other := e.connector.Resource()
		status, err := other.Rollback(t.Context(), running)
		require.ErrorContains(t, err, "XAER_NOTA")
		assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable, status, "it may still be prepared")

		kill := "KILL "
		query := "SELECT id FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID()"
		if e.dialect == schema.PostgreSQL {
			kill = "SELECT pg_terminate_backend"
			query = "SELECT '(' || pid || ')' FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()"
		}
		conn, err := e.plain.Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		var sessions []string
		rows, err := conn.QueryContext(t.Context(), query)
		require.NoError(t, err)
		for rows.Next() {
			var id string
			require.NoError(t, rows.Scan(&id))
			sessions = append(sessions, id)
		}
		require.NoError(t, rows.Close())
		for _, id := range sessions {
			_, _ = conn.ExecContext(t.Context(), kill+id) // it may have ended
		}
		orders = append(orders, running)
		for _, b := range orders {
			require.Eventually(t, func() bool {
				status, err := other.Rollback(t.Context(), b)
				return err == nil && status == protocol.BranchPhaseTwoRollbacked
			}, testTimeout, 20*time.Millisecond)
		}
		require.Error(t, tx.Commit())
		assert.Equal(t, "100 100 100", e.balances())
	})
}

// Java's branches have no origin. If the database does not know such a branch, that does not prove that it is finished.
func checkBranchesOfOthers(t *testing.T, e *env) {
	_, x := e.beginGlobal()
	b := rm.Branch{XID: x, ID: 7, Type: protocol.TypeXA}
	status, err := e.connector.Resource().Commit(t.Context(), b)
	require.ErrorContains(t, err, "XAER_NOTA")
	assert.Equal(t, protocol.BranchPhaseTwoCommitFailedXAERNOTARetryable, status)
	b.ApplicationData = `{"qiao-xa":`
	status, err = e.connector.Resource().Rollback(t.Context(), b)
	require.ErrorContains(t, err, "XAER_NOTA")
	assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable, status)
}

// A rollback request aborts the local transaction at any point of phase one.
func TestRollbackDuringPhaseOne(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		t.Run("before the registration is answered", func(t *testing.T) {
			ordered := make(chan error, 1)
			e.tc.registered = func(b rm.Branch) {
				started := make(chan struct{})
				go func() {
					close(started)
					status, err := e.connector.Resource().Rollback(context.WithoutCancel(t.Context()), b)
					if err == nil && status != protocol.BranchPhaseTwoRollbacked {
						err = errors.New("the status is wrong")
					}
					ordered <- err
				}()
				<-started
				time.Sleep(50 * time.Millisecond) // the rollback request is most likely waiting by then
			}
			ctx, x := e.beginGlobal()
			_, err := e.db.ExecContext(ctx, "UPDATE account SET balance = 0")
			e.tc.registered = nil
			if err != nil { // otherwise the rollback request arrived after the statement
				require.ErrorIs(t, err, rm.ErrNotActive)
			}
			require.NoError(t, <-ordered)
			require.Empty(t, e.inDoubt(x))
			e.requireClean()
		})
		t.Run("between statements", func(t *testing.T) {
			ctx, x := e.beginGlobal()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
			require.NoError(t, err)
			e.rollback(x)
			assert.Equal(t, "100 100 100", e.balances())
			_, err = e.plain.Exec("UPDATE account SET balance = balance + 0") // nothing is locked
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
			require.ErrorIs(t, err, rm.ErrNotActive)
			require.ErrorIs(t, tx.Commit(), rm.ErrNotActive)
			e.requireClean()
		})
		t.Run("while a statement waits for a lock", func(t *testing.T) {
			holder, err := e.plain.Begin()
			require.NoError(t, err)
			_, err = holder.Exec("UPDATE account SET balance = 1 WHERE id = 1")
			require.NoError(t, err)
			ctx, x := e.beginGlobal()
			failed := make(chan error, 1)
			go func() {
				_, err := e.db.ExecContext(ctx, "UPDATE account SET balance = 0")
				failed <- err
			}()
			require.Eventually(t, func() bool {
				n, err := testenv.LockWaits(t.Context(), e.plain)
				return err == nil && n > 0
			}, testTimeout, 10*time.Millisecond)
			e.rollback(x)
			require.ErrorIs(t, <-failed, rm.ErrNotActive)
			require.NoError(t, holder.Rollback())
			e.requireClean()
		})
		t.Run("while rows are read", func(t *testing.T) {
			ctx, x := e.beginGlobal()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
			require.NoError(t, err)
			rows, err := tx.QueryContext(ctx, "SELECT id FROM account")
			require.NoError(t, err)
			require.True(t, rows.Next())
			short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			status, err := e.connector.Resource().Rollback(short, e.onlyBranch(x))
			require.ErrorContains(t, err, "still running")
			assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
			require.True(t, rows.Next())
			require.NoError(t, rows.Close())
			require.ErrorIs(t, tx.Commit(), rm.ErrNotActive)
			e.rollback(x)
			e.requireClean()
		})
		t.Run("after it is prepared", func(t *testing.T) {
			ctx, x := e.beginGlobal()
			e.change(ctx, 1, 1)
			e.rollback(x)
			e.requireClean()
		})
		assert.Equal(t, "100 100 100", e.balances())
	})
}

// A rollback request may interrupt XA START or XA PREPARE. The caller gets the same error as for an interrupted
// statement.
func TestRollbackInterruptsStartOrPrepare(t *testing.T) {
	onMySQL(t, xa.Config{}, func(t *testing.T, e *env) {
		interrupted := &mysql.MySQLError{Number: 1317, Message: "Query execution was interrupted"}
		impatient, cancel := context.WithCancel(t.Context())
		cancel()
		for _, statement := range []string{"XA START", "XA PREPARE"} {
			broken, f := e.breakable(xa.Config{})
			ctx, x := broken.beginGlobal()
			f.set(func(query string, run func() error) error {
				if !strings.HasPrefix(query, statement) {
					return run()
				}
				_, err := broken.connector.Resource().Rollback(impatient, broken.onlyBranch(x))
				assert.ErrorContains(t, err, "still running")
				return interrupted
			})
			_, err := broken.db.ExecContext(ctx, "UPDATE account SET balance = 0")
			assert.ErrorIs(t, err, rm.ErrNotActive, statement)
			assert.ErrorIs(t, err, interrupted, statement)
			broken.rollback(x)
			broken.requireClean()
		}
		assert.Equal(t, "100 100 100", e.balances())
	})
}

// A commit request that arrives during phase one is a mistake. It fails as retryable, so that the coordinator sends it
// again.
func checkCommitDuringPhaseOne(t *testing.T, e *env) {
	ctx, x := e.beginGlobal()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
	require.NoError(t, err)
	status, err := e.connector.Resource().Commit(t.Context(), e.onlyBranch(x))
	require.ErrorContains(t, err, "still running")
	assert.Equal(t, protocol.BranchPhaseTwoCommitFailedRetryable, status)
	require.NoError(t, tx.Commit())
	e.commit(x)
	assert.Equal(t, "0 0 0", e.balances())
	e.requireClean()
}

// The coordinator waits only a limited time for a branch to appear. So a branch that exceeds BranchTimeout must never
// stay prepared.
func TestBranchTimeout(t *testing.T) {
	const allowed, tooLong = 200 * time.Millisecond, 250 * time.Millisecond
	onEachDatabase(t, func(t *testing.T, e *env) {
		slow, f := e.breakable(xa.Config{BranchTimeout: allowed})
		ctx, x := slow.beginGlobal()
		tx, err := slow.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
		require.NoError(t, err)
		time.Sleep(tooLong) // over the BranchTimeout
		require.ErrorIs(t, tx.Commit(), xa.ErrBranchTimeout)
		assert.Equal(t, protocol.BranchPhaseOneFailed, slow.tc.reported(slow.onlyBranch(x).ID))
		slow.requireClean()

		// PREPARE itself is slow: either its response or its request is delayed.
		for _, answered := range []bool{true, false} {
			f.set(func(query string, run func() error) error {
				if !isPrepare(query) {
					return run()
				}
				if !answered {
					time.Sleep(tooLong) // over the BranchTimeout
					return run()
				}
				defer time.Sleep(tooLong) // over the BranchTimeout
				return run()
			})
			ctx, x = slow.beginGlobal()
			_, err = slow.db.ExecContext(ctx, "UPDATE account SET balance = 0")
			require.ErrorIs(t, err, xa.ErrBranchTimeout)
			assert.Equal(t, protocol.BranchPhaseOneFailed, slow.tc.reported(slow.onlyBranch(x).ID))
			require.Empty(t, slow.inDoubt(x))
			f.set(func(_ string, run func() error) error { return run() })
			slow.requireClean()
		}
		assert.Equal(t, "100 100 100", e.balances())
	})
}

// The held session breaks during XA COMMIT, before or after the server has executed it. The commit request must still
// succeed, and report the true status.
func TestHeldSessionBreaks(t *testing.T) {
	onMySQL(t, xa.Config{}, func(t *testing.T, e *env) {
		for _, carriedOut := range []bool{true, false} {
			broken, f := e.breakable(xa.Config{})
			ctx, x := broken.beginGlobal()
			broken.change(ctx, 1, 1)
			var once atomic.Bool
			f.set(func(query string, run func() error) error {
				if !strings.HasPrefix(query, "XA COMMIT") || !once.CompareAndSwap(false, true) {
					return run()
				}
				if carriedOut {
					if err := run(); err != nil {
						return err
					}
				}
				return errBroke
			})
			broken.commit(x)
			require.Empty(t, broken.inDoubt(x))
			broken.requireClean()
		}
		assert.Equal(t, "102 100 100", e.balances())
	})
}

// Operators can use the SQL from InDoubt to finish branches that the coordinator does not finish.
func TestInDoubt(t *testing.T) {
	onEachDatabaseWith(t, xa.Config{Hold: -1}, func(t *testing.T, e *env) {
		ctx, x := e.beginGlobal()
		e.change(ctx, 1, 1)
		e.change(ctx, 2, 1)
		e.awaitSessionsEnd()
		time.Sleep(300 * time.Millisecond) // detachWait: MariaDB loses a branch that is finished while its session ends
		require.Eventually(t, func() bool {
			left, err := xa.InDoubt(t.Context(), e.plain, e.dialect)
			require.NoError(t, err)
			for _, b := range left {
				if b.XID == x && b.ID == 1 {
					_, err = e.plain.Exec(b.Commit)
				} else if b.XID == x {
					_, err = e.plain.Exec(b.Rollback)
				}
			}
			return err == nil && len(e.inDoubt(x)) == 0
		}, testTimeout, 10*time.Millisecond)
		assert.Equal(t, "101 100 100", e.balances())
	})
}

// While a session is ending, the server neither lists its branch nor lets another session finish it. The branch must
// not be reported as finished for that reason.
func TestOrdersWhileSessionsEnd(t *testing.T) {
	onMySQL(t, xa.Config{Hold: -1}, func(t *testing.T, e *env) {
		const callers, each = 3, 10
		var wait sync.WaitGroup
		for caller := range callers {
			wait.Go(func() {
				for i := range each {
					e.tc.mu.Lock()
					ctx, x := e.beginGlobal()
					e.tc.mu.Unlock()
					_, err := e.db.ExecContext(ctx, "UPDATE account SET balance = balance + 1 WHERE id = "+strconv.Itoa(caller+1))
					if !assert.NoError(t, err) {
						return
					}
					end := e.connector.Resource().Commit
					want := protocol.BranchPhaseTwoCommitted
					if i%2 == 1 {
						end = e.connector.Resource().Rollback
						want = protocol.BranchPhaseTwoRollbacked
					}
					status, err := end(t.Context(), e.tc.branchesOf(x)[0])
					if !assert.NoError(t, err) || !assert.Equal(t, want, status) || !assert.Empty(t, e.inDoubt(x)) {
						return
					}
				}
			})
		}
		wait.Wait()
		assert.Equal(t, "105 105 105", e.balances())
		e.requireClean()
	})
}

// A branch has failed, but the coordinator has not received the report. Another process can see that the session of
// phase one has stopped working on the branch.
func TestAnotherProcessForABranchThatFailed(t *testing.T) {
	e := openPostgres(t, xa.Config{})
	ctx, x := e.beginGlobal()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
	require.NoError(t, err)
	require.NoError(t, tx.Rollback())
	status, err := e.reopen(xa.Config{}).connector.Resource().Rollback(t.Context(), e.onlyBranch(x))
	require.NoError(t, err)
	assert.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
}
