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

// failures tracks the ongoing failures that keep sagas from finishing. They appear in the metrics, and as summaries in
// the process's log output.
type failures struct {
	// log tracks failing reads and writes of the saga log. reports tracks sagas whose end could not be reported to the
	// coordinator. compensations tracks sagas that could not be undone.
	log, reports, compensations *backlog.Failures
	// followUps tracks ended sagas with remaining work that keeps failing: the undo
	// of a step whose outcome was unknown, or the handler of a signal that the saga
	// did not read.
	followUps *backlog.Failures
	// takeovers tracks sagas that this node cannot run or cannot take over. They are logged but not counted in the
	// metrics, because only the saga log knows whether another node runs them.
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

// trackStall calls f and returns its error. If f takes longer than stallAfter, the item is recorded in failures.log
// while f keeps running. The caller must clear that record with Done.
func (d *Driver) trackStall(ctx context.Context, item string, f func() error) error {
	stallRecorded := make(chan struct{})
	timer := time.AfterFunc(stallAfter, func() {
		defer close(stallRecorded)
		d.failures.log.Failed(ctx, d.Application, item, "saga: the log does not answer", "for", item, "after", stallAfter)
	})
	err := f()
	if !timer.Stop() {
		<-stallRecorded
	}
	return err
}

// Poll runs f as one round of a recurring task that reads the log, and returns f's error. While the task fails or
// stalls, it is recorded under its name in failures.log.
func (d *Driver) Poll(ctx context.Context, task string, f func() error) error {
	err := d.trackStall(ctx, task, f)
	switch {
	case err == nil, errors.Is(err, sagalog.ErrClosed):
		d.failures.log.Done(ctx, d.Application, task)
	case !d.isClosing():
		d.failures.log.Failed(ctx, d.Application, task, "saga: "+task+" could not be read; trying again", "error", err)
	}
	return err
}

// truncateError shortens an error that may name thousands of sagas.
func truncateError(err error) string { return clip.Prefix(err.Error(), 1000) }

func compensationFailed(s machine.Status) bool { return s == machine.Failed || s == machine.Unknown }

// trackCompensation records an ended saga as failing if its compensation has failed, and clears that record otherwise.
func (d *Driver) trackCompensation(ctx context.Context, s *Saga) {
	if !compensationFailed(s.Compensation) {
		d.failures.compensations.Done(ctx, d.Application, s.ID)
		return
	}
	step, failure := lastFailedCompensation(s.States)
	failure = cmp.Or(failure, s.Failure, &machine.Failure{Message: "its compensation has not succeeded"})
	d.failures.compensations.Failed(ctx, d.Application, s.ID, "saga: a step could not be undone",
		"saga", s.ID, "business_key", s.BusinessKey, "step", step, "error", failure.Message)
}

// TrackFollowUp records the outcome of work that remains after a saga has ended, such as handling an unread signal. A
// failure is logged with the message, and counts in the metrics until an attempt on any node has succeeded.
func (d *Driver) TrackFollowUp(ctx context.Context, i *machine.Instance, message string, err error) {
	if err == nil {
		d.failures.followUps.Done(ctx, d.Application, i.ID)
		return
	}
	d.failures.followUps.Failed(ctx, d.Application, i.ID, message, "saga", i.ID, "business_key", i.BusinessKey, "error", err)
}

// forgetFinished removes the sagas that other nodes have finished from this node's
// records: failures.compensations, Driver.refused (the sagas that this node could
// not run) and Driver.idle (the sagas that it owns but does not run).
func (d *Driver) forgetFinished(ctx context.Context) error {
	d.mu.Lock()
	refused := slices.Collect(maps.Keys(d.refused))
	idle := maps.Clone(d.idle)
	d.mu.Unlock()
	failed := d.failures.compensations.Items(d.Application)
	ids := slices.Concat(refused, failed, slices.Collect(maps.Keys(idle)))
	instances, err := d.readInstances(ctx, ids)
	if err != nil {
		return err
	}

	hasEnded := func(id string) bool { // A saga that is no longer in the log counts as ended.
		i := instances[id]
		return i == nil || !i.Live
	}
	for _, id := range refused {
		if hasEnded(id) {
			d.forgetRefusal(ctx, id)
		}
	}
	for _, id := range failed {
		i := instances[id]
		stillFailed := i != nil && compensationFailed(i.Compensation)
		if hasEnded(id) && !stillFailed {
			d.failures.compensations.Done(ctx, d.Application, id)
		}
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	for id, ownedAt := range idle {
		// Keep an entry that has changed while the log was being read.
		if hasEnded(id) && d.idle[id].Equal(ownedAt) {
			delete(d.idle, id)
		}
	}
	return nil
}

// backlogTimeout is the timeout for reading the log during one collection of metrics.
const backlogTimeout = 3 * time.Second

// sampleUnowned returns the number and age of the sagas that no node runs. It is a backlog.Source for the metrics. It ignores
// errors of the log, because the polls already report them.
func (d *Driver) sampleUnowned(ctx context.Context) []backlog.Sample {
	ctx, cancel := context.WithTimeout(ctx, backlogTimeout)
	defer cancel()
	b, err := d.noticeBoard.Backlog(ctx)
	if err != nil {
		return nil
	}
	return []backlog.Sample{{Kind: backlog.SagaUnowned, Resource: d.Application, Size: b.Unowned, Oldest: b.UnownedSince}}
}
