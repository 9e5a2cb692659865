package tm

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// refuseHiddenError prevents the commit if a call has a hidden error and the
// optional safeguard HandledErrors is on. A hidden error is an exception that a Java
// handler threw although its reply has a success status. The refusal is reported as
// a hazard, a sign that a transaction may not be atomic.
//
// It must run after the wait for running calls, because their replies may report such an error.
func (t *Tx) refuseHiddenError(ctx context.Context) {
	if !t.scope.Has(preset.HandledErrors) {
		return
	}
	report, ok := t.hiddenError(ext.HazardRefused)
	if !ok {
		return
	}
	if t.whyNotCommit(ctx) != nil {
		return // the transaction rolls back anyway
	}
	const remedy = "check the reply and return an error, or make the call with tm.AcceptErrors(ctx) to commit anyway"
	if t.setRollbackOnly(fmt.Errorf("%w: %s; %s", ErrHiddenError, report.Cause, remedy)) {
		hazard.Report(ctx, report)
	}
}

// reportHiddenError warns that the transaction has committed although a call had a
// hidden error. It stays silent if another problem has already been reported for
// this commit.
func (t *Tx) reportHiddenError(ctx context.Context) {
	report, ok := t.hiddenError(ext.HazardHiddenError)
	if ok && !t.commitReported.Swap(true) {
		hazard.Report(ctx, report)
	}
}

// hiddenError returns the first hidden error of the transaction's calls, as a hazard of the given kind.
func (t *Tx) hiddenError(kind ext.HazardKind) (ext.Hazard, bool) {
	hidden := t.scope.HiddenError()
	if hidden.Exception == "" {
		return ext.Hazard{}, false
	}
	cause := fmt.Sprintf("the call %s has a success status, but its handler threw %s", hidden.Call, hidden.Exception)
	return ext.Hazard{Kind: kind, XID: t.xid, Cause: cause, BusinessKey: t.businessKey, Call: hidden.Call}, true
}
