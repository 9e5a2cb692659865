package driver

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/saga/machine"
)

// A coordinator retries failed compensations, but a saga can also be compensated after its success has ended its
// transaction. Then the notice of the failed end stays in the log, and the nodes retry.

// retryInterval is the least time between two such attempts. It is the longest of a coordinator with default settings.
const retryInterval = 30 * time.Second

// statusReader is a Coordinator that tells the status of a transaction. The answer to a report does not: for an unknown
// transaction it repeats the reported status.
type statusReader interface {
	Status(ctx context.Context, xid string) (protocol.GlobalStatus, error)
}

// failedAfterSuccess reports whether one of the notices is that of a failed compensation after a success.
func failedAfterSuccess(i *machine.Instance, notices ...machine.Notice) bool {
	return i.Status == machine.Succeeded && compensationFailed(i.Compensation) && slices.Contains(notices, unreported(i))
}

// leavesRetry reports whether the coordinator will not retry the compensation of a reported end. While it has the
// transaction only it may, since an operator can have stopped it for work by hand.
func (d *Driver) leavesRetry(ctx context.Context, r report) (bool, error) {
	reader, ok := d.Coordinator.(statusReader)
	if !ok || !r.failedAfterSuccess {
		return false, nil
	}
	status, err := reader.Status(ctx, r.xid)
	return status == protocol.StatusCommitted || status == protocol.StatusFinished, err
}

// retry repeats the compensation of the saga whose end a notice stands for, unless no attempt could succeed.
func (o *overdueNotices) retry(ctx context.Context, end machine.Notice) {
	log, err := o.d.Store.Load(ctx, end.Instance)
	switch {
	case err != nil, log.Instance.Live, unreported(log.Instance) != end: // a later round sees what has become of it
	case hasFailedCompensation(log.Rows):
		o.undo(ctx, log.Instance, undoRequest(end.Instance, machine.UndoRequested))
	default: // it has stopped at a state that has no compensation
		o.d.acknowledge(report{xid: end.Instance, notices: []machine.Notice{end}})
	}
}

// hasFailedCompensation reports whether the last attempt to undo some step has not succeeded.
func hasFailedCompensation(rows []*machine.Row) bool {
	failed := map[string]bool{}
	for _, r := range rows {
		switch {
		case !r.IsCompensation():
		case r.Status == machine.Succeeded:
			delete(failed, r.CompensatedFor)
		default:
			failed[r.CompensatedFor] = true
		}
	}
	return len(failed) > 0
}
