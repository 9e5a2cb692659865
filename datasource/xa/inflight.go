package xa

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// How a branch can end without a commit.
var (
	errRolledBack = errors.New("it was rolled back")
	errConnClosed = errors.New("its connection was closed")
)

// track makes the commit of the global transaction wait for the branch, if st is its first write. st may be nil.
func (t *localTx) track(st *statement) (err error) {
	cfg := &t.conn.res.cfg
	if t.op != nil || st == nil || !st.writes && !mayWrite(cfg.Dialect, st.query) {
		return nil
	}
	if t.op, err = t.caller.StartWrite(t.xid, "an XA branch on "+protocol.HideCredentials(cfg.ResourceID)); err != nil {
		return fmt.Errorf("%w: %s: %w", rm.ErrNotActive, t.xid, err)
	}
	t.op.AbortsWith(t.ctxErr)
	return nil
}

// mayWrite reports whether a text may change rows. A query may if it calls a function that is not a common built-in one.
func mayWrite(d schema.Dialect, query string) bool {
	switch verb := sqlparse.Verb(d, query); {
	case readVerbs[verb], verb == "SET", verb == "SAVEPOINT", verb == "RELEASE", verb == "ROLLBACK":
		return sqlparse.MayWrite(d, query) // in any mode, since asking the session would cost a round trip
	}
	return true
}
