package xa

import (
	"context"
	"fmt"
	"regexp"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol"
)

var errQueryNotValidated = fmt.Errorf("%w: the coordinator does not see queries under XA; use AT for this database, "+
	"or read with FOR UPDATE and a context of datasource.AllowDirty", protocol.ErrCannotValidate)

var readsOtherRows = regexp.MustCompile(`(?is)\b(SELECT|JOIN|USING)\b|\bSET\b.*\bFROM\b|^UPDATE\b[^=]*,[^=]*\bSET\b`)

// admitReads refuses a statement that may read rows without changing them, in a global transaction with repeatable reads.
func (c *conn) admitReads(ctx context.Context, xid, query string) error {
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
	dialect := c.res.cfg.Dialect
	switch sqlparse.Verb(dialect, query) {
	case "INSERT", "REPLACE", "UPDATE", "DELETE": // The changed rows stay locked.
		if !readsOtherRows.MatchString(sqlparse.WithoutValues(dialect, 0, query)) {
			return nil
		}
	case "SAVEPOINT", "RELEASE", "ROLLBACK":
		return nil
	}
	return errQueryNotValidated
}
