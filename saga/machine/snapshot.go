package machine

import (
	"maps"
	"reflect"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// This file decides when a saga's variables must be written to the saga log.
//
// The log has a Row for each run (execution) of a state, and recovery normally
// rebuilds the variables from the results in these rows. After a loop or the start
// of a compensation, for example, that is impossible. Each step, that is, each write
// to the log with the calls that follow it, then also stores a snapshot: a copy of
// all variables. The functions below omit the snapshot between the elements of a
// loop, such as a loop that reserves or releases 1,000 items one by one.

// saveVariables stores a snapshot of the variables in Instance.EndParams, to be written with the instance.
func (x *Execution) saveVariables() {
	x.savedVars = maps.Clone(x.vars)
	x.Instance.EndParams, x.Instance.EndText = fromtext.Split(x.savedVars)
}

// snapshotCanWait reports whether the current step can omit its snapshot of the variables. ended is the run that has
// just ended, and l is the loop that was in progress before it ended, or nil.
//
// The variables include a loop's whole list. A snapshot for each element would therefore make running or undoing the
// loop take quadratic time. Between two elements, only the loop's counters or the compensation's outputs change, and
// the next element sets them again. So the snapshot can be omitted if any engine that recovered from the previous
// snapshot would make this step's calls with the same input.
func (x *Execution) snapshotCanWait(ended *Row, l *loop) bool {
	calls := x.step.Calls
	looping := l != nil && x.loop == l
	undoing := len(calls) == 1 && x.undoesNextElement(ended, calls[0].Row)
	if x.savedVars == nil || (!looping && !undoing) {
		return false
	}
	// Evaluate each call's input twice, on the previous snapshot and on the current
	// variables, and compare the results.
	for _, c := range calls {
		t := x.tasks[c.Row]
		var staleVars map[string]any
		if looping {
			staleVars = withElement(t.state, x.savedVars, t.element, l.items[t.element])
		} else {
			staleVars = x.compensationVars(x.Row(c.Row.CompensatedFor), x.savedVars)
		}
		inputFromSnapshot, err := evaluate(t.state.input, staleVars, noSequence)
		actualInput, _ := evaluate(t.state.input, t.vars, noSequence) // This cannot fail, because launch has already evaluated it.
		if err != nil {
			return false
		}
		if !reflect.DeepEqual(inputFromSnapshot, actualInput) {
			return false
		}
	}
	return true
}

// noSequence replaces Settings.NewID, the generator of ids for $Sequence
// expressions, where no new id may be drawn.
func noSequence(string) string { return "" }

// undoesNextElement reports whether done has successfully undone one element of a loop, and next undoes an earlier
// element of the same loop.
func (x *Execution) undoesNextElement(done, next *Row) bool {
	if !done.IsCompensation() || !next.IsCompensation() || done.Status != Succeeded {
		return false
	}
	first := x.Row(done.CompensatedFor)
	second := x.Row(next.CompensatedFor)
	if first == nil || second == nil { // Their state is not logged.
		return false
	}
	state, element := first.State()
	nextState, nextElement := second.State()
	return state == nextState && 0 <= nextElement && nextElement < element
}

// applyOutputsSinceSnapshot brings the variables up to date after they were restored from a snapshot. If the instance was interrupted
// while it was undoing a loop, the latest compensations have written no snapshot (see snapshotCanWait), so their
// outputs are applied here.
func (x *Execution) applyOutputsSinceSnapshot() {
	last := len(x.Rows) - 1
	if !x.Instance.Live || last < 0 || x.Rows[last].Finished() {
		return
	}
	// The last row is unfinished. Go back over the compensations of the same loop
	// that directly precede it. Stop at a compensation that ended before the latest
	// restart (Instance.Updated), because the restart has written a snapshot.
	from := last
	for from > 0 {
		previous := x.Rows[from-1]
		endedBeforeRestart := previous.Ended.Before(x.Instance.Updated)
		if !x.undoesNextElement(previous, x.Rows[from]) || endedBeforeRestart {
			break
		}
		from--
	}
	for _, r := range x.Rows[from:last] {
		if s := x.program.states[r.Name]; s != nil && r.Output != nil {
			values, _ := x.evaluateOutputs(s, r) // An error would already have ended the instance.
			x.updateVars(x.vars, values)
		}
	}
}
