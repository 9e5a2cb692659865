package machine

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file runs a state of a saga's state machine once for each element of a list,
// such as "reserve stock" for each item of an order.
//
// A run is one call for one element. It is recorded in a Row of the saga log, with a
// name such as "Reserve-loop-3". A visit is one pass of the machine through the
// looping state, with the runs for all its elements. The machine may come back to
// the state, so the log can hold several visits. A row is Superseded if a later row
// retries it.
//
// A loop can be resumed from the log in two ways: by recovery after a crash, or by
// Forward, the operation that retries a failed saga. A Catch is a clause of the
// state that names the next state for an error. A fault is an error of the machine's
// definition, and not of a service.

// loop tracks the progress of a state with a Loop, which runs its task once for each element of a list. Up to
// Loop.Parallel runs are in flight at a time.
type loop struct {
	state *state
	items []any
	// redo and queue hold the indexes of the elements that remain to be run, in order. The elements in redo were
	// already attempted before the instance was resumed, so they run regardless of the completion condition.
	redo, queue []int
	// active counts the runs in flight, and completed the runs that have succeeded.
	active, completed int
	// failed is set once a run has failed, and satisfied once the completion condition holds. After either, no element
	// is taken from queue.
	failed, satisfied bool
	// runs holds the run of each element that has been attempted, by the element's index.
	runs map[int]*iteration
}

// iteration records the run for one element of a loop.
type iteration struct {
	// row is nil if the run could not begin.
	row     *Row
	failure *Failure
	// catchTarget is the state to which a Catch routes the run's error, or "".
	catchTarget string
}

// loopElements returns the list that a state loops over, or nil if the state does
// not loop. No state loops during a compensation, which undoes the runs one by one.
// As in Seata, if the collection is empty or is not a list, the task runs once
// without an element. The same happens if the collection cannot be evaluated.
func (x *Execution) loopElements(s *state) []any {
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
	if x.resumingLoop {
		x.resumingLoop = false
		x.reloadLoop(l)
	}
	x.advanceLoop()
}

// reloadLoop restores the progress of a loop from the log. Unfinished runs are repeated. Failed runs are repeated by
// Forward, but keep their failure during a recovery.
func (x *Execution) reloadLoop(l *loop) {
	for _, r := range x.lastVisitRows(l.state.Name) {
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
			l.runs[n] = &iteration{row: r, failure: r.Failure, catchTarget: x.caughtBy(t)}
		default:
			l.redo = append(l.redo, n)
			l.runs[n] = &iteration{row: r}
		}
	}
	l.queue = slices.DeleteFunc(l.queue, func(n int) bool { return l.runs[n] != nil })
}

// lastVisitRows returns the rows of the machine's latest visit to a state, in the order of their start. A machine may enter a
// looping state several times, and each visit leaves one row for each element and attempt.
func (x *Execution) lastVisitRows(name string) (rows []*Row) {
	// The rows are read backwards. Within one visit, an element has several rows
	// only if each of them retries the previous row. So retriedIDs maps a row's name
	// to the id of the row that it retries. Any other row with that name belongs to
	// an earlier visit.
	retriedIDs := map[string]string{}
	// A visit starts with element 0. visitLength is the number of collected rows up
	// to the earliest row for element 0, or for no element. Rows that are collected
	// after it may belong to an earlier visit with a longer list.
	visitLength := 0
	for _, r := range slices.Backward(x.Rows) {
		stateName, element := r.State()
		s := x.program.states[stateName]
		isAsyncRun := element < 0 && s != nil && s.Async
		if r.IsCompensation() || isAsyncRun {
			continue
		}
		if stateName != name && len(rows) == 0 { // Skip the rows that came after the visit.
			continue
		}
		if stateName != name {
			break
		}
		if retriedID, seen := retriedIDs[r.Name]; seen && retriedID != r.ID {
			// Another visit came directly before this visit. Drop its rows.
			if visitLength > 0 {
				rows = rows[:visitLength]
			}
			break
		}
		retriedIDs[r.Name] = r.RetriedFor
		rows = append(rows, r)
		if element <= 0 {
			visitLength = len(rows)
		}
	}
	slices.Reverse(rows)
	return rows
}

// noteUnfinished records in a variable that the saga is ending in the middle of a loop, of which some elements have run
// and the rest could not begin. Forward needs the variable, because the elements that did not begin have no rows.
func (x *Execution) noteUnfinished(l *loop) {
	for _, run := range l.runs {
		if slices.Contains(x.Rows, run.row) {
			x.vars[varUnfinished] = l.state.Name
			return
		}
	}
}

// advanceLoop begins runs until Loop.Parallel are in flight or no more may begin. If no run is in flight after that, it
// ends the loop.
func (x *Execution) advanceLoop() {
	l := x.loop
	for l.active < l.state.Loop.Parallel && !x.ending() {
		n, ok := x.takeNextElement(l)
		if !ok {
			break
		}
		x.launchElement(n)
	}
	if l.active == 0 && !x.ending() {
		x.endLoop()
	}
}

// takeNextElement removes the next element to run from the loop's queues, and returns its index. ok is false if no
// further element may begin.
func (x *Execution) takeNextElement(l *loop) (index int, ok bool) {
	if len(l.redo) > 0 {
		index = l.redo[0]
		l.redo = l.redo[1:]
		return index, true
	}
	if l.failed || len(l.queue) == 0 || x.loopSatisfied() {
		return 0, false
	}
	index = l.queue[0]
	l.queue = l.queue[1:]
	return index, true
}

// launchElement begins the run for the element with the index n. If the run cannot begin, the loop is marked as failed.
func (x *Execution) launchElement(n int) {
	l := x.loop
	t := &task{state: l.state, vars: withElement(l.state, x.vars, n, l.items[n]), element: n}
	if f := x.launch(t); f != nil {
		l.failed = true
		l.runs[n] = &iteration{failure: f}
		return
	}
	l.active++
	l.runs[n] = &iteration{row: t.row}
}

// withElement returns a copy of vars with the loop's index variable and element variable set.
func withElement(s *state, vars map[string]any, n int, element any) map[string]any {
	copied := maps.Clone(vars)
	copied[s.Loop.ElementIndex] = int64(n)
	delete(copied, s.Loop.ElementVariable)
	if element != nil {
		copied[s.Loop.ElementVariable] = element
	}
	return copied
}

// loopSatisfied reports whether the loop is complete, by its CompletionCondition or because all elements have
// succeeded. The counters are float64 values, so that a condition such as nrOfCompletedInstances / nrOfInstances >= 0.5
// does not use integer division.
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
		x.fail(fault(fmt.Sprintf("state %s: CompletionCondition: %v", l.state.Name, err)), true /* isFault */)
		return true
	}
	l.satisfied = holds || l.completed >= len(l.items)
	return l.satisfied
}

// loopReturned records the end of one element's run, and continues the loop. catchTarget is the target of the matching
// Catch, or "". machineFault is a fault of the machine, or nil.
func (x *Execution) loopReturned(t *task, catchTarget string, machineFault *Failure) {
	l := x.loop
	l.active--
	run := l.runs[t.element]
	run.failure = t.row.Failure
	run.catchTarget = catchTarget
	if machineFault != nil {
		run.failure = machineFault
		run.catchTarget = ""
	}
	switch {
	case machineFault != nil, t.row.Status != Succeeded:
		l.failed = true
	default:
		run.failure = nil
		l.completed++
	}
	x.advanceLoop()
}

// endLoop collects the outputs of the runs in the variable loopResult, and continues after the loop.
//
// If a Catch has matched the errors of several runs, a target that is a CompensationTrigger wins. Otherwise the target
// for the first of these elements is used. If runs have failed with errors and no Catch has matched, the instance
// fails.
func (x *Execution) endLoop() {
	l := x.loop
	x.loop = nil
	isTrigger := func(name string) bool { return x.program.states[name].Type == statelang.CompensationTrigger }
	var results []any
	catchTarget := ""
	var failure *Failure
	for _, n := range slices.Sorted(maps.Keys(l.runs)) {
		run := l.runs[n]
		results = append(results, x.loopOutput(l.state, run.row))
		if failure == nil {
			failure = run.failure
		}
		if run.catchTarget == "" {
			continue
		}
		if catchTarget == "" || (isTrigger(run.catchTarget) && !isTrigger(catchTarget)) {
			catchTarget = run.catchTarget
		}
	}

	x.vars[VarLoopResult] = results
	x.keepElements(l)
	x.needsSnapshot = true // Recovery cannot rebuild these variables from the rows, so they must be stored.
	switch {
	case catchTarget != "":
		x.failure = failure
		x.continueWith(catchTarget)
	case l.failed && failure != nil:
		notBegun := func(run *iteration) bool { return run.row == nil }
		if slices.ContainsFunc(slices.Collect(maps.Values(l.runs)), notBegun) {
			x.noteUnfinished(l)
		}
		x.fail(failure, false /* isFault */)
	default:
		x.continueWith(l.state.Next)
	}
}

// keepElements saves the element of each run in the variable VarElements, by row id. A compensation needs the element,
// and so does the retry of a run with an unknown outcome. The variable that held the list may have changed by then.
func (x *Execution) keepElements(l *loop) {
	kept := map[string]any{}
	if earlier, ok := x.vars[VarElements].(map[string]any); ok {
		maps.Copy(kept, earlier)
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

// forAnotherItem reports whether r, a run with an unknown outcome, belongs to an earlier visit of the loop in which
// element n was a different item. The new run must then not count as a retry of r. With r's idempotency key the service
// would drop the new call as a duplicate, or r would never be undone.
//
// A new run of a nested machine never counts as a retry of a run from an earlier visit with an unknown outcome,
// whatever the item.
func (x *Execution) forAnotherItem(r *Row, n int) bool {
	if x.loop.runs[n] != nil || r.Status != Unknown || r.Compensation == Succeeded {
		return false
	}
	item, _ := x.elementOf(r, x.loop.state, n)
	return r.Type == statelang.SubStateMachine || !reflect.DeepEqual(fromtext.Plain(item), fromtext.Plain(x.loop.items[n]))
}

// loopOutput returns the Output values of one run. If they cannot be evaluated, all of them are nil.
func (x *Execution) loopOutput(s *state, r *Row) map[string]any {
	values, err := x.evaluateOutputs(s, r)
	if err == nil {
		return values
	}
	values = make(map[string]any, len(s.output)) // The run probably has no result.
	for _, o := range s.output {
		values[o.name] = nil
	}
	return values
}
