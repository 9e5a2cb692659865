package machine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file has the core of Execution, which decides what a saga's state machine does next.
//
// An instance is one saga, such as one order. It has variables, from which its
// states compute the arguments of their calls. A task is a state that makes a call.
// A run is one execution of a task, and is recorded in a Row of the saga log, a set
// of database tables. Each operation of an Execution returns a Step: a Batch of
// changes to write to the log, and then the Calls to make. For example, when the
// call "reserve stock" returns, the Step ends that row, begins a row for "charge
// card", and calls the payment service.
//
// After a crash, the variables are rebuilt from the results in the rows. Where that
// is impossible, the batch also stores a snapshot, which is a copy of all variables.
// A fault is an error that the engine raises, such as for a mistake in the machine's
// definition, as opposed to the error of a service.

// Settings holds the options of an engine that apply to all its executions.
type Settings struct {
	// Timeout limits the time since an instance was started or last resumed. It is checked before each task, and ends
	// the instance if it is exceeded. Zero means no limit.
	Timeout time.Duration
	// RetryUpdate and CompensateUpdate make a retry or a repeated compensation reuse the row of the earlier attempt.
	// They are defaults, which a machine or state can override.
	RetryUpdate, CompensateUpdate bool
	// NewID generates an id for a $Sequence expression. It is called with the sequence's name.
	NewID func(sequence string) string
	// Location is the time zone in which the log stores times. Nil means UTC.
	Location *time.Location
	// FiniteOnly is set if the log cannot store an infinite number.
	FiniteOnly bool
}

// orderedAfter returns t, moved forward if necessary so that it sorts after previous when both are stored as local
// times. If t is not later than previous, it becomes previous plus one millisecond. If the clocks were set back in
// between, as at the end of daylight saving time, and t would then sort first, the repeated hour is added too.
func (s *Settings) orderedAfter(previous, t time.Time) time.Time {
	if !t.After(previous) {
		t = previous.Add(time.Millisecond)
	}
	if s.Location == nil {
		return t
	}
	_, previousOffset := previous.In(s.Location).Zone()
	_, offset := t.In(s.Location).Zone()
	clocksSetBack := time.Duration(previousOffset-offset) * time.Second
	if clocksSetBack >= t.Sub(previous) {
		return t.Add(clocksSetBack)
	}
	return t
}

// The names of the variables that have a special meaning. They are Seata's names unless marked as Qiao's.
const (
	VarBusinessKey  = "_business_key_"
	VarErrorCode    = "_statemachine_error_code_"
	VarErrorMessage = "_statemachine_error_message_"
	VarSubStatus    = "_sub_statemachine_execution_status_"
	VarSubChanged   = "_sub_statemachine_has_changed_data_" // Qiao's; see HasChanged
	VarLoopResult   = "loopResult"
	VarElements     = "_loop_elements_"   // Qiao's; see keepElements
	VarFields       = "_service_fields_"  // Qiao's; saga/states sets it, in StartParams only
	varUnfinished   = "_loop_unfinished_" // Qiao's; see noteUnfinished
	varInstances    = "nrOfInstances"
	varActive       = "nrOfActiveInstances"
	varCompleted    = "nrOfCompletedInstances"
	varCompensating = "_is_compensating_"
)

const (
	// externalTrigger takes the place of a CompensationTrigger's name if the undo was requested from outside the
	// machine.
	externalTrigger = "by request"
	// nothingToRunNext takes the place of a state's name if there is no next state.
	nothingToRunNext = ""
)

// Execution runs one instance of a state machine to its end, either from its start or from the point where a crash or
// failure left it. It only decides: each operation returns a Step, which the caller (saga/states) carries out. The
// caller passes the result of each call to Returned, and gets the next Step.
//
// An Execution is not safe for concurrent use.
type Execution struct {
	Instance *Instance
	// Rows holds all runs of states, in the order of their start.
	Rows []*Row

	index    *rowIndex
	program  *Program
	settings Settings
	mode     Mode
	vars     map[string]any
	// now is the time of the current step, and step is the Step that is being built. See openStep.
	now  time.Time
	step Step
	// instanceBeforeStep is a copy of the instance from the start of the current step. Interrupt restores the statuses from it.
	instanceBeforeStep Instance

	// tasks holds the calls in flight, by their rows.
	tasks map[*Row]*task
	// asyncsInFlight counts the asynchronous calls in flight. Only the end of the instance and the start of a compensation wait
	// for them.
	asyncsInFlight int
	// asyncsInStep counts the asynchronous states that the current step has started, in order to detect a cycle of them.
	asyncsInStep int
	// failure is the last error of a task.
	failure *Failure
	// loop and undo are the loop and the compensation in progress, or nil.
	loop *loop
	undo *compensation
	// resumingLoop is set if the next task is a loop that has already begun according to the log. beginLoop then reloads its
	// progress.
	resumingLoop bool
	// rowsToRetry maps the name of a state to the row that the state's next run repeats.
	rowsToRetry map[string]*Row
	// needsSnapshot is set once the variables can no longer be rebuilt from the rows alone. From then on, batches carry a
	// snapshot of the variables.
	needsSnapshot bool
	// savedVars holds the variables of the last snapshot.
	savedVars map[string]any
	// snapshotDeferred is set if the current step needs no new snapshot.
	snapshotDeferred bool
	// reachedFailState is set if the execution has reached a Fail state.
	reachedFailState bool
	// progressed is set if a state has begun since the instance last ended.
	progressed bool
	// whenIdle, if not nil, is called as soon as no asynchronous call is in flight. It ends the instance or begins its
	// compensation.
	whenIdle func()
	ended    bool
}

// task is a call in flight.
type task struct {
	state   *state
	row     *Row
	vars    map[string]any
	element int // the index of the loop's element, or -1 outside a loop
	// async is set if the machine continues without waiting for the call. Only the end of the instance and the start of
	// a compensation wait for it.
	async bool
	// inDoubt is set if the run repeats an earlier attempt that may have done its work.
	inDoubt bool
}

// New returns an execution of an instance that is not in the log yet. Begin
// starts it.
func New(p *Program, s Settings, inst *Instance) *Execution {
	x := newExecution(p, s, inst)
	x.vars = withoutNull(inst.StartParams)
	return x
}

func newExecution(p *Program, s Settings, inst *Instance) *Execution {
	return &Execution{Instance: inst, program: p, settings: s, tasks: map[*Row]*task{}, rowsToRetry: map[string]*Row{}}
}

// withoutNull returns a copy of m without its nil values.
func withoutNull(m map[string]any) map[string]any {
	copied := make(map[string]any, len(m))
	for key, v := range m {
		if v != nil {
			copied[key] = v
		}
	}
	return copied
}

// updateVars assigns values to vars. A null value removes its variable, unless the machine has KeepVariablesOnNull, in
// which case the old value stays.
func (x *Execution) updateVars(vars, values map[string]any) {
	for name, v := range values {
		if v != nil {
			vars[name] = v
		} else if !x.program.Machine.KeepVariablesOnNull {
			delete(vars, name)
		}
	}
}

// Variables returns the current variables. The caller must not modify them.
func (x *Execution) Variables() map[string]any { return fromtext.Plain(x.vars) }

// Machine returns the definition.
func (x *Execution) Machine() *statelang.Machine { return x.program.Machine }

// openStep starts building a new Step at the time now. Each operation calls openStep, adds rows and calls to x.step,
// and returns the result of closeStep.
func (x *Execution) openStep(now time.Time) {
	x.now = now.UTC().Truncate(time.Millisecond)
	x.step = Step{}
	x.asyncsInStep = 0
	x.snapshotDeferred = false
	x.instanceBeforeStep = *x.Instance
}

// closeStep completes the current step and returns it. If a snapshot of the
// variables is necessary, it sets Batch.Note, which updates the stored instance. If
// the batch changes only rows, it sets Batch.Guard, which makes the write fail if
// another engine has taken over the instance. The batch is dropped if the machine is
// not logged.
func (x *Execution) closeStep() Step {
	if x.needsSnapshot && !x.snapshotDeferred && !x.ended && !x.step.Batch.Empty() {
		x.saveVariables()
		x.step.Batch.Note = x.Instance
	}
	batch := &x.step.Batch
	changesInstance := batch.Insert != nil || batch.Restart != nil || batch.Note != nil || batch.Finish != nil
	if !batch.Empty() && !changesInstance {
		batch.Guard = x.Instance
	}
	x.step.Ended = x.ended
	if !x.program.Machine.Persist {
		x.step.Batch = Batch{}
	}
	return x.step
}

// Begin starts the instance.
func (x *Execution) Begin(now time.Time) Step {
	x.openStep(now)
	i := x.Instance
	i.Started = x.now
	i.Updated = x.now
	i.Status = Running
	i.Live = true
	if i.BusinessKey != "" {
		x.vars[VarBusinessKey] = i.BusinessKey
		i.StartParams = maps.Clone(x.vars)
	}
	// Store the plain values separately from the original text of any values that
	// were parsed from text.
	i.StartParams, i.StartText = fromtext.Split(i.StartParams)
	x.step.Batch.Insert = i
	x.enter(x.program.Machine.StartState)
	return x.closeStep()
}

// enter runs the named state and its successors, until a task is called or the instance ends.
func (x *Execution) enter(name string) {
	// A Choice changes no variable. So if more choices are passed than the machine has states, they form an endless
	// cycle.
	for range len(x.program.states) + 1 {
		s := x.program.states[name]
		if s == nil {
			x.fail(fault(fmt.Sprintf("the state %q does not exist", name)), true /* isFault */)
			return
		}
		switch s.Type {
		case statelang.Choice:
			name = x.choose(s)
			if name == nothingToRunNext {
				return
			}
		case statelang.Succeed:
			x.end()
			return
		case statelang.Fail:
			x.reachedFailState = true
			x.setVarUnlessEmpty(VarErrorCode, s.ErrorCode)
			x.setVarUnlessEmpty(VarErrorMessage, s.Message)
			x.end()
			return
		case statelang.CompensationTrigger:
			x.compensate(s.Name)
			return
		default:
			x.beginTask(s)
			return
		}
	}
	x.fail(fault("the Choice states form a cycle"), true /* isFault */)
}

func (x *Execution) setVarUnlessEmpty(name string, v any) {
	if v != nil && v != "" {
		x.vars[name] = v
	}
}

// choose evaluates a Choice state and returns the name of the next state. After a fault, it ends the instance and
// returns "".
func (x *Execution) choose(s *state) string {
	for _, choice := range s.choices {
		holds, err := choice.when.True(x.vars)
		if err != nil {
			x.fail(fault(fmt.Sprintf("choice %s: %v", s.Name, err)), true /* isFault */)
			return nothingToRunNext
		}
		if holds {
			return choice.next
		}
	}
	if s.Default == "" {
		x.fail(fault(fmt.Sprintf("choice %s: no expression is true and there is no Default", s.Name)), true /* isFault */)
	}
	return s.Default
}

// continueWith continues with the named state, or ends the instance if the name is empty.
func (x *Execution) continueWith(name string) {
	if name == nothingToRunNext {
		x.end()
		return
	}
	x.enter(name)
}

// afterAsyncs calls f as soon as no asynchronous call is in flight, which may be at once. The outcome of an
// asynchronous call affects the instance's final status, and the call cannot be undone until it has returned.
func (x *Execution) afterAsyncs(f func()) {
	if x.asyncsInFlight > 0 {
		x.whenIdle = f
		return
	}
	f()
}

// detachCalls abandons the loop, if any, and makes the calls in flight asynchronous, so that only the end waits for
// them.
func (x *Execution) detachCalls() {
	if x.loop != nil {
		x.noteUnfinished(x.loop)
	}
	x.loop = nil
	x.asyncsInFlight = len(x.tasks)
	for _, t := range x.tasks {
		t.async = true
	}
}

// ending reports whether the instance has ended, or is waiting for asynchronous calls before it ends or is undone. No
// further task may begin then.
func (x *Execution) ending() bool { return x.ended || x.whenIdle != nil }

// end ends the instance normally, once the asynchronous calls have returned.
func (x *Execution) end() {
	x.afterAsyncs(func() {
		if x.failure != nil {
			x.Instance.Failure = x.failure
		}
		x.decideEnd()
		x.finish()
	})
}

// fail ends the instance with the error f, once the asynchronous calls have returned. If isFault is set, f is a fault
// of the machine, and is also returned in Step.Fault.
func (x *Execution) fail(f *Failure, isFault bool) {
	if x.ending() {
		return
	}
	x.afterAsyncs(func() {
		x.decideFailure(f)
		x.Instance.Failure = f
		if isFault {
			x.step.Fault = f
		}
		x.finish()
	})
}

// finish adds the end of the instance to the current batch. The statuses must already be decided.
func (x *Execution) finish() {
	i := x.Instance
	delete(x.vars, varCompensating)
	x.saveVariables()
	if i.Status == Succeeded {
		i.Failure = nil
	}
	i.Live = false
	i.Ended = x.now
	x.step.Batch.Finish = i
	x.step.Batch.Note = nil
	x.ended = true
}

// startRow marks a new row as running and appends it to Rows. Its start time is made later than the previous row's,
// because Reload orders rows by that time and the tables store only milliseconds.
func (x *Execution) startRow(r *Row) {
	r.Started = x.now
	r.Status = Running
	if n := len(x.Rows); n > 0 {
		r.Started = x.settings.orderedAfter(x.Rows[n-1].Started, r.Started)
	}
	x.Rows = append(x.Rows, r)
}

// Origin returns the first attempt in the chain of retries that r belongs to. That is r itself if r is not a retry.
func (x *Execution) Origin(r *Row) *Row {
	for r.RetriedFor != "" && r.RetriedFor != r.ID {
		earlier := x.Row(r.RetriedFor)
		if earlier == nil {
			break
		}
		r = earlier
	}
	return r
}

// keyOrigin returns the row whose id is in the idempotency key of r: the first of the attempts that r repeats or
// undoes. A state that was undone and runs again gets a new key.
func (x *Execution) keyOrigin(r *Row) *Row {
	if r.CompensatedFor != "" {
		r = x.Row(r.CompensatedFor)
	}
	for r.RetriedFor != "" && r.RetriedFor != r.ID {
		earlier := x.Row(r.RetriedFor)
		if earlier == nil || earlier.Compensation == Succeeded {
			break
		}
		r = earlier
	}
	return r
}

// persisted reports whether the runs of a state are written to the log.
func (x *Execution) persisted(s *state) bool { return s.Persist && x.program.Machine.Persist }

// idSuffix returns the number after the last separator in a row's id, or 0 if there is none. The retries of row 17 have
// ids with ascending suffixes such as 17.1 and 17.2, and its compensations have ids such as 17-1 and 17-2.
func idSuffix(id, separator string) int {
	i := strings.LastIndex(id, separator)
	n := 0
	if i > 0 {
		_, _ = fmt.Sscanf(id[i+len(separator):], "%d", &n)
	}
	return n
}

// Refuse replaces the last step with a step that ends the instance with the error f. The caller uses it if the step's
// new rows could not get ids, or if the log does not accept them. The new rows and their calls are dropped, but the
// results of earlier runs in the step's batch are kept.
func (x *Execution) Refuse(now time.Time, step Step, f *Failure) Step {
	x.openStep(now)
	x.step = step
	x.step.Batch.Begun = nil
	x.Rows = slices.DeleteFunc(x.Rows, func(r *Row) bool { return r.ID == "" || slices.Contains(step.Batch.Begun, r) })
	x.whenIdle = nil
	x.index = nil

	// Forget the calls of the dropped rows, and the synchronous calls that the step would have made with existing rows.
	calledByStep := func(r *Row) bool { return slices.ContainsFunc(step.Calls, func(c Call) bool { return c.Row == r }) }
	maps.DeleteFunc(x.tasks, func(r *Row, t *task) bool {
		rowDropped := !slices.Contains(x.Rows, r)
		return rowDropped || (!t.async && calledByStep(r))
	})
	x.step.Calls = slices.DeleteFunc(x.step.Calls, func(c Call) bool { return x.tasks[c.Row] == nil })

	x.detachCalls()
	x.fail(f, true /* isFault */)
	return x.closeStep()
}
