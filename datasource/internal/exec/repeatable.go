package exec

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

var errReadsNotChecked = fmt.Errorf("%w: the data source does not check its reads; take client.CommittedReads out of Without, "+
	"or give the statement a context of datasource.AllowDirty", protocol.ErrCannotValidate)

// admitUnprotected handles a query that AT cannot fully protect. It returns an error if the transaction has
// repeatable reads, and otherwise logs a warning. It does nothing if obstacle is nil.
func (c *Conn) admitUnprotected(ctx context.Context, scope Scope, r Request, obstacle error) error {
	if obstacle == nil {
		return nil
	}
	if scope.Repeatable() {
		return cannotValidate(r, obstacle)
	}
	c.warnUnprotected(ctx, r, obstacle)
	return nil
}

// cannotValidate does not wrap the obstacle, which might be taken for a reason to retry.
func cannotValidate(r Request, obstacle error) error {
	reason := obstacle.Error()
	if refusal, ok := errors.AsType[*sqlparse.Unsupported](obstacle); ok {
		reason = refusal.Reason + "; " + refusal.Remedy
	}
	return fmt.Errorf("%w: the query [%s]: %s; if nothing depends on its result, give it a context of datasource.AllowDirty",
		protocol.ErrCannotValidate, protocol.Truncate(r.Parsed.Reads.Summary, maxLoggedQuery), reason)
}

// markRowsMoved makes ErrRowsMoved retryable in a transaction with repeatable reads, like its other conflicts with writers.
func markRowsMoved(scope Scope, err error) error {
	if !scope.Repeatable() || !errors.Is(err, ErrRowsMoved) {
		return err
	}
	return fmt.Errorf("%w: %w", rm.ErrLockConflict, err)
}
