package xa

import (
	"context"
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A shared branch needs one session until its function ends, but it must not keep a connection of the application's
// pool: in a full pool, the function's next statement would wait for itself. So the connection of the branch's first
// statement lends its session, and returns to the pool. It takes the session back when the branch has ended. If other
// work needs the connection sooner, it gets another session. Before a session is opened, one is taken from an idle
// connection whose loan has ended. Otherwise the pool's idle connections would double the number of sessions.

// lendSession gives the connection's session to a branch of s. It returns the connection on which that branch runs.
func (c *conn) lendSession(ctx context.Context, s *share) (host *conn, err error) {
	if c.lentTo == s { // The caller holds the turn, and the earlier branch has ended.
		c.lentTo, c.detached = nil, true
	}
	if err := c.reattach(ctx); err != nil {
		return nil, err
	}
	c.lentTo = s
	c.refs.Store(2) // one reference for each of the two connections
	return &conn{res: c.res, session: c.session, borrows: true}, nil
}

// returnSession ends the use of a borrowed session, after its branch has been prepared or rolled back.
func (c *conn) returnSession() {
	c.closeStatements()
	c.mu.Lock()
	c.closed = true
	broken := c.broken
	c.mu.Unlock()
	if broken {
		_ = c.session.close()
		return
	}
	c.res.unref(c.session)
}

// takeBack ends the loan of the connection's session if no branch needs it any more. It reports whether the session
// is still lent.
func (c *conn) takeBack() (stillLent bool) {
	if c.isListed && !c.res.branches.unlistLender(c) {
		// Another connection has the session. This one continues as if the branch had closed it.
		c.session, c.statements = &session{inner: c.inner}, nil
		c.refs.Store(sessionClosed)
	}
	if c.lentTo != nil && c.refs.Load() == 1 {
		c.lentTo = nil
		c.closeStale()
	}
	return c.lentTo != nil
}

// listLender offers the lent session of c, which is returning to the pool, to other connections. The next takeBack
// withdraws the offer, and c must not change until then.
func (r *registry) listLender(c *conn) {
	c.isListed = true
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lenders[c] = struct{}{}
}

// unlistLender withdraws the offer of listLender. It returns false if the session has been taken.
func (r *registry) unlistLender(c *conn) bool {
	c.isListed = false
	r.mu.Lock()
	defer r.mu.Unlock()
	_, listed := r.lenders[c]
	delete(r.lenders, c)
	return listed
}

// takeUnused removes and returns a session that neither a branch nor the application is using, or nil.
func (r *registry) takeUnused() *session {
	if s := r.takeIdle(); s != nil {
		return s
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.lenders {
		if c.refs.Load() == 1 {
			delete(r.lenders, c)
			c.abandonStatements()
			return c.session
		}
	}
	return nil
}

// abandonStatements leaves the connection's prepared statements for the session's next user to close.
func (c *conn) abandonStatements() {
	for _, inner := range c.statements {
		c.staleStmts = append(c.staleStmts, inner)
	}
}

// endLoan makes a connection independent of the branch that has its session. A sql.Conn must keep its session, so the
// branch is prepared early. Afterwards the connection is detached, and reattach does the rest.
func (c *conn) endLoan(ctx context.Context) error {
	if !c.replaceable {
		if err := c.lentTo.prepareEarly(ctx, c.session); err != nil {
			return err
		}
	}
	c.lentTo, c.detached = nil, true
	return nil
}

// replaceSession gives a detached connection another session.
func (c *conn) replaceSession(ctx context.Context) error {
	s, err := c.res.openSession(ctx)
	if err != nil {
		return err
	}
	c.abandonStatements()
	c.res.unref(c.session)
	c.session, c.statements, c.detached = s, nil, false
	return nil
}

// sessionFunctions matches the functions whose effect stays in the session.
var sessionFunctions = regexp.MustCompile(`(?i)\b(set_config|get_lock|pg_(try_)?advisory_lock(_shared)?)\s*\(`)

// usesSessionState reports whether a statement gives its session a state on which later statements may rely.
func usesSessionState(d schema.Dialect, query string) bool {
	switch sqlparse.Verb(d, query) {
	case "SET", "USE", "PREPARE":
		return true
	case "CREATE":
		return strings.Contains(strings.ToUpper(query), " TEMP")
	case "SELECT", "DO":
		return sqlparse.MayWrite(d, query) && sessionFunctions.MatchString(query)
	}
	return false
}
