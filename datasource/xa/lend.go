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
// work needs the connection sooner, it gets another session.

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
	if c.lentTo != nil && c.refs.Load() == 1 {
		c.lentTo = nil
		c.closeStale()
	}
	return c.lentTo != nil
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
	for _, inner := range c.statements {
		c.staleStmts = append(c.staleStmts, inner)
	}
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
