package exec

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlctx"
)

var errReadOnly = errors.New("cannot change rows in a read-only transaction")

// This file decides whether a query needs protection from values that another global transaction later rolls back.
// Under the setting LockReads, a query takes global locks on the rows that it reads, and is refused if it cannot. For
// the default protection, see committedreads.go. A context from AllowDirty exempts a query or a transaction.

// hidesReadOnly reports whether a read-only transaction must be begun as an ordinary one. Under LockReads, queries get
// locking clauses, which servers refuse in a read-only transaction. The executor then rejects writes itself.
func (t *Tx) hidesReadOnly() bool {
	return t.options.ReadOnly && t.conn.source.LockReads && t.state.Scope().XID != "" && !t.allowsDirty
}

// driverOptions returns the options with which the driver begins the transaction.
func (t *Tx) driverOptions() TxOptions {
	o := t.options
	o.ReadOnly = o.ReadOnly && !t.hidesReadOnly()
	return o
}

// mustLockReads reports whether a statement must lock the rows that it reads. There
// are three outcomes besides false and nil:
//
//   - true and nil: the statement must lock its rows, and can.
//   - true and an error: the statement must lock its rows, and the error says why it cannot.
//   - false and an error: the statement must not run at all.
func (c *Conn) mustLockReads(ctx context.Context, scope Scope, st *sqlparse.Statement) (bool, error) {
	if c.tx != nil && c.tx.hidesReadOnly() && plan.Writes(st) {
		return false, errReadOnly
	}
	if scope.XID == "" {
		return false, nil
	}
	if sqlctx.AllowsDirty(ctx) || sqlctx.IsBookkeeping(ctx) { // Bookkeeping is the SDK's own SQL.
		return false, nil
	}
	if c.tx != nil && (c.tx.allowsDirty || c.tx.state.Failed()) {
		return false, nil
	}
	if scope.Repeatable() && !c.source.ProtectsReads() {
		return false, errReadsNotChecked
	}
	if st.Reads == nil { // Reads is set only if the data source protects its reads.
		return false, nil
	}

	reads, obstacle := c.readsTables(ctx, st)
	if !reads {
		return false, nil
	}
	if err := c.checkReplica(ctx, st); err != nil {
		return false, err // with true, the query might run without locks
	}
	return true, obstacle
}

// readsTables reports whether a statement may read the application's tables, as opposed to system tables only. If it
// may, a non-nil error explains why its rows cannot be locked.
func (c *Conn) readsTables(ctx context.Context, st *sqlparse.Statement) (bool, error) {
	for _, call := range st.Calls {
		f, err := c.source.schemas.Function(ctx, &c.session, call)
		if f.Reads {
			return true, sqlparse.Refuse("the function "+call.Name+" may read tables",
				"run its queries one by one, or, if it reads none, declare it IMMUTABLE or NO SQL")
		}
		if err != nil {
			return true, err
		}
	}
	for _, sel := range st.Reads.Selects {
		for _, t := range sel.Tables {
			system, err := meta.IsSystem(ctx, &c.session, c.dialect.ID(), t.Schema, t.Table)
			if err != nil {
				return true, err
			}
			if !system {
				return true, st.Reads.Refusal
			}
		}
	}
	return false, nil
}
