package driver

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file reports the ends of sagas to the coordinator. A coordinator that missed
// the end of a saga would learn of it only at the saga's timeout, which may be years
// away. So the report is repeated until the coordinator acknowledges it.
//
// If the store supports it, the write that ends a saga also stores a notice of the
// kind Unreported. A notice is a task in the log that any node (process) can carry
// out, so any node can then repeat the report. Otherwise this process repeats it
// from memory.

// endReport describes the end of one saga for the coordinator.
type endReport struct {
	xid, businessKey string
	status           protocol.GlobalStatus
	cause            string
	// notices are removed from the log once the coordinator has acknowledged the report.
	notices []machine.Notice
	// failedAfterSuccess is set if the saga succeeded, and a later compensation of it failed. The coordinator may then
	// leave the retries to the nodes (see coordinatorLeavesRetry). In that case retry is called, if it is not nil.
	failedAfterSuccess bool
	retry              func()
}

// reportQueue holds the reports that must be repeated, and the notices that can be removed.
type reportQueue struct {
	mu sync.Mutex
	// unsent holds the failed reports that have no notice in the log, by XID.
	unsent map[string]endReport
	// acknowledged holds the notices whose work is done. They are collected so that one write removes many.
	acknowledged []machine.Notice
	// lastRetriedXID is the XID that was retried last. The next round begins after it, so that a few failing reports cannot block
	// the rest.
	lastRetriedXID string
	// startResending ensures that the loop that resends the unsent reports is started only once.
	startResending sync.Once
}

// unreportedNotice returns the notice for the current end of an instance. The notice stays in the log until the coordinator
// has acknowledged that end.
func unreportedNotice(i *machine.Instance) machine.Notice {
	return machine.EndNotice(machine.Unreported, i)
}

// reportsEnd reports whether the end of an instance must be sent to the coordinator. Only a top-level saga with an XID
// is reported.
//
// After the saga's timeout no report is needed, because the coordinator then asks by itself. The exception is a failed
// compensation after a success: the success has already ended the global transaction, so the coordinator will not ask.
func (t Transaction) reportsEnd(i *machine.Instance, timeout time.Duration) bool {
	if t.XID == "" || i == nil || i.ParentID != "" {
		return false
	}
	return time.Since(i.Updated) <= timeout || failedAfterSuccess(i, unreportedNotice(i))
}

// reportEnd reports the end of a saga after b, the batch that contains the end, was written.
func (t Transaction) reportEnd(ctx context.Context, b *machine.Batch) {
	isOtherKind := func(n machine.Notice) bool { return n.Kind != machine.Unreported }
	notices := slices.DeleteFunc(slices.Clone(b.Post), isOtherKind)
	r := reportOf(ctx, b.Finish, notices...)
	if len(r.notices) > 0 {
		// The notice guarantees a retry, so the saga's caller need not wait long for an unavailable coordinator.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, reportTimeout)
		defer cancel()
	}
	t.sendReport(ctx, r)
}

func reportOf(ctx context.Context, i *machine.Instance, notices ...machine.Notice) endReport {
	return endReport{xid: i.ID, businessKey: i.BusinessKey, status: globalStatus(i), cause: causeOf(ctx, i),
		notices: notices, failedAfterSuccess: failedAfterSuccess(i, notices...)}
}

// causeOf returns the reason for an instance's failure, for the coordinator. A cause that the engine has put into ctx
// takes precedence over the instance's Failure. The result is empty for an instance that may still commit.
func causeOf(ctx context.Context, i *machine.Instance) string {
	if i.Compensation == "" && i.Status != machine.Failed {
		return ""
	}
	f := cmp.Or(i.Failure, &machine.Failure{})
	return cmp.Or(txlabel.Cause.From(ctx), f.Message, f.Class)
}

// globalStatus maps the statuses of an ended instance to the status that is reported to the coordinator. It follows
// Seata's DbAndReportTcStateLogStore.reportTransactionFinished.
func globalStatus(i *machine.Instance) protocol.GlobalStatus {
	switch {
	case i.Compensation == machine.Succeeded:
		return protocol.StatusRollbacked
	case i.Compensation == machine.Failed, i.Compensation == machine.Unknown:
		return protocol.StatusRollbackRetrying
	case i.Compensation != "":
		return protocol.StatusUnKnown
	case i.Status == machine.Succeeded:
		return protocol.StatusCommitted
	case i.Status == machine.Failed:
		return protocol.StatusFinished
	case i.Status == machine.Unknown:
		return protocol.StatusCommitRetrying
	}
	return protocol.StatusUnKnown
}

// reportTimeout is the timeout for one attempt to send a report, if a failed attempt will be repeated.
const reportTimeout = 5 * time.Second

// abandon ends the global transaction of a saga that could not be started. logged is
// true if the saga was to be written to the log. Other sagas have no global
// transaction.
func (d *Driver) abandon(ctx context.Context, id string, logged bool) {
	if d.Coordinator == nil || !logged {
		return
	}
	r := endReport{xid: id, status: protocol.StatusFinished, cause: "the saga did not start"}
	if ctx.Err() != nil { // The caller cannot wait, so report in the background.
		d.retryLater(ctx, r)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	d.sendReport(ctx, r)
}

// sendReport makes one attempt to deliver a report, and returns whether the coordinator has acknowledged it. A failed report
// that has no notice in the log is queued in memory for a retry.
func (d *Driver) sendReport(ctx context.Context, r endReport) bool {
	nodesMustRetry, err := d.callCoordinator(ctx, r)
	if err != nil {
		d.failures.reports.Failed(ctx, d.Application, r.xid, "saga: the coordinator was not told of the end; trying again",
			"saga", r.xid, "business_key", r.businessKey, "error", err)
		if len(r.notices) == 0 {
			d.retryLater(ctx, r)
		}
		return false
	}
	d.failures.reports.Done(ctx, d.Application, r.xid)
	switch {
	case !nodesMustRetry:
		d.acknowledge(r)
	case r.retry != nil:
		r.retry()
	}
	return true
}

// callCoordinator makes the calls of one attempt to send a report. It reports whether the coordinator leaves the
// retries of a failed compensation to the nodes.
func (d *Driver) callCoordinator(ctx context.Context, r endReport) (bool, error) {
	if _, err := d.Coordinator.Report(txlabel.Cause.With(ctx, r.cause), r.xid, r.status); err != nil {
		return false, err
	}
	return d.coordinatorLeavesRetry(ctx, r)
}

// acknowledge stops the retries of a report, and queues its notices for removal.
func (d *Driver) acknowledge(r endReport) {
	d.reports.mu.Lock()
	defer d.reports.mu.Unlock()
	delete(d.reports.unsent, r.xid)
	d.reports.acknowledged = append(d.reports.acknowledged, r.notices...)
}

// retryLater queues a report that has no notice in the log, and starts the loop that resends the queued reports.
func (d *Driver) retryLater(ctx context.Context, r endReport) {
	d.reports.mu.Lock()
	d.reports.unsent[r.xid] = r
	d.reports.mu.Unlock()
	d.reports.startResending.Do(func() {
		d.Every(ctx, reconcileInterval, func(ctx context.Context) bool {
			d.reports.mu.Lock()
			unsent := slices.Collect(maps.Values(d.reports.unsent))
			d.reports.mu.Unlock()
			d.resendReports(ctx, unsent)
			return true
		})
	})
}

// maxFailedReports is the number of failures after which a round of retries stops. It keeps the cost of a round during
// an outage independent of the number of sagas.
const maxFailedReports = 3

// resendReports makes one round of retries. It sends the reports in the order of their XIDs, continuing after the XID at which
// the previous round stopped.
func (d *Driver) resendReports(ctx context.Context, pending []endReport) {
	slices.SortFunc(pending, func(a, b endReport) int { return cmp.Compare(a.xid, b.xid) })
	d.reports.mu.Lock()
	next := slices.IndexFunc(pending, func(r endReport) bool { return r.xid > d.reports.lastRetriedXID })
	d.reports.mu.Unlock()
	next = max(next, 0) // If no XID is greater, start from the beginning.

	failed := 0
	for _, r := range slices.Concat(pending[next:], pending[:next]) {
		d.reports.mu.Lock()
		d.reports.lastRetriedXID = r.xid
		d.reports.mu.Unlock()
		attemptCtx, cancel := context.WithTimeout(ctx, reportTimeout)
		if !d.sendReport(attemptCtx, r) {
			failed++
		}
		cancel()
		if failed == maxFailedReports {
			return
		}
	}
}

// forgetReported clears the recorded failures of reports that another node has since delivered. failing lists the XIDs
// with a recorded failure, and pending holds the XIDs that still have an Unreported notice.
func (d *Driver) forgetReported(ctx context.Context, failing []string, pending map[string]bool) {
	for _, xid := range failing {
		d.reports.mu.Lock()
		_, unsent := d.reports.unsent[xid]
		d.reports.mu.Unlock()
		if !unsent && !pending[xid] {
			d.failures.reports.Done(ctx, d.Application, xid)
		}
	}
}

// RemoveLater queues notices whose work is done for removal. The next poll, within a second, removes all queued notices
// in one write.
func (d *Driver) RemoveLater(notices ...machine.Notice) {
	if d.noticeBoard == nil {
		return
	}
	d.reports.mu.Lock()
	defer d.reports.mu.Unlock()
	d.reports.acknowledged = append(d.reports.acknowledged, notices...)
}

// removeAcknowledged removes the queued notices from the log. If that fails, the notices stay in the log and their work
// is repeated.
func (d *Driver) removeAcknowledged(ctx context.Context) error {
	d.reports.mu.Lock()
	notices := d.reports.acknowledged
	d.reports.acknowledged = nil
	d.reports.mu.Unlock()
	if len(notices) == 0 {
		return nil
	}
	return d.noticeBoard.RemoveNotices(ctx, notices)
}

func (d *Driver) removeAcknowledgedOnClose() {
	ctx, cancel := context.WithTimeout(context.Background(), startGrace)
	defer cancel()
	_ = d.removeAcknowledged(ctx) // After an error, another node repeats the reports.
}
