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

// A coordinator retries the failed compensations of its transactions. The nodes retry in three other cases, each for as
// long as a notice stays in the log:
//
//   - A saga was undone after its success had ended its transaction. The notice is that of the unreported end.
//   - Under preset 2, the engine has no coordinator.
//   - Under preset 2, a saga has succeeded, and one of its steps in doubt could not be undone.

// The delay between two attempts doubles from firstRetryDelay to maxRetryDelay, which is the longest of a coordinator with
// default settings.
const (
	firstRetryDelay = 5 * time.Second
	maxRetryDelay   = 30 * time.Second
)

// retriesWithoutCoordinator reports whether the nodes are to retry the compensation of a saga that ends now.
func (d *Driver) retriesWithoutCoordinator(i *machine.Instance) bool {
	return d.settles && d.Coordinator == nil && compensationFailed(i.Compensation) && !(d.CompensateOnce && i.Status == machine.Succeeded)
}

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
	if !ok || !r.failedAfterSuccess || d.CompensateOnce {
		return false, nil
	}
	status, err := reader.Status(ctx, r.xid)
	return status == protocol.StatusCommitted || status == protocol.StatusFinished, err
}

// retryAll begins the retries of RetryUndo notices. It reads the notices again first, because StopRetries may have removed
// one before the instances were read. If it does so later, it changes the instance, and the attempt notices that.
func (o *overdueNotices) retryAll(ctx context.Context, notices []machine.Notice, instances map[string]*machine.Instance) error {
	if len(notices) == 0 {
		return nil
	}
	current, err := o.d.board.Notices(ctx, machine.RetryUndo)
	if err != nil {
		return err
	}
	present := map[machine.Notice]bool{}
	for _, n := range current {
		present[n] = true
	}
	if len(notices) > cap(o.retrying) { // the round has no room for all, and must not always pick the same ones
		rand.Shuffle(len(notices), func(a, b int) { notices[a], notices[b] = notices[b], notices[a] })
	}
	for _, n := range notices {
		if present[n] {
			o.retry(ctx, instances[n.Instance], n)
		}
	}
	return nil
}

// retry begins another attempt at the compensation that a notice stands for, in the background. If too many are in
// progress, a later round does it.
func (o *overdueNotices) retry(ctx context.Context, i *machine.Instance, notice machine.Notice) {
	d := o.d
	if o.followUps == nil || i.Live || time.Since(i.Ended) < firstRetryDelay || d.Life(i.ID) != nil || !o.engines.CanRun(ctx, i.MachineID) {
		return
	}
	select {
	case o.retrying <- struct{}{}:
	default:
		return
	}
	d.Background(func() {
		defer func() { <-o.retrying }()
		ctx := context.WithoutCancel(ctx) // the attempt outlasts the round
		log, _, err := d.Log().Load(ctx, i.ID)
		if err != nil || log.Instance.Live || !log.Instance.Updated.Equal(i.Updated) {
			return // a later round sees what has become of it
		}
		switch due, failed := nextRetry(log); {
		case !failed: // it has succeeded meanwhile, or has stopped at a state that has no compensation
			d.RemoveLater(notice)
		case !time.Now().Before(due):
			d.trackUndo(ctx, i, o.followUps.RetryUndo(ctx, log))
		}
	})
}

// nextRetry reports whether another attempt could undo more of a saga, and when it is due. That is so if the undo of a step has
// failed, or if the last attempt has made progress and then stopped, as it does at the engine's time-out.
func nextRetry(log *machine.Log) (due time.Time, failed bool) {
	attempts := map[string]int{}
	var last time.Time
	for _, r := range log.Rows {
		switch {
		case !r.IsCompensation():
		case r.Status == machine.Succeeded:
			delete(attempts, r.CompensatedFor)
		default:
			attempts[r.CompensatedFor]++
			if at := cmp.Or(r.Ended, r.Started); at.After(last) {
				last = at
			}
		}
	}
	if i := log.Instance; len(attempts) == 0 {
		progressed := slices.ContainsFunc(log.Rows, func(r *machine.Row) bool { return r.IsCompensation() && !r.Ended.Before(i.Updated) })
		return due, progressed && compensationFailed(i.Compensation)
	}
	most := slices.Max(slices.Collect(maps.Values(attempts)))
	return last.Add(backoff.Delay(most-1, firstRetryDelay, maxRetryDelay)), true
}
