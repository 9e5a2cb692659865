package tm

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// refuseHiddenError prevents the commit if a call has a hidden error: an exception that a Java handler threw although
// its reply has a success status. The refusal is reported as a hazard, a sign that a transaction may not be atomic.
//
// It must run after the wait for running calls, because their replies may report such an error.
func (t *Tx) refuseHiddenError(ctx context.Context) {
	hidden := t.scope.HiddenError()
	if hidden.Exception == "" {
		return
	}
	if t.whyNotCommit(ctx) != nil {
		return // the transaction rolls back anyway
	}
	cause := fmt.Sprintf("the call %s has a success status, but its handler threw %s", hidden.Call, hidden.Exception)
	const remedy = "check the reply and return an error, or make the call with tm.AcceptErrors(ctx) to commit anyway"
	if t.setRollbackOnly(fmt.Errorf("%w: %s; %s", ErrHiddenError, cause, remedy)) {
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardRefused, XID: t.xid, Cause: cause, BusinessKey: t.businessKey, Call: hidden.Call})
	}
}
