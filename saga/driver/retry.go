package driver

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file retries failed compensations. Normally the coordinator does that for its
// transactions. The nodes (the processes that run sagas) retry by themselves in
// three cases. They do so for as long as a notice, which is a stored task, stays in
// the log:
//
//   - A saga was being undone after its success had already ended its global transaction. The
//     notice is the Unreported notice, which asks for the saga's end to be reported.
//   - The engine has no coordinator. The notice is of the kind RetryUndo.
//   - A saga has succeeded, and one of its steps in doubt could not be undone. A step in doubt has failed, but may
//     have done its work. The notice is RetryUndo too.

// The delay between two attempts doubles from firstRetryDelay to maxRetryDelay. The maximum is the same as for a
// coordinator with default settings.
const (
	firstRetryDelay = 5 * time.Second
	maxRetryDelay   = 30 * time.Second
)

// retriesWithoutCoordinator reports whether an ending saga has a failed compensation that the nodes must retry because
// there is no coordinator.
func (d *Driver) retriesWithoutCoordinator(i *machine.Instance) bool {
	return d.Coordinator == nil && compensationFailed(i.Compensation)
}

// statusReader is an optional extension of Coordinator that queries the status of a transaction. The response to Report
// cannot serve that purpose, because for an unknown transaction it just echoes the reported status.
type statusReader interface {
	Status(ctx context.Context, xid string) (protocol.GlobalStatus, error)
}

// failedAfterSuccess reports whether the saga has succeeded, a later compensation of it has failed, and notices
// contains the Unreported notice of that end.
func failedAfterSuccess(i *machine.Instance, notices ...machine.Notice) bool {
	return i.Status == machine.Succeeded && compensationFailed(i.Compensation) && slices.Contains(notices, unreportedNotice(i))
}

// coordinatorLeavesRetry reports whether the coordinator leaves the retries of a failed compensation to the nodes, which it does
// if the global transaction has already ended. While the transaction is open, only the coordinator may retry, because
// an operator may have stopped the retries there to repair the data by hand.
func (d *Driver) coordinatorLeavesRetry(ctx context.Context, r endReport) (bool, error) {
	reader, ok := d.Coordinator.(statusReader)
	if !ok || !r.failedAfterSuccess {
		return false, nil
	}
	status, err := reader.Status(ctx, r.xid)
	return status == protocol.StatusCommitted || status == protocol.StatusFinished, err
}

// retryAll starts the retries for RetryUndo notices.
//
// It first reads the notices again, because StopRetries may have removed a notice after the list was read but before
// the instances were. If StopRetries runs later than that, it changes the instance, and the retry detects the change.
func (o *overdueNotices) retryAll(ctx context.Context, notices []machine.Notice, instances map[string]*machine.Instance) error {
	if len(notices) == 0 {
		return nil
	}
	current, err := o.d.noticeBoard.Notices(ctx, machine.RetryUndo)
	if err != nil {
		return err
	}
	present := map[machine.Notice]bool{}
	for _, n := range current {
		present[n] = true
	}
	if len(notices) > cap(o.retrySlots) {
		// This round cannot start all retries. Shuffle them so that no saga is always left out.
		rand.Shuffle(len(notices), func(a, b int) { notices[a], notices[b] = notices[b], notices[a] })
	}
	for _, n := range notices {
		if present[n] {
			o.retry(ctx, instances[n.Instance], n)
		}
	}
	return nil
}

// retry starts another attempt at a saga's failed compensation in the background, if the attempt is due and this
// process can run the saga. If too many attempts are in progress, it leaves the saga to a later round.
func (o *overdueNotices) retry(ctx context.Context, i *machine.Instance, notice machine.Notice) {
	d := o.d
	if i.Live || time.Since(i.Ended) < firstRetryDelay {
		return // The saga is running, or has only just ended.
	}
	if d.Life(i.ID) != nil || !o.engines.CanRun(ctx, i.MachineID) {
		return // The saga is already active here, or this process lacks its code.
	}

	select {
	case o.retrySlots <- struct{}{}:
	default:
		return
	}
	d.Background(func() {
		defer func() { <-o.retrySlots }()
		ctx := context.WithoutCancel(ctx) // The attempt may last longer than this round.
		log, _, err := d.Log().Load(ctx, i.ID)
		if err != nil {
			return // A later round looks at the saga again.
		}
		if log.Instance.Live || !log.Instance.Updated.Equal(i.Updated) {
			return // The saga was restarted since it was listed. A later round looks at it again.
		}
		due, worthRetrying := nextRetry(log)
		switch {
		case !worthRetrying: // The compensation has succeeded meanwhile, or has stopped at a state that has no compensation.
			d.RemoveLater(notice)
		case !time.Now().Before(due):
			d.trackUndo(ctx, i, o.engines.RetryUndo(ctx, log))
		}
	})
}

// nextRetry returns the time when the next attempt to undo a saga is due. The backoff grows with the number of failed
// attempts.
//
// worthRetrying is true if another attempt could undo more. That is the case if the undo of a step has failed, or if
// the last attempt made progress and then stopped, as it does at the engine's timeout.
func nextRetry(log *machine.Log) (due time.Time, worthRetrying bool) {
	failedAttempts := map[string]int{} // The key is the id of the row that could not be undone.
	var lastFailedAt time.Time
	for _, r := range log.Rows {
		switch {
		case !r.IsCompensation():
		case r.Status == machine.Succeeded:
			delete(failedAttempts, r.CompensatedFor)
		default:
			failedAttempts[r.CompensatedFor]++
			if at := cmp.Or(r.Ended, r.Started); at.After(lastFailedAt) {
				lastFailedAt = at
			}
		}
	}

	if len(failedAttempts) == 0 {
		i := log.Instance
		progressed := slices.ContainsFunc(log.Rows, func(r *machine.Row) bool {
			return r.IsCompensation() && !r.Ended.Before(i.Updated) // The compensation ended in the latest run.
		})
		return time.Time{}, progressed && compensationFailed(i.Compensation)
	}
	mostAttempts := slices.Max(slices.Collect(maps.Values(failedAttempts)))
	return lastFailedAt.Add(backoff.Delay(mostAttempts-1, firstRetryDelay, maxRetryDelay)), true
}
