package saga

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/saga/code"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Inquire implements ext.Responder. The coordinator sends an inquiry about a saga
// before it advises an operator to intervene. The report says whether the saga is
// still running (Busy), and otherwise which step an operator could resolve by hand.
// Inquire calls no step and writes nothing.
func (r resource) Inquire(ctx context.Context, id string) (report ext.Report, err error) {
	// Check for a local run before reading the log. If the local run has already ended, the read then sees all its
	// writes.
	runsLocally := r.e.driver.Life(id) != nil
	log, d, err := r.e.driver.Load(ctx, id)
	switch {
	case errors.Is(err, sagalog.ErrNotFound):
		return ext.Report{Busy: runsLocally}, nil
	case err != nil:
		return report, err
	case runsLocally || log.Instance.Live: // Live means that the log shows the saga as running, in any process.
		return ext.Report{Busy: true, Awaits: r.describeWaits(ctx, log), Advances: hasProgressed(log)}, nil
	case d.Type == sagalog.Code:
		report, err = r.e.code.Inquire(ctx, log, d)
	default:
		report, err = r.e.states.Inquire(ctx, log, d)
	}
	if err != nil {
		return report, err
	}
	if !report.Step.Nested {
		return report, nil
	}

	// The step is a nested saga, so report the step inside it that an operator would have to resolve.
	step := &report.Step
	nested, err := r.inquireNested(ctx, &machine.Row{InstanceID: id, ID: step.Branch})
	if nested.Step.Key == "" || nested.Step.Undo != step.Undo { // Undo says whether the step is to be undone or done.
		// The nested saga has no matching step, so an operator would not know what to do by hand.
		*step = ext.Step{}
	} else {
		step.Name = step.Name + " / " + nested.Step.Name
		step.Key = nested.Step.Key
		step.Input = nested.Step.Input
	}
	return report, err
}

// inquireNested reports on the nested saga that step has started. The report is empty if there is no such saga.
func (r resource) inquireNested(ctx context.Context, step *machine.Row) (ext.Report, error) {
	ids, err := r.e.driver.Store.Children(ctx, driver.ChildOf(step))
	if err != nil {
		return ext.Report{}, err
	}
	if len(ids) == 0 {
		return ext.Report{}, nil
	}
	return r.Inquire(ctx, ids[0])
}

// hasProgressed reports whether a saga is running forward and has completed a step
// since it was last started or resumed. The log has one row for each run of a step,
// and i.Updated is the time when the saga was last started or resumed.
func hasProgressed(log *machine.Log) bool {
	i := log.Instance
	if !i.Live || i.Compensation != "" {
		return false
	}
	return slices.ContainsFunc(log.Rows, func(r *machine.Row) bool {
		return r.Status == machine.Succeeded && r.Ended.After(i.Updated)
	})
}

// describeWaits describes the signals and timers that a running saga is waiting for. It returns "" if the saga has a call in
// flight or is being undone.
func (r resource) describeWaits(ctx context.Context, log *machine.Log) string {
	waits, calls := code.Pending(log.Rows)
	// An unfinished row is not a call in flight if it belongs to a nested saga that
	// is itself only waiting.
	for _, row := range calls {
		nested, _ := r.inquireNested(ctx, row) // After an error, the row counts as a call in flight.
		if nested.Awaits == "" {
			return ""
		}
		waits = append(waits, nested.Awaits)
	}
	if log.Instance.Compensation != "" {
		return ""
	}
	return strings.Join(waits, ", ")
}
