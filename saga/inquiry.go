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

// Inquire implements ext.Responder. It calls no step and writes nothing.
func (r resource) Inquire(ctx context.Context, id string) (report ext.Report, err error) {
	active := r.e.driver.Life(id) != nil // before the read, which then has all that an ended run wrote
	log, d, err := r.e.driver.Load(ctx, id)
	switch {
	case errors.Is(err, sagalog.ErrNotFound):
		return ext.Report{Busy: active}, nil
	case err != nil:
		return report, err
	case active || log.Instance.Live:
		return ext.Report{Busy: true, Awaits: r.awaits(ctx, log), Advances: advances(log)}, nil
	case d.Type == sagalog.Code:
		report, err = r.e.code.Inquire(ctx, log, d)
	default:
		report, err = r.e.states.Inquire(ctx, log, d)
	}
	if err != nil || !report.Step.Nested {
		return report, err
	}
	step := &report.Step
	inner, err := r.inquireNested(ctx, &machine.Row{InstanceID: id, ID: step.Branch})
	if inner.Step.Key == "" || inner.Step.Undo != step.Undo { // nobody could tell what to do by hand
		*step = ext.Step{}
	} else {
		step.Name, step.Key, step.Input = step.Name+" / "+inner.Step.Name, inner.Step.Key, inner.Step.Input
	}
	return report, err
}

func (r resource) inquireNested(ctx context.Context, step *machine.Row) (ext.Report, error) {
	ids, err := r.e.driver.Store.Children(ctx, driver.ChildOf(step))
	if err != nil || len(ids) == 0 {
		return ext.Report{}, err
	}
	return r.Inquire(ctx, ids[0])
}

// advances reports whether a running saga has got past the place where it was last continued.
func advances(log *machine.Log) bool {
	i := log.Instance
	return i.Live && i.Compensation == "" && slices.ContainsFunc(log.Rows, func(r *machine.Row) bool {
		return r.Status == machine.Succeeded && r.Ended.After(i.Updated)
	})
}

// awaits describes what a running saga waits for, unless it has a call in flight.
func (r resource) awaits(ctx context.Context, log *machine.Log) string {
	waits, calls := code.Pending(log.Rows)
	for _, row := range calls {
		inner, _ := r.inquireNested(ctx, row) // without an answer it counts as a call
		if inner.Awaits == "" {
			return ""
		}
		waits = append(waits, inner.Awaits)
	}
	if log.Instance.Compensation != "" {
		return ""
	}
	return strings.Join(waits, ", ")
}
