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

// A coordinator that misses the end of a saga would learn of it only at the time-out, which may be years away. So an
// end is reported until it is acknowledged: by any node, from a notice in the log, or else from this process's memory.

// report is what a coordinator is told of the end of a saga.
type report struct {
	xid, businessKey string
	status           protocol.GlobalStatus
	cause            string
	// notices are removed after the acknowledgement.
	notices []machine.Notice
	// failedAfterSuccess: the coordinator may leave the retry to the nodes. retry, if not nil, is called then.
	failedAfterSuccess bool
	retry              func()
}

// reports is the state of the retries.
type reports struct {
	mu sync.Mutex
	// unsent are the failed reports that have no notice, by XID.
	unsent map[string]report
	// acknowledged are notices that are yet to be removed. That is done for many at once.
	acknowledged []machine.Notice
	// last is the XID that was retried last. The next round begins after it, so that no report blocks the others.
	last string
	// retrying starts the loop for unsent.
	retrying sync.Once
}

// unreported is the notice of an instance's end that stays until the coordinator has acknowledged it.
func unreported(i *machine.Instance) machine.Notice { return machine.EndNotice(machine.Unreported, i) }

// reportsEnd reports whether the coordinator is told of an end. After the time-out it asks by itself, unless a success
// has ended the transaction.
func (t Transaction) reportsEnd(i *machine.Instance, timeout time.Duration) bool {
	if t.XID == "" || i == nil || i.ParentID != "" {
		return false
	}
	return time.Since(i.Updated) <= timeout || failedAfterSuccess(i, unreported(i))
}

// reportEnd reports the end that a written batch has.
func (t Transaction) reportEnd(ctx context.Context, b *machine.Batch) {
	r := reportOf(ctx, b.Finish, slices.DeleteFunc(slices.Clone(b.Post), func(n machine.Notice) bool { return n.Kind != machine.Unreported })...)
	if len(r.notices) > 0 { // the log has it, so the saga's caller need not wait for a coordinator that is away
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, reportTimeout)
		defer cancel()
	}
	t.send(ctx, r)
}

func reportOf(ctx context.Context, i *machine.Instance, notices ...machine.Notice) report {
	return report{xid: i.ID, businessKey: i.BusinessKey, status: globalStatus(i), cause: causeOf(ctx, i),
		notices: notices, failedAfterSuccess: failedAfterSuccess(i, notices...)}
}

// causeOf says why an instance has failed, unless its engine has put that into ctx. One that may still commit has no
// cause.
func causeOf(ctx context.Context, i *machine.Instance) string {
	if i.Compensation == "" && i.Status != machine.Failed {
		return ""
	}
	f := cmp.Or(i.Failure, &machine.Failure{})
	return cmp.Or(txlabel.Cause.From(ctx), f.Message, f.Class)
}

// globalStatus is what a coordinator is told of an instance's end
// (DbAndReportTcStateLogStore.reportTransactionFinished).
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

// reportTimeout bounds an attempt that will be repeated.
const reportTimeout = 5 * time.Second

// abandon ends the global transaction of a saga that did not begin.
func (d *Driver) abandon(ctx context.Context, id string, known bool) {
	if d.Coordinator == nil || !known {
		return
	}
	r := report{xid: id, status: protocol.StatusFinished, cause: "the saga did not start"}
	if ctx.Err() != nil { // the caller cannot wait
		d.retryLater(ctx, r)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	d.send(ctx, r)
}

// send makes one attempt, and reports whether the coordinator has acknowledged it.
func (d *Driver) send(ctx context.Context, r report) bool {
	_, err := d.Coordinator.Report(txlabel.Cause.With(ctx, r.cause), r.xid, r.status)
	leavesRetry := false
	if err == nil {
		leavesRetry, err = d.leavesRetry(ctx, r)
	}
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
	case !leavesRetry:
		d.acknowledge(r)
	case r.retry != nil:
		r.retry()
	}
	return true
}

// acknowledge ends the retries of a report.
func (d *Driver) acknowledge(r report) {
	d.reports.mu.Lock()
	defer d.reports.mu.Unlock()
	delete(d.reports.unsent, r.xid)
	d.reports.acknowledged = append(d.reports.acknowledged, r.notices...)
}

func (d *Driver) retryLater(ctx context.Context, r report) {
	d.reports.mu.Lock()
	d.reports.unsent[r.xid] = r
	d.reports.mu.Unlock()
	d.reports.retrying.Do(func() {
		d.Every(ctx, reconcileInterval, func(ctx context.Context) bool {
			d.reports.mu.Lock()
			unsent := slices.Collect(maps.Values(d.reports.unsent))
			d.reports.mu.Unlock()
			d.resend(ctx, unsent)
			return true
		})
	})
}

// maxFailedReports ends a round of retries, so that its cost in an outage does not grow with the number of sagas.
const maxFailedReports = 3

// resend retries reports.
func (d *Driver) resend(ctx context.Context, all []report) {
	slices.SortFunc(all, func(a, b report) int { return cmp.Compare(a.xid, b.xid) })
	d.reports.mu.Lock()
	next := max(slices.IndexFunc(all, func(r report) bool { return r.xid > d.reports.last }), 0)
	d.reports.mu.Unlock()
	failed := 0
	for _, r := range slices.Concat(all[next:], all[:next]) {
		d.reports.mu.Lock()
		d.reports.last = r.xid
		d.reports.mu.Unlock()
		attempt, cancel := context.WithTimeout(ctx, reportTimeout)
		if !d.send(attempt, r) {
			failed++
		}
		cancel()
		if failed == maxFailedReports {
			return
		}
	}
}

// forgetReported ends the failures of the reports that other nodes have made. pending has the XIDs with a notice.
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

// RemoveLater removes notices whose work is done, together with others, within a second.
func (d *Driver) RemoveLater(notices ...machine.Notice) {
	if d.board == nil {
		return
	}
	d.reports.mu.Lock()
	defer d.reports.mu.Unlock()
	d.reports.acknowledged = append(d.reports.acknowledged, notices...)
}

// removeAcknowledged removes the notices whose work is done. If that fails, the work is done once more.
func (d *Driver) removeAcknowledged(ctx context.Context) error {
	d.reports.mu.Lock()
	notices := d.reports.acknowledged
	d.reports.acknowledged = nil
	d.reports.mu.Unlock()
	if len(notices) == 0 {
		return nil
	}
	return d.board.RemoveNotices(ctx, notices)
}

func (d *Driver) removeAcknowledgedOnClose() {
	ctx, cancel := context.WithTimeout(context.Background(), startGrace)
	defer cancel()
	_ = d.removeAcknowledged(ctx) // another node reports them again
}
