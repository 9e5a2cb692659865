package code

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// ForwardExcept continues a halted saga after an operator has done its failed step
// by hand. A halted saga has stopped at a failure without being undone. step is the
// ID of the step's row. The step is logged as successful, and the saga's function
// receives result, which is JSON, as the step's result.
func (e *Engine) ForwardExcept(ctx context.Context, id, step, result string) (*driver.Saga, error) {
	resume := e.resumeWith(func(log *machine.Log, p *Program) (*machine.Batch, error) {
		// The batch that would continue the saga has the row of the failed step in
		// Again, to run that step once more.
		b, err := e.operationBatch(log, p, false /* undo */)
		if err != nil {
			return nil, err
		}
		if b == nil || len(b.Again) == 0 || b.Again[0].ID != step {
			return nil, fmt.Errorf("%w: the step %s is not the one that has failed last", machine.ErrDenied, step)
		}
		row := b.Again[0]
		r, err := e.replayTo(ctx, log, p, row)
		if err != nil {
			return nil, err
		}
		if err := r.checkSupplied(row, result); err != nil {
			return nil, err
		}
		row.Status = machine.Succeeded
		r.history.End(row, time.Now(), cmp.Or(result, "{}"))
		// Log the step as done, instead of running it again.
		b.Done = b.Again
		b.Again = nil
		return b, e.Log().Takes(row.Output) // Takes checks that the result fits into the log.
	})

	waitCtx, stopWaiting := context.WithCancelCause(ctx)
	defer stopWaiting(nil)
	return e.TakeUp(waitCtx, id, func(life context.Context, log *machine.Log, d sagalog.Definition) (*driver.Run, *driver.Saga, error) {
		run, saga, err := resume(life, log, d)
		if run != nil {
			time.AfterFunc(resolveWait, func() { stopWaiting(errors.New("its step is resolved")) })
		}
		return run, saga, err
	})
}

// resolveWait limits how long ForwardExcept waits for the saga to end. The saga may run for days, and the operator
// should not have to wait for that.
const resolveWait = 2 * time.Second

// checkSupplied validates the step result that an operator has supplied. It returns an error if a required result is
// missing, or if decoding would drop or alter a part of it, for example because a field name is misspelled.
func (r *run) checkSupplied(row *machine.Row, result string) error {
	form := r.resultForm(row)
	if result == "" && form != "" {
		return fmt.Errorf("%w: a saga in code cannot go on without the result of a step; give --result in the form %s",
			machine.ErrDenied, form)
	}
	if err := r.checkLossless(cmp.Or(result, "{}"), r.allCommands[row.ServiceMethod].result); err != nil {
		return fmt.Errorf("the result does not fit %s: %w; want the form %s", row.Name, err, cmp.Or(form, "{}"))
	}
	return nil
}

// checkLossless returns an error unless the JSON text can be decoded as type t without dropping or altering data.
func (r *run) checkLossless(text string, t reflect.Type) error {
	d, err := r.e.diff(r.inst.ID, text, t)
	if err != nil {
		return err
	}
	if lost := slices.Concat(d.Unread, d.Altered); len(lost) > 0 {
		return fmt.Errorf("%q would be lost", lost)
	}
	return nil
}

// resultForm returns a template that shows an operator which result to supply for a replayed step. That is the zero
// value of the result type as JSON, or a description of the type if that JSON would not help. It returns "" if the type
// is an empty struct.
func (r *run) resultForm(row *machine.Row) string {
	t := r.allCommands[row.ServiceMethod].result
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() == reflect.Struct && t.NumField() == 0 {
		return ""
	}
	var form string
	_ = r.Protect(r.inst.ID, "encoding "+t.String(), func() error {
		// Ignore a failure: the type's name is used instead.
		text, err := exactjson.Marshal(reflect.New(t).Interface())
		form = string(text)
		return err
	})
	if form == "" || form == "null" || form == "{}" {
		return "JSON of a " + t.String()
	}
	return form
}

// Inquire reports which step of a stopped saga an operator could do or undo by hand. It modifies log in memory, but
// writes nothing to the store.
func (e *Engine) Inquire(ctx context.Context, log *machine.Log, d sagalog.Definition) (report ext.Report, err error) {
	p := e.programFor(d)
	h := history.New(log.Rows)
	if err := e.checkRegistered(p, log.Instance.ID); err != nil {
		return report, err
	}
	if log.Instance.Compensation != "" { // The saga is being undone, so report the step whose compensation has failed.
		for _, row := range h.ToUndo() {
			if undo := h.Undo(row); undo != nil && undo.Finished() {
				report.Step = describeStep(log.Instance, h, row, true /* undo */)
				break
			}
		}
		return report, nil
	}
	b, err := e.operationBatch(log, p, false /* undo */)
	if err != nil {
		return report, err
	}
	if b == nil || len(b.Again) == 0 { // there is no failed step to resolve
		return report, nil
	}
	r, err := e.replayTo(ctx, log, p, b.Again[0])
	if errors.Is(err, driver.ErrChanged) { // The function has already reacted to the failure, so the saga can only be undone.
		return ext.Report{NoForward: true}, nil
	}
	if err != nil {
		return report, err
	}
	report.Step = describeStep(log.Instance, h, b.Again[0], false /* undo */)
	report.Step.Result = r.resultForm(b.Again[0])
	return report, nil
}

// describeStep returns the description of a step, or of its compensation if undo is true, for an operator.
//
// A step is a closure, so its arguments are not logged. The description's Input instead has all the data that they can
// be computed from: the saga's input and the results so far. The latest results come first, because a long text is
// truncated.
func describeStep(i *machine.Instance, h *history.History, step *machine.Row, undo bool) ext.Step {
	in, _ := i.StartParams[codeIn].(string)
	inputs := struct {
		Saga    json.RawMessage              `json:"saga"`
		Results []map[string]json.RawMessage `json:"results,omitempty"`
	}{Saga: json.RawMessage(in)}
	for _, row := range slices.Backward(h.Rows()) {
		value := history.Value(row)
		hasResult := row.Status == machine.Succeeded && value != "" && value != "null"
		if hasResult && history.Begun(row) <= history.Begun(step) { // Begun is the sequence number of a row's start.
			inputs.Results = append(inputs.Results, map[string]json.RawMessage{row.Name: json.RawMessage(value)})
		}
	}
	input, _ := json.Marshal(inputs) // cannot fail: the parts were logged as valid JSON
	s := ext.Step{
		Branch: step.ID, Undo: undo, Nested: history.Kind(step.Type) == history.Child,
		Name: step.Name, Key: driver.CallOf(i.ID, step.Name, step.ID, undo).Key, Input: string(input),
	}
	if undo {
		s.Name += " (undo)"
	}
	return s
}

// Pending describes the unfinished waits and timers among a saga's rows, and returns its unfinished calls.
func Pending(rows []*machine.Row) (waits []string, calls []*machine.Row) {
	for _, row := range rows {
		kind := history.Kind(row.Type)
		switch {
		case row.Finished() || kind == history.Signal: // not pending
		case kind == history.Wait:
			waits = append(waits, "the signal "+row.Name)
		case kind == history.Timer:
			waits = append(waits, "the time "+loggedDueTime(row).Format(time.RFC3339))
		default:
			calls = append(calls, row)
		}
	}
	return waits, calls
}
