package xa_test

import (
	"context"
	"database/sql/driver"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// closeHookConnector is a connector whose connections call end instead of closing normally.
type closeHookConnector struct {
	driver.Connector
	end func(driver.Conn) error
}

func (e closeHookConnector) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := e.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return endingConn{c.(modernConn), e}, nil
}

type endingConn struct {
	modernConn
	connector closeHookConnector
}

func (c endingConn) Close() error { return c.connector.end(c.modernConn) }

// unplugged returns a connector whose connections close without notifying the server, as when a machine loses power.
func unplugged(t *testing.T, c driver.Connector) driver.Connector {
	return closeHookConnector{c, func(inner driver.Conn) error {
		t.Cleanup(func() { _ = inner.Close() }) // the server may have ended it
		return nil
	}}
}

// A server may take hours to notice that the client's machine is gone. A branch that the session has prepared must
// still be finished: by another process, or by the same process if only the connection was lost.
func TestSessionsThatTheServerKeeps(t *testing.T) {
	onMySQL(t, xa.Config{Hold: -1}, func(t *testing.T, e *env) {
		reachable := e.inner
		e.inner = unplugged(t, reachable)
		lost := e.reopen(xa.Config{Hold: -1})
		e.inner = reachable
		for _, process := range []*env{e, lost} {
			ctx, x := lost.beginGlobal()
			lost.change(ctx, 1, 5)
			require.Eventually(t, func() bool {
				status, err := process.connector.Resource().Commit(t.Context(), lost.onlyBranch(x))
				return err == nil && status == protocol.BranchPhaseTwoCommitted
			}, testTimeout, 10*time.Millisecond)
		}
		assert.Equal(t, "110 100 100", e.balances())
	})
}

// The response to XA COMMIT is lost together with the connection. Then either the server keeps the session, or another
// server has replaced it.
func TestLostCommit(t *testing.T) {
	for _, replaced := range []bool{false, true} {
		testenv.Together(t, partsOnMySQL(testenv.MySQLServers(), xa.Config{}, func(t *testing.T, e *env) {
			var renamed atomic.Bool
			e.inner = rewritingConnector{unplugged(t, e.inner), func(query string) string {
				if renamed.Load() {
					return strings.ReplaceAll(query, "@@hostname", "'another'")
				}
				return query
			}}
			broken, f := e.breakable(xa.Config{Hold: time.Second})
			ctx, x := broken.beginGlobal()
			broken.change(ctx, 1, 5)
			f.set(func(query string, run func() error) error {
				err := run()
				if err == nil && strings.HasPrefix(query, "XA COMMIT") {
					renamed.Store(replaced)
					return errBroke
				}
				return err
			})
			want := protocol.BranchPhaseTwoCommitted
			if replaced {
				want = protocol.BranchPhaseTwoCommitFailedXAERNOTARetryable // the coordinator eventually stops retrying
			}
			require.Eventually(t, func() bool {
				status, _ := broken.connector.Resource().Commit(t.Context(), broken.onlyBranch(x))
				return status == want
			}, testTimeout, 10*time.Millisecond)
			assert.Equal(t, "105 100 100", e.balances())
		}))
	}
}

// A rollback request arrives for an open branch while its connection is being closed.
func TestCloseDuringRollback(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		ordered := make(chan struct{})
		var closing atomic.Bool
		e.inner = closeHookConnector{e.inner, func(inner driver.Conn) error {
			if closing.CompareAndSwap(true, false) {
				<-ordered
			}
			return inner.Close()
		}}
		own, f := e.breakable(xa.Config{})
		f.set(func(query string, run func() error) error {
			if strings.HasPrefix(query, "KILL QUERY") || strings.Contains(query, "pg_cancel_backend") {
				close(ordered) // the rollback request has found the session in use
			}
			return run()
		})
		ctx, x := own.beginGlobal()
		c, err := own.connector.Connect(ctx)
		require.NoError(t, err)
		_, err = c.(driver.ConnBeginTx).BeginTx(ctx, driver.TxOptions{})
		require.NoError(t, err)
		closing.Store(true)
		closed := make(chan error, 1)
		go func() { closed <- c.Close() }()
		require.Eventually(t, func() bool { return !closing.Load() }, testTimeout, time.Millisecond)
		own.rollback(x)
		require.NoError(t, <-closed)
	})
}

// A rollback request waits for a connection in order to interrupt the branch. When it gets the connection, the branch
// has ended, and its session may be running other work. So the request must not interrupt that session.
func TestLateInterruption(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		wanted := make(chan struct{})
		free := make(chan struct{})
		var busy atomic.Bool
		e.inner = resetHookConnector{e.inner, func() {
			if busy.CompareAndSwap(true, false) {
				close(wanted)
				<-free
			}
		}}
		own, f := e.breakable(xa.Config{})
		f.set(func(query string, run func() error) error {
			assert.False(t, strings.HasPrefix(query, "KILL") || strings.Contains(query, "pg_cancel_backend"), query)
			return run()
		})
		holder, err := e.plain.Begin()
		require.NoError(t, err)
		_, err = holder.Exec("UPDATE account SET balance = 1 WHERE id = 1")
		require.NoError(t, err)
		ctx, x := own.beginGlobal()
		failed := make(chan error, 1)
		ended := make(chan error, 1)
		go func() {
			_, err := own.db.ExecContext(ctx, "UPDATE account SET balance = 0")
			failed <- err
		}()
		require.Eventually(t, func() bool {
			n, err := testenv.LockWaits(t.Context(), e.plain)
			return err == nil && n > 0
		}, testTimeout, 10*time.Millisecond)
		busy.Store(true)
		go func() {
			_, err := own.connector.Resource().Rollback(t.Context(), own.onlyBranch(x))
			ended <- err
		}()
		<-wanted
		require.NoError(t, holder.Rollback())
		require.ErrorIs(t, <-failed, rm.ErrNotActive)
		close(free)
		require.NoError(t, <-ended)
		own.requireClean()
	})
}

// resetHookConnector is a connector whose connections call reset before they are reused.
type resetHookConnector struct {
	driver.Connector
	reset func()
}

func (w resetHookConnector) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := w.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return waitingConn{c.(modernConn), w}, nil
}

type waitingConn struct {
	modernConn
	connector resetHookConnector
}

func (c waitingConn) ResetSession(ctx context.Context) error {
	c.connector.reset()
	return c.modernConn.ResetSession(ctx)
}

// The application keeps rows open indefinitely. Neither the rollback of its transaction nor other writers of those rows
// must wait for it.
func TestRollbackDoesNotWaitForReaders(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		ctx, x := e.beginGlobal()
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
		require.NoError(t, err)
		rows, err := tx.QueryContext(ctx, "SELECT id FROM account")
		require.NoError(t, err)
		require.True(t, rows.Next())
		require.Eventually(t, func() bool {
			status, err := e.connector.Resource().Rollback(t.Context(), e.onlyBranch(x))
			return err == nil && status == protocol.BranchPhaseTwoRollbacked
		}, testTimeout, 10*time.Millisecond)
		_, err = e.plain.Exec("UPDATE account SET balance = balance + 1")
		require.NoError(t, err)
		require.ErrorIs(t, tx.Commit(), rm.ErrNotActive)
		assert.Equal(t, "101 101 101", e.balances())
		e.requireClean()
	})
}

// If a branch is rolled back in the last moment of its XA PREPARE, MySQL forgets the branch but keeps its locks. A test
// cannot prolong that moment, so the session runs another statement that looks the same to other sessions.
func TestNoRollbackDuringPrepare(t *testing.T) {
	e := openMySQL(t, testenv.MySQLServer{Name: "MySQL", Database: testenv.MySQL}, xa.Config{})
	var queries []string
	e.inner = rewritingConnector{e.inner, func(query string) string {
		queries = append(queries, query)
		return query
	}}
	other, f := e.breakable(xa.Config{})
	var sent atomic.Int32
	f.set(func(query string, run func() error) error {
		if strings.HasPrefix(query, "XA ROLLBACK") {
			sent.Add(1)
			listed := slices.Index(queries, "XA RECOVER")
			assert.True(t, listed >= 0 && strings.Contains(strings.Join(queries[listed:], ";"), "LOCATE"), "the list comes first: %q", queries)
		}
		return run()
	})
	ctx, x := e.beginGlobal()
	session, err := e.db.Conn(t.Context())
	require.NoError(t, err)
	defer session.Close()
	tx, err := session.BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0 WHERE id = 1")
	require.NoError(t, err)
	rollback := func() protocol.BranchStatus {
		queries = nil
		status, _ := other.connector.Resource().Rollback(t.Context(), e.onlyBranch(x))
		return status
	}
	assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable, rollback())
	assert.Zero(t, sent.Load(), "XA PREPARE may begin at any moment")

	require.NoError(t, tx.Commit())
	ended := make(chan error, 1)
	holder, err := e.plain.Begin()
	require.NoError(t, err)
	_, err = holder.Exec("UPDATE account SET balance = 1 WHERE id = 2")
	require.NoError(t, err)
	prepare := fmt.Sprintf("XA PREPARE X'%x',X'%x',9752", x, fmt.Sprint("-", e.onlyBranch(x).ID))
	go func() {
		_, err := session.ExecContext(t.Context(), "UPDATE account SET balance = balance /* "+prepare+" */ WHERE id = 2")
		ended <- err
	}()
	require.Eventually(t, func() bool {
		n, err := testenv.LockWaits(t.Context(), e.plain)
		return err == nil && n > 0
	}, testTimeout, 10*time.Millisecond)
	assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, rollback())
	assert.Zero(t, sent.Load(), "XA PREPARE has not ended")

	require.NoError(t, holder.Rollback())
	require.NoError(t, <-ended)
	assert.Equal(t, protocol.BranchPhaseTwoRollbacked, rollback())
	assert.Empty(t, e.inDoubt(x))
	assert.Equal(t, "100 100 100", e.balances())
}
