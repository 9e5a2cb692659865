package at_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
)

// multiStatementCounter is a network connection that counts the multi-statement texts sent on it.
type multiStatementCounter struct {
	*net.TCPConn
	texts *atomic.Int64
}

func (c multiStatementCounter) Write(packet []byte) (int, error) {
	if bytes.Contains(packet, []byte("; ")) {
		c.texts.Add(1)
	}
	return c.TCPConn.Write(packet)
}

// A Galera node may roll back a local transaction between its last two statements. If both were sent in one text, the
// COMMIT would still succeed, and the application's change would be lost.
func TestAGaleraNodeGetsOneStatementAtATime(t *testing.T) {
	var texts atomic.Int64
	intercept := func(c *net.TCPConn) net.Conn { return multiStatementCounter{c, &texts} }
	e := openIntercepted(t, testenv.Galera(t), intercept, []string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100)"})
	ctx, x := e.global()
	e.exec(ctx, "UPDATE account SET n = n - 1 WHERE id = 1")
	require.Equal(t, "1|99\n", e.dump("SELECT * FROM account"))
	e.tc.rollback(x)
	require.Equal(t, "1|100\n", e.dump("SELECT * FROM account"))
	require.Zero(t, texts.Load())
	_, err := e.db.ExecContext(ctx, "UPDATE account SET id = RAND()")
	require.ErrorIs(t, err, at.ErrPrimaryKeyChanged)
	require.NotContains(t, err.Error(), "XA", "Galera has none")

	// Commits of other nodes may reach this node late, so the application and phase two must wait for them.
	var waits int
	require.NoError(t, e.db.QueryRowContext(ctx, "SELECT @@wsrep_sync_wait").Scan(&waits))
	require.Equal(t, 7, waits)
	pool := e.connector.Resource().PhaseTwo()
	for range 2 { // the connection that opened the data source, and a new connection
		c, err := pool.Conn(t.Context())
		require.NoError(t, err)
		defer c.Close()
		require.NoError(t, c.QueryRowContext(t.Context(), "SELECT @@wsrep_sync_wait").Scan(&waits))
		require.Equal(t, 7, waits)
	}
}

// silentAborter is a network connection that rolls its transaction back unnoticed, as Galera does after a rare race. It
// does so once, before the next packet that contains the text in before.
type silentAborter struct {
	*net.TCPConn
	before *atomic.Pointer[string]
}

func (c silentAborter) Write(packet []byte) (int, error) {
	if text := c.before.Load(); text != nil && bytes.Contains(packet, []byte(*text)) {
		c.before.Store(nil)
		const rollback, okBytes = "\x09\x00\x00\x00\x03ROLLBACK", 11 // a COM_QUERY packet, and the size of its response
		if _, err := io.WriteString(c.TCPConn, rollback); err != nil {
			return 0, err
		}
		if _, err := io.ReadFull(c.TCPConn, make([]byte, okBytes)); err != nil {
			return 0, err
		}
	}
	return c.TCPConn.Write(packet)
}

func TestASilentRollbackOnGaleraCommitsNothing(t *testing.T) {
	var abortBefore atomic.Pointer[string]
	intercept := func(c *net.TCPConn) net.Conn { return silentAborter{c, &abortBefore} }
	e := openIntercepted(t, testenv.Galera(t), intercept, []string{
		"CREATE TABLE account (id INT PRIMARY KEY, n INT UNIQUE)", "INSERT INTO account VALUES (1, 100)", "CREATE TABLE entry (id INT PRIMARY KEY)",
	})
	book := func(ctx context.Context) error {
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		defer func() { _ = tx.Rollback() }()
		for _, statement := range []string{"UPDATE account SET n = n - 1 WHERE id = 1", "SELECT 'fee'", "INSERT INTO entry VALUES (1)"} {
			if _, err := tx.ExecContext(ctx, statement); err != nil {
				return err
			}
		}
		return tx.Commit()
	}
	requireUnchanged := func() {
		t.Helper()
		require.Nil(t, abortBefore.Load(), "the rollback was not injected")
		require.Equal(t, "1|100\n", e.dump("SELECT * FROM account"))
		require.Empty(t, e.dump("SELECT * FROM entry"))
	}

	for _, query := range []string{"FROM `account` WHERE (`id`", "FROM `entry` WHERE", "SELECT 'fee'"} { // two after images, and the program's query
		abortBefore.Store(&query)
		ctx, _ := e.global()
		require.ErrorIs(t, book(ctx), rm.ErrLockConflict, query)
		requireUnchanged()
	}

	// A rollback has deleted the entry when it reads the account.
	ctx, x := e.global()
	require.NoError(t, book(ctx))
	abortBefore.Store(new("FROM `account`"))
	if _, err := e.tryRollback(x); err != nil {
		e.tc.rollback(x)
	}
	requireUnchanged()

	// AT itself ends the transaction of a statement that changes nothing.
	ctx, _ = e.global()
	e.exec(ctx, "DELETE FROM account WHERE n = 7")
}
