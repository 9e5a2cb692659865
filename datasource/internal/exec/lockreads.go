package exec

import (
	"cmp"
	"context"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlctx"
)

var errReadOnly = errors.New("cannot change rows in a read-only transaction")

// locksReads reports whether the transaction's queries lock their rows, unless their own contexts say otherwise.
func (t *Tx) locksReads() bool {
	return t.conn.source.LockReads && t.state.Scope().XID != "" && !t.allowsDirty
}

// driverOptions leaves ReadOnly to the executor where the server would refuse the locking clauses of queries.
func (t *Tx) driverOptions() TxOptions {
	o := t.options
	o.ReadOnly = o.ReadOnly && !t.locksReads()
	return o
}

// mustLock reports whether a statement has to lock the rows that it reads, and refuses one that cannot.
func (c *Conn) mustLock(ctx context.Context, scope Scope, st *sqlparse.Statement) (bool, error) {
	if c.tx != nil && c.tx.options.ReadOnly && c.tx.locksReads() && plan.Writes(st) {
		return false, errReadOnly
	}
	if st.Reads == nil || scope.XID == "" || sqlctx.AllowsDirty(ctx) || sqlctx.IsBookkeeping(ctx) ||
		c.tx != nil && (c.tx.allowsDirty || c.tx.state.Failed()) {
		return false, nil
	}
	for _, call := range st.Calls {
		if f, err := c.source.schemas.Function(ctx, &c.session, call); f.Reads {
			return true, sqlparse.Refuse("the function "+call.Name+" may read tables",
				"run its queries one by one, or, if it reads none, declare it IMMUTABLE or NO SQL")
		} else if err != nil {
			return true, err
		}
	}
	for _, sel := range st.Reads.Selects {
		for _, t := range sel.Tables {
			if system, err := meta.IsSystem(ctx, &c.session, c.dialect.ID(), t.Schema, t.Table); err != nil || !system {
				return true, cmp.Or(err, st.Reads.Refusal)
			}
		}
	}
	return false, nil
}
