package qiaopgx

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file detects statements that bypass AT through Tx.Conn.
//
// Tx.Conn returns the underlying *pgx.Conn, which is a struct, so its methods cannot be intercepted. Most libraries
// only want its settings or its type map, which is harmless. So once Tx.Conn has been called, the connection counts as
// "lent" to the application between the calls of this package. A tap on the socket records any traffic during that
// time.

// beginTimeout is the timeout for the deferred BEGIN that Tx.Conn may have to send. Tx.Conn takes no context.
const beginTimeout = 30 * time.Second

var errBypassed = sqlparse.Refuse("a statement on the connection of Tx.Conn, which a global rollback would not undo",
	"use the methods of the pgx.Tx")

// Conn returns the underlying pgx connection. In a global transaction, sending anything on that connection fails, and so
// do all later statements and Commit.
func (t *tx) Conn() *pgx.Conn {
	c := t.conn
	conn := t.conn.checkout.conn
	if conn == nil || c.tx == nil || c.tx.inner != t.inner { // The transaction has ended.
		return nil
	}
	c.tap = conn.PgConn().CustomData()[tapKey].(*tap)
	c.reclaim()
	defer c.lend()
	ctx, cancel := context.WithTimeout(context.Background(), beginTimeout)
	defer cancel()
	c.checkout.pinned = true        // The application now knows this physical connection, so it must not be replaced.
	if t.inner.Expose(ctx) != nil { // Expose sends the BEGIN if AT has deferred it.
		_ = conn.Close(ctx) // BEGIN failed. Close the connection, or a statement on it would run in autocommit mode.
	}
	return conn
}

// lend marks the connection as lent, so that the tap attributes any traffic to the application. It must be called after
// each call that may use the connection, and after the results of that call are closed.
func (c *Conn) lend() {
	if c.tap == nil || c.checkout.conn == nil {
		return
	}
	xid, _ := c.checkout.exec.BoundXID()
	pg := c.checkout.conn.PgConn()
	c.tap.inGlobalTx.Store(xid != "")
	// While results are being read, the connection is busy, so the application cannot use it directly.
	c.tap.lent.Store(!pg.IsBusy() && !pg.IsClosed())
}

// reclaim reverses lend. It must be called before each call that may use the connection. If the application has used
// the lent connection in a global transaction, reclaim makes the local transaction rollback-only.
func (c *Conn) reclaim() {
	if tail := c.checkout.tail; tail != nil { // The application may still be iterating.
		tail.Buffer()
	}
	if c.tap == nil {
		return
	}
	c.tap.lent.Store(false)
	if !c.tap.used.Swap(false) {
		return // the application has not used the connection
	}
	// Treat the use like a call of Raw, which only a global transaction forbids.
	allowed := c.raw(context.Background(), func(*pgx.Conn) error { return nil }) == nil
	if !allowed && c.tx != nil {
		c.tx.inner.Abandon(errBypassed)
	}
}

// tap wraps a connection's socket, below TLS. It records whether the application sends anything while the connection is
// lent, and refuses that in a global transaction.
type tap struct {
	net.Conn
	// lent is set while the application may use the connection directly. used is set if it has written during that
	// time. inGlobalTx is set if the connection is in a global transaction.
	lent, used, inGlobalTx atomic.Bool
}

// tapKey is the key of a connection's tap in its CustomData.
const tapKey = "qiao.tap"

// withTap returns a hook for pgxpool's BeforeConnect that calls hook, which may be nil, and then gives the connection a tap.
func withTap(hook func(context.Context, *pgx.ConnConfig) error) func(context.Context, *pgx.ConnConfig) error {
	return func(ctx context.Context, config *pgx.ConnConfig) error {
		if hook != nil {
			if err := hook(ctx, config); err != nil {
				return err
			}
		}
		var latest atomic.Pointer[tap] // pgx dials each host in turn, and later dials to cancel queries.
		dial, afterConnect := config.DialFunc, config.AfterConnect
		config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			socket, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			t := &tap{Conn: socket}
			latest.Store(t)
			return t, nil
		}
		config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
			conn.CustomData()[tapKey] = latest.Load()
			if afterConnect == nil {
				return nil
			}
			return afterConnect(ctx, conn)
		}
		return nil
	}
}

// Write refuses the application's messages in a global transaction. They would have no images, and might commit AT's
// changes without an undo record. pgx closes the connection after this error.
func (t *tap) Write(p []byte) (int, error) {
	if t.lent.Load() {
		t.used.Store(true)
		if t.inGlobalTx.Load() {
			return 0, errBypassed
		}
	}
	return t.Conn.Write(p)
}
