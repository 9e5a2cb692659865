package machine

import (
	"maps"
	"reflect"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// saveVariables puts a snapshot of the variables into the instance, for the log.
func (x *Execution) saveVariables() {
	x.saved = maps.Clone(x.vars)
	x.Instance.EndParams, x.Instance.EndText = fromtext.Split(x.saved)
}

// snapshotCanWait reports whether the step that ended a run, while l was the loop, needs no snapshot. The variables
// hold a loop's list, so a snapshot for each element would make running or undoing the loop quadratic.
//
// Between two elements only the loop's counters or the compensation's outputs change, and the next element sets them
// again. So it suffices that any engine would make this step's calls from the last snapshot, too.
func (x *Execution) snapshotCanWait(ended *Row, l *loop) bool {
	calls := x.step.Calls
	looping := l != nil && x.loop == l
	undoing := len(calls) == 1 && x.undoesNextElement(ended, calls[0].Row)
	if x.saved == nil || !looping && !undoing {
		return false
	}
	for _, c := range calls {
		t := x.tasks[c.Row]
		var stale map[string]any
		if looping {
			stale = withElement(t.state, x.saved, t.element, l.items[t.element])
		} else {
			stale = x.varsOf(x.Row(c.Row.CompensatedFor), x.saved)
		}
		was, err := evaluate(t.state.input, stale, noSequence)
		is, _ := evaluate(t.state.input, t.vars, noSequence) // launch has evaluated it
		if err != nil || !reflect.DeepEqual(was, is) {
			return false
		}
	}
	return true
}

func noSequence(string) string { return "" }

// undoesNextElement reports whether done has undone an element of a loop, and next undoes an earlier one.
func (x *Execution) undoesNextElement(done, next *Row) bool {
	if !done.IsCompensation() || !next.IsCompensation() || done.Status != Succeeded {
		return false
	}
	first, second := x.Row(done.CompensatedFor), x.Row(next.CompensatedFor)
	if first == nil || second == nil { // their state is not logged
		return false
	}
	state, element := first.State()
	nextState, nextElement := second.State()
	return state == nextState && 0 <= nextElement && nextElement < element
}

// catchUp applies the outputs of the compensations whose snapshot was waiting when the instance was interrupted.
func (x *Execution) catchUp() {
	last := len(x.Rows) - 1
	if !x.Instance.Live || last < 0 || x.Rows[last].Finished() {
		return
	}
	from := last
	for from > 0 && x.undoesNextElement(x.Rows[from-1], x.Rows[from]) && !x.Rows[from-1].Ended.Before(x.Instance.Updated) {
		from--
	}
	for _, r := range x.Rows[from:last] {
		if s := x.program.states[r.Name]; s != nil && r.Output != nil {
			values, _ := x.outputs(s, r) // an error would have ended the instance
			x.update(x.vars, values)
		}
	}
}
