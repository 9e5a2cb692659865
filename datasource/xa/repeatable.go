package xa

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol"
)

var errQueryNotValidated = fmt.Errorf("%w: the coordinator does not see queries under XA; use AT for this database, "+
	"or read with FOR UPDATE and a context of datasource.AllowDirty", protocol.ErrCannotValidate)

// admitQuery refuses a query of a global transaction with repeatable reads.
func (c *conn) admitQuery(ctx context.Context, xid, query string) error {
	if xid == "" || sqlctx.AllowsDirty(ctx) || sqlctx.IsBookkeeping(ctx) {
		return nil
	}
	caller := inflight.ScopeOf(ctx)
	if c.tx != nil {
		caller = c.tx.caller
	}
	if !caller.Repeatable() {
		return nil
	}
	switch sqlparse.Verb(c.res.cfg.Dialect, query) {
	case "INSERT", "UPDATE", "DELETE": // The rows of RETURNING stay locked.
		return nil
	}
	return errQueryNotValidated
}
