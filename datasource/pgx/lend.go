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

// Tx.Conn hands out pgx's own connection, whose methods cannot be wrapped. Libraries mostly want its settings or types,
// which is harmless. So from then on a tap notices any traffic between the calls of Conn.

// beginWait bounds the BEGIN that Tx.Conn may have to send, as it has no context.
const beginWait = 30 * time.Second

var errBypassed = sqlparse.Refuse("a statement on the connection of Tx.Conn, which a global rollback would not undo",
	"use the methods of the pgx.Tx")

// Conn returns pgx's own connection. In a global transaction, sending anything on it makes the later statements and
// Commit fail.
func (t *tx) Conn() *pgx.Conn {
	c, conn := t.conn, t.conn.checkout.conn
	if conn == nil || c.tx == nil || c.tx.inner != t.inner {
		return nil
	}
	if found, ok := taps.Load(weak.Make(conn.PgConn().Frontend())); ok {
		c.tap = found.(*tap)
	} else { // a hook has replaced BuildFrontend, so anything may be sent
		c.tap = new(tap)
		c.tap.used.Store(true)
	}
	c.reclaim()
	defer c.lend()
	ctx, cancel := context.WithTimeout(context.Background(), beginWait)
	defer cancel()
	if c.checkout.pinned = true; t.inner.Expose(ctx) != nil {
		_ = conn.Close(ctx) // or a statement on it would commit by itself
	}
	return conn
}

// lend must follow each call that may use the connection, and the closing of its results.
func (c *Conn) lend() {
	if c.tap == nil || c.checkout.conn == nil {
		return
	}
	xid, _ := c.checkout.exec.BoundXID()
	pg := c.checkout.conn.PgConn()
	c.tap.global.Store(xid != "")
	c.tap.lent.Store(!pg.IsBusy() && !pg.IsClosed()) // nobody else can use it while results are read
}

// reclaim must precede such a call.
func (c *Conn) reclaim() {
	if c.tap == nil {
		return
	}
	c.tap.lent.Store(false)
	if !c.tap.used.Swap(false) || c.raw(context.Background(), func(*pgx.Conn) error { return nil }) == nil || c.tx == nil {
		return // only a global transaction refuses such work
	}
	var reason error = errBypassed
	if co := &c.checkout; co.conn.PgConn().TxStatus() == 'I' {
		reason = fmt.Errorf("%w: it was ended without an undo record, so check its rows: %w", wrap.ErrOutcomeUnknown, reason)
		xid, _ := co.exec.BoundXID()
		co.pool.source.Warnings.Warn("a local transaction was ended through Tx.Conn", "xid", xid, "err", reason)
	}
	c.tx.inner.Abandon(reason)
}

// tap lies between a connection's frontend and its socket.
type tap struct {
	r io.Reader
	w io.Writer
	// used means that there was traffic while the connection was lent, and global that it is in a global transaction.
	lent, used, global atomic.Bool
}

// taps has the tap of each frontend, by a weak pointer. pgx builds a frontend before it shows the connection to any hook.
var taps sync.Map

func tapped(build pgconn.BuildFrontendFunc) pgconn.BuildFrontendFunc {
	return func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		t := &tap{r: r, w: w}
		frontend := build(t, t)
		var key any = weak.Make(frontend)
		taps.Store(key, t)
		runtime.AddCleanup(frontend, taps.Delete, key)
		return frontend
	}
}

// Read notices the answers to what pgx writes straight to the socket.
func (t *tap) Read(p []byte) (int, error) {
	if t.lent.Load() {
		t.used.Store(true)
	}
	return t.r.Read(p)
}

// Write refuses to end the transaction, whose rollback must cover all that is sent. pgx then closes the connection.
func (t *tap) Write(p []byte) (int, error) {
	if t.lent.Load() {
		if t.used.Store(true); t.global.Load() && endsTransaction(p) {
			return 0, errBypassed
		}
	}
	return t.w.Write(p)
}

var endingVerb = regexp.MustCompile(`^(COMMIT|END|ABORT|PREPARE TRANSACTION)\b|^ROLLBACK( WORK| TRANSACTION)?( AND|$)`)

// endsTransaction looks at the texts among messages to the server.
func endsTransaction(messages []byte) bool {
	const header = 5 // the type, and a length that includes itself
	for len(messages) >= header {
		end := 1 + int(binary.BigEndian.Uint32(messages[1:]))
		if end < header || end > len(messages) {
			break
		}
		var query pgproto3.Query
		var parse pgproto3.Parse
		if body := messages[header:end]; messages[0] == 'Q' && query.Decode(body) == nil || messages[0] == 'P' && parse.Decode(body) == nil {
			if verbs, _ := sqlparse.Verbs(schema.PostgreSQL, query.String+parse.Query); slices.ContainsFunc(verbs, endingVerb.MatchString) {
				return true
			}
		}
		messages = messages[end:]
	}
	return false
}
