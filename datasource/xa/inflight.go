package xa

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// Before the initiator commits a global transaction, it waits for the writes that
// are still running in this process. Package inflight keeps track of them. A local
// transaction counts as one such write, from its first writing statement until it
// has committed or failed.

// Reasons why a branch ended without being prepared. They are reported to package inflight.
var (
	errRolledBack = errors.New("it was rolled back")
	errConnClosed = errors.New("its connection was closed")
)

// trackFirstWrite registers the branch as a running write if st is its first write,
// so that the global commit waits for the branch. st may be nil. It fails if the
// global transaction no longer accepts writes.
func (t *localTx) trackFirstWrite(st *statement) (err error) {
	cfg := &t.conn.res.cfg
	if t.op != nil || st == nil {
		return nil
	}
	if !st.knownToWrite && !mayWrite(cfg.Dialect, st.query) {
		return nil
	}
	t.op, err = t.caller.StartWrite(t.xid, "an XA branch on "+protocol.HideCredentials(cfg.ResourceID))
	if err != nil {
		return fmt.Errorf("%w: %s: %w", rm.ErrNotActive, t.xid, err)
	}
	t.wrote = true
	t.op.AbortsWith(t.ctxErr) // database/sql rolls the transaction back when the context of BeginTx ends.
	return nil
}

// mayWrite reports whether query may change rows. Even a SELECT may, if it calls a function that is not a common
// built-in.
func mayWrite(d schema.Dialect, query string) bool {
	verb := sqlparse.Verb(d, query)
	switch {
	case readVerbs[verb], verb == "SET", verb == "SAVEPOINT", verb == "RELEASE", verb == "ROLLBACK":
		return sqlparse.MayWrite(d, query) // checks for any SQL mode; asking the session would cost a round trip
	}
	return true
}
