package driver

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/backlog"
	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// failures are what keeps sagas from their end, for the metrics and for summaries in the log.
type failures struct {
	log, reports, compensations *backlog.Failures
	// followUps are ended sagas for which the undo of a step in doubt, or the handler of an unread signal, keeps failing.
	followUps *backlog.Failures
	// takeovers are sagas that this node cannot run or get. Whether another one has them, only the log tells.
	takeovers *backlog.Failures
}

func newFailures(log *slog.Logger) failures {
	return failures{
		log:           backlog.NewFailures(backlog.SagaLog, log, 0),
		reports:       backlog.NewFailures(backlog.SagaReport, log, 0),
		compensations: backlog.NewFailures(backlog.SagaCompensation, log, 0),
		followUps:     backlog.NewFailures(backlog.SagaCompensation, log, 0),
		takeovers:     backlog.NewFailureLog(backlog.SagaUnowned, log),
	}
}

func (f failures) clear() {
	for _, kind := range []*backlog.Failures{f.log, f.reports, f.compensations, f.followUps, f.takeovers} {
		kind.Clear()
	}
}

// stallAfter is how long a read or write of the log may take before it counts as failing.
const stallAfter = 10 * time.Second

// unlessStalled calls f, and counts the item among the log's failures if that takes too long. The caller ends that.
func (d *Driver) unlessStalled(ctx context.Context, item string, f func() error) error {
	counted := make(chan struct{})
	timer := time.AfterFunc(stallAfter, func() {
		defer close(counted)
		d.failures.log.Failed(ctx, d.Application, item, "saga: the log does not answer", "for", item, "after", stallAfter)
	})
	err := f()
	if !timer.Stop() {
		<-counted
	}
	return err
}

// Poll does one round of a recurring task on the log, and tracks whether it fails. It returns f's error.
func (d *Driver) Poll(ctx context.Context, task string, f func() error) error {
	err := d.unlessStalled(ctx, task, f)
	switch {
	case err == nil, errors.Is(err, sagalog.ErrClosed):
		d.failures.log.Done(ctx, d.Application, task)
	case !d.isClosing():
		d.failures.log.Failed(ctx, d.Application, task, "saga: "+task+" could not be read; trying again", "error", err)
	}
	return err
}

// brief shortens an error that may name thousands of sagas.
func brief(err error) string { return clip.Prefix(err.Error(), 1000) }

func compensationFailed(s machine.Status) bool { return s == machine.Failed || s == machine.Unknown }

// trackCompensation notes how a saga has ended.
func (d *Driver) trackCompensation(ctx context.Context, s *Saga) {
	if !compensationFailed(s.Compensation) {
		d.failures.compensations.Done(ctx, d.Application, s.ID)
		return
	}
	step, why := notUndone(s.States)
	why = cmp.Or(why, s.Failure, &machine.Failure{Message: "its compensation has not succeeded"})
	d.failures.compensations.Failed(ctx, d.Application, s.ID, "saga: a step could not be undone",
		"saga", s.ID, "business_key", s.BusinessKey, "step", step, "error", why.Message)
}

// TrackFollowUp notes the outcome of work that the end of a saga has left behind. A failure is logged with the message, and
// counts in the metrics until an attempt of any node has succeeded.
func (d *Driver) TrackFollowUp(ctx context.Context, i *machine.Instance, message string, err error) {
	if err == nil {
		d.failures.followUps.Done(ctx, d.Application, i.ID)
		return
	}
	d.failures.followUps.Failed(ctx, d.Application, i.ID, message, "saga", i.ID, "business_key", i.BusinessKey, "error", err)
}

// forgetFinished forgets the failed compensations, refusals and stopped runs of sagas that other nodes have finished.
func (d *Driver) forgetFinished(ctx context.Context) error {
	d.mu.Lock()
	refused := slices.Collect(maps.Keys(d.refused))
	idle := maps.Clone(d.idle)
	d.mu.Unlock()
	failed := d.failures.compensations.Items(d.Application)
	instances, err := d.instances(ctx, slices.Concat(refused, failed, slices.Collect(maps.Keys(idle))))
	if err != nil {
		return err
	}
	for _, id := range refused {
		if i := instances[id]; i == nil || !i.Live {
			d.forgetRefusal(ctx, id)
		}
	}
	for _, id := range failed {
		if i := instances[id]; i == nil || !i.Live && !compensationFailed(i.Compensation) {
			d.failures.compensations.Done(ctx, d.Application, id)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, held := range idle {
		if i := instances[id]; (i == nil || !i.Live) && d.idle[id].Equal(held) {
			delete(d.idle, id)
		}
	}
	return nil
}

// backlogTimeout bounds the read of the log for one collection of metrics.
const backlogTimeout = 3 * time.Second

// unowned is the backlog.Source of the sagas that no node runs. If the log cannot be read, the polls report that.
func (d *Driver) unowned(ctx context.Context) []backlog.Sample {
	ctx, cancel := context.WithTimeout(ctx, backlogTimeout)
	defer cancel()
	b, err := d.board.Backlog(ctx)
	if err != nil {
		return nil
	}
	return []backlog.Sample{{Kind: backlog.SagaUnowned, Resource: d.Application, Size: b.Unowned, Oldest: b.UnownedSince}}
}
