package qiaopgx

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"regexp"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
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

// Conn returns the underlying pgx connection. In a global transaction, sending anything on that connection makes all
// later statements and Commit fail.
func (t *tx) Conn() *pgx.Conn {
	c := t.conn
	conn := t.conn.checkout.conn
	if conn == nil || c.tx == nil || c.tx.inner != t.inner { // The transaction has ended.
		return nil
	}
	if found, ok := taps.Load(weak.Make(conn.PgConn().Frontend())); ok {
		c.tap = found.(*tap)
	} else { // A hook has replaced BuildFrontend, so there is no real tap. Assume that the connection gets used.
		c.tap = new(tap)
		c.tap.used.Store(true)
	}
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
	if allowed || c.tx == nil {
		return
	}

	var reason error = errBypassed
	// If no transaction is open any more, the application has ended it on the lent
	// connection.
	if co := &c.checkout; co.conn.PgConn().TxStatus() == txStatusIdle {
		reason = fmt.Errorf("%w: it was ended without an undo record, so check its rows: %w", wrap.ErrOutcomeUnknown, reason)
		xid, _ := co.exec.BoundXID()
		co.pool.source.Warnings.Warn("a local transaction was ended through Tx.Conn", "xid", xid, "err", reason)
	}
	c.tx.inner.Abandon(reason)
}

// tap sits between a connection's protocol frontend and its socket, and records whether there is traffic while the
// connection is lent.
type tap struct {
	r io.Reader
	w io.Writer
	// lent is set while the application may use the connection directly. used is set if there was traffic during that
	// time. inGlobalTx is set if the connection is in a global transaction.
	lent, used, inGlobalTx atomic.Bool
}

// taps maps a weak pointer to each frontend to the frontend's tap. The tap cannot be stored in the connection, because
// pgx builds the frontend before it passes the connection to any hook.
var taps sync.Map

// withTap wraps build, so that each new frontend reads and writes through a tap.
func withTap(build pgconn.BuildFrontendFunc) pgconn.BuildFrontendFunc {
	return func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		t := &tap{r: r, w: w}
		frontend := build(t, t)
		var key any = weak.Make(frontend)
		taps.Store(key, t)
		runtime.AddCleanup(frontend, taps.Delete, key)
		return frontend
	}
}

// Read records traffic too, because pgx writes some messages straight to the socket. Only their responses pass through
// the tap.
func (t *tap) Read(p []byte) (int, error) {
	if t.lent.Load() {
		t.used.Store(true)
	}
	return t.r.Read(p)
}

// Write records traffic. In a global transaction, it also refuses statements that would end the local transaction,
// because a rollback must be able to undo everything that was sent. pgx closes the connection after this error.
func (t *tap) Write(p []byte) (int, error) {
	if t.lent.Load() {
		t.used.Store(true)
		if t.inGlobalTx.Load() && endsTransaction(p) {
			return 0, errBypassed
		}
	}
	return t.w.Write(p)
}

// endingVerb matches the verb of a statement that ends a transaction. It does not match ROLLBACK TO SAVEPOINT.
var endingVerb = regexp.MustCompile(`^(COMMIT|END|ABORT|PREPARE TRANSACTION)\b|^ROLLBACK( WORK| TRANSACTION)?( AND|$)`)

// endsTransaction reports whether a sequence of protocol messages contains a Query or Parse message whose SQL ends the
// transaction.
func endsTransaction(messages []byte) bool {
	const header = 5 // one byte for the type, and four for the length, which counts itself
	for len(messages) >= header {
		end := 1 + int(binary.BigEndian.Uint32(messages[1:]))
		if end < header || end > len(messages) {
			break
		}
		if sql, ok := messageSQL(messages[0], messages[header:end]); ok {
			verbs, _ := sqlparse.Verbs(schema.PostgreSQL, sql)
			if slices.ContainsFunc(verbs, endingVerb.MatchString) {
				return true
			}
		}
		messages = messages[end:]
	}
	return false
}

// messageSQL returns the SQL of a Query or Parse message. ok is false for other messages, and for a malformed
// body.
func messageSQL(messageType byte, body []byte) (sql string, ok bool) {
	switch messageType {
	case 'Q':
		var query pgproto3.Query
		err := query.Decode(body)
		return query.String, err == nil
	case 'P':
		var parse pgproto3.Parse
		err := parse.Decode(body)
		return parse.Query, err == nil
	}
	return "", false
}
