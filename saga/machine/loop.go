package machine

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// loop is a task that runs for each element of a list.
type loop struct {
	state *state
	items []any
	// redo are the elements that run whatever the condition says, as they have
	// run before; queue are the others, the next first.
	redo, queue       []int
	active, completed int
	failed, satisfied bool
	runs              map[int]*iteration
}

// iteration is the run for one element.
type iteration struct {
	row    *Row
	failed *Failure
	caught string
}

// elements returns the list that a state loops over, or nil. As in Seata a task
// whose list is empty, or is none, runs once without an element.
func (x *Execution) elements(s *state) []any {
	if s.Loop == nil || s.Type == statelang.CompensateSubMachine || x.undo != nil {
		return nil
	}
	v, err := evaluate(s.items, x.vars, x.settings.NewID)
	if err != nil {
		return nil
	}
	items, _ := v.([]any)
	return items
}

func (x *Execution) beginLoop(s *state, items []any) {
	l := &loop{state: s, items: items, runs: map[int]*iteration{}}
	x.loop = l
	for i := range items {
		l.queue = append(l.queue, i)
	}
	if x.inLoop {
		x.inLoop = false
		x.reloadLoop(l)
	}
	x.loopNext()
}

// reloadLoop takes over what the log has of the loop. A crash leaves runs whose
// end is not known, and they run again; a forward repeats those that failed too.
func (x *Execution) reloadLoop(l *loop) {
	for _, r := range x.visit(l.state.Name) {
		_, n := r.State()
		if n < 0 || n >= len(l.items) || r.Superseded {
			continue
		}
		switch {
		case r.Finished() && r.Status == Succeeded:
			l.completed++
			l.runs[n] = &iteration{row: r}
		case r.Finished() && x.mode == Recovering:
			l.failed = true
			t := &task{state: l.state, row: r}
			l.runs[n] = &iteration{row: r, failed: r.Failure, caught: x.caughtBy(t)}
		default:
			l.redo = append(l.redo, n)
			l.runs[n] = &iteration{row: r}
		}
	}
	l.queue = slices.DeleteFunc(l.queue, func(n int) bool { return l.runs[n] != nil })
}

// visit returns the rows that a state's last visit has left, in the order of their
// start: a machine may come to a loop several times.
func (x *Execution) visit(name string) (rows []*Row) {
	repeated := map[string]string{} // the rows that those of the visit repeat, by name
	begun := 0                      // how many of the rows reach back to a first element
	for _, r := range slices.Backward(x.Rows) {
		of, element := r.State()
		if s := x.program.states[of]; r.IsCompensation() || element < 0 && s != nil && s.Async {
			continue
		}
		if of != name && len(rows) == 0 { // it came after the visit
			continue
		}
		if of != name {
			break
		}
		if before, seen := repeated[r.Name]; seen && before != r.ID {
			rows = rows[:cmp.Or(begun, len(rows))] // a visit came directly before this one
			break
		}
		repeated[r.Name] = r.RetriedFor
		if rows = append(rows, r); element <= 0 {
			begun = len(rows)
		}
	}
	slices.Reverse(rows)
	return rows
}

// noteUnfinished notes for Forward that the saga ends in a loop of which some elements have run and others could not
// begin: no row shows it.
func (x *Execution) noteUnfinished(l *loop) {
	for _, run := range l.runs {
		if slices.Contains(x.Rows, run.row) {
			x.vars[varUnfinished] = l.state.Name
			return
		}
	}
}

// loopNext begins as many runs as may be under way, and ends the loop when none is.
func (x *Execution) loopNext() {
	l := x.loop
	for l.active < l.state.Loop.Parallel && !x.ending() {
		var n int
		switch {
		case len(l.redo) > 0:
			n, l.redo = l.redo[0], l.redo[1:]
		case l.failed || len(l.queue) == 0 || x.loopSatisfied():
			n = -1
		default:
			n, l.queue = l.queue[0], l.queue[1:]
		}
		if n < 0 {
			break
		}
		x.loopLaunch(n)
	}
	if l.active == 0 && !x.ending() {
		x.endLoop()
	}
}

func (x *Execution) loopLaunch(n int) {
	l := x.loop
	t := &task{state: l.state, vars: withElement(l.state, x.vars, n, l.items[n]), element: n}
	if f := x.launch(t); f != nil {
		l.failed = true
		l.runs[n] = &iteration{failed: f}
		return
	}
	l.active++
	l.runs[n] = &iteration{row: t.row}
}

// withElement returns the variables with those of a loop's element.
func withElement(s *state, vars map[string]any, n int, element any) map[string]any {
	own := maps.Clone(vars)
	own[s.Loop.ElementIndex] = int64(n)
	delete(own, s.Loop.ElementVariable)
	if element != nil {
		own[s.Loop.ElementVariable] = element
	}
	return own
}

// loopSatisfied evaluates the CompletionCondition. Its numbers are of the kind
// that divides into fractions.
func (x *Execution) loopSatisfied() bool {
	l := x.loop
	if l.satisfied {
		return true
	}
	x.vars[varInstances] = float64(len(l.items))
	x.vars[varActive] = float64(l.active)
	x.vars[varCompleted] = float64(l.completed)
	holds, err := l.state.condition.True(x.vars)
	if err != nil {
		x.detachCalls()
		x.fail(fault(fmt.Sprintf("state %s: CompletionCondition: %v", l.state.Name, err)), true)
		return true
	}
	l.satisfied = holds || l.completed >= len(l.items)
	return l.satisfied
}

func (x *Execution) loopReturned(t *task, caught string, wrong *Failure) {
	l := x.loop
	l.active--
	run := l.runs[t.element]
	run.failed, run.caught = t.row.Failure, caught
	if wrong != nil {
		run.failed, run.caught = wrong, ""
	}
	switch {
	case wrong != nil, t.row.Status != Succeeded:
		l.failed = true
	default:
		run.failed = nil
		l.completed++
	}
	x.loopNext()
}

// endLoop collects the outputs and continues. If a run failed, the error leads to a CompensationTrigger if any run's
// does, else where the first leads.
func (x *Execution) endLoop() {
	l := x.loop
	x.loop = nil
	var results []any
	route := ""
	var failure *Failure
	for _, n := range slices.Sorted(maps.Keys(l.runs)) {
		run := l.runs[n]
		results = append(results, x.loopOutput(l.state, run.row))
		if failure == nil {
			failure = run.failed
		}
		if run.caught == "" {
			continue
		}
		s := x.program.states[run.caught]
		if route == "" || s.Type == statelang.CompensationTrigger && x.program.states[route].Type != statelang.CompensationTrigger {
			route = run.caught
		}
	}
	x.vars[VarLoopResult] = results
	x.keepElements(l)
	x.snapshot = true
	switch {
	case route != "":
		x.failure = failure
		x.next(route)
	case l.failed && failure != nil:
		if slices.ContainsFunc(slices.Collect(maps.Values(l.runs)), func(run *iteration) bool { return run.row == nil }) {
			x.noteUnfinished(l)
		}
		x.fail(failure, false)
	default:
		x.next(l.state.Next)
	}
}

// keepElements notes which row was for which element, for its compensation, or the repetition of a run in doubt: the
// list's variable may have another value by then.
func (x *Execution) keepElements(l *loop) {
	kept := map[string]any{}
	if before, ok := x.vars[VarElements].(map[string]any); ok {
		maps.Copy(kept, before)
	}
	for n, run := range l.runs {
		if run.row != nil && (l.state.CompensateState != "" || run.row.Status == Unknown) {
			kept[run.row.ID] = l.items[n]
		}
	}
	if len(kept) > 0 {
		x.vars[VarElements] = kept
	}
}

// forAnotherItem reports whether a run in doubt belongs to an earlier visit of the loop, in which element n was another
// item. A new run is then no repetition of it: the service would drop it as a duplicate, or the earlier one would never
// be undone. Nor is a new inner machine one.
func (x *Execution) forAnotherItem(r *Row, n int) bool {
	if x.loop.runs[n] != nil || r.Status != Unknown || r.Compensation == Succeeded {
		return false
	}
	item, _ := x.elementOf(r, x.loop.state, n)
	return r.Type == statelang.SubStateMachine || !reflect.DeepEqual(fromtext.Plain(item), fromtext.Plain(x.loop.items[n]))
}

func (x *Execution) loopOutput(s *state, r *Row) map[string]any {
	values, err := x.outputs(s, r)
	if err == nil {
		return values
	}
	values = make(map[string]any, len(s.output)) // a run without a result has none to give
	for _, o := range s.output {
		values[o.name] = nil
	}
	return values
}
