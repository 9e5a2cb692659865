package xa

import (
	"context"
	"database/sql/driver"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// On MariaDB and older MySQL, a prepared branch stays attached to the session (the
// physical connection) that prepared it. The application cannot use that session
// until phase two. So the session is detached from its conn, the connection in the
// application's pool, and is held for phase two. session.refs counts its two users,
// the conn and the branch. When both are done, the session can serve a new conn.

// errDetached is returned when the application uses a sql.Conn whose session is still detached or has been closed.
// Substituting another session is not an option: it would silently lack the current database, variables, temporary
// tables and locks of the first.
var errDetached = fmt.Errorf("%w: its session cannot be used until the global transaction of the XA branch that it prepared "+
	"has ended, and is closed after HoldPrepared; use one local transaction, or take another connection from the pool",
	driver.ErrBadConn)

// detach reserves the connection's session for phase two of b, which the session has just prepared. This is needed on
// MariaDB and older MySQL, where a prepared branch stays attached to its session. If the session cannot be held, detach
// closes it, so that any session can finish the branch. The caller holds the session's mutex.
func (c *conn) detach(b *branch) {
	c.detached = true
	if c.borrows {
		c.refs.Add(1) // the branch's reference
	} else {
		c.refs.Store(2) // one reference for the connection, and one for the branch
	}
	if c.res.cfg.Hold < 0 || !c.res.branches.hold(b, c.session) {
		c.refs.Store(sessionClosed)
		c.broken = true
		_ = c.inner.Close() // the server keeps the prepared branch
	}
}

// reattach takes a detached session back once phase two has finished its branch. It waits up to heldWait, because the
// phase-two request may be on its way, and then returns errDetached. It must be called before the connection uses its session.
func (c *conn) reattach(ctx context.Context) error {
	if c.takeBack() {
		if err := c.endLoan(ctx); err != nil {
			return err
		}
	}
	for waited := time.Duration(0); c.detached; waited += pollInterval {
		refs := c.refs.Load()
		switch {
		case c.replaceable && !c.closed && refs != 1:
			if err := c.replaceSession(ctx); err != nil && c.refs.Load() != 1 { // The attempt may have freed its own session.
				return err
			}
		case c.closed || refs < 0 || waited > heldWait:
			return errDetached
		case refs == 1: // the branch is finished, and only this connection refers to the session
			c.detached = false
			c.closeStale()
		default:
			if err := sleep.For(ctx, pollInterval); err != nil {
				return err
			}
		}
	}
	c.replaceable = false
	return nil
}

// closeStale closes the prepared statements that the application closed while the session was detached. The next user
// of the session calls it.
func (s *session) closeStale() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, stmt := range s.staleStmts {
		_ = stmt.Close() // if the session is broken, its next statement fails
	}
	s.staleStmts = nil
}

// unref drops one reference to a detached session. When the last reference is gone, the session may be reused for
// another connection.
func (r *Resource) unref(s *session) {
	if s.refs.Add(-1) == 0 {
		r.branches.recycle(s)
		r.idle.Added() // Count the idle session against the limit on internal connections.
	}
}
