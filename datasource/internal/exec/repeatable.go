package exec

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

var errReadsNotChecked = fmt.Errorf("%w: the data source does not check its reads; take client.CommittedReads out of Without, "+
	"or give the statement a context of datasource.AllowDirty", protocol.ErrCannotValidate)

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
