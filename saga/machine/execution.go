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

// Settings are what an engine decides for all its executions.
type Settings struct {
	// Timeout ends an instance that was begun, or resumed, longer ago, at its next task. Zero means never.
	Timeout time.Duration
	// RetryUpdate and CompensateUpdate are for machines that do not say.
	RetryUpdate, CompensateUpdate bool
	// NewID makes the ids of $Sequence. It is called with the sequence's name.
	NewID func(sequence string) string
	// Location is the zone in which the log keeps times. Nil is UTC.
	Location *time.Location
	// FiniteOnly is set if the log cannot store an infinite number.
	FiniteOnly bool
}

// after returns t, moved so that it sorts after before in the log's local time: by a millisecond, or by the repeated
// hour if summer time has ended in between.
func (s *Settings) after(before, t time.Time) time.Time {
	if !t.After(before) {
		t = before.Add(time.Millisecond)
	}
	if s.Location == nil {
		return t
	}
	_, was := before.In(s.Location).Zone()
	_, is := t.In(s.Location).Zone()
	if back := time.Duration(was-is) * time.Second; back >= t.Sub(before) {
		return t.Add(back)
	}
	return t
}

// Variables with a meaning of their own; the names are Seata's.
const (
	VarBusinessKey   = "_business_key_"
	VarErrorCode     = "_statemachine_error_code_"
	VarErrorMessage  = "_statemachine_error_message_"
	VarSubStatus     = "_sub_statemachine_execution_status_"
	VarSubChanged    = "_sub_statemachine_has_changed_data_" // ours
	VarLoopResult    = "loopResult"
	VarElements      = "_loop_elements_"   // ours: by row
	VarFields        = "_service_fields_"  // ours: in StartParams only, for saga/states
	varUnfinished    = "_loop_unfinished_" // ours: the name of its state
	varInstances     = "nrOfInstances"
	varActive        = "nrOfActiveInstances"
	varCompleted     = "nrOfCompletedInstances"
	varCompensating  = "_is_compensating_"
	externalTrigger  = "by request"
	nothingToRunNext = ""
)

// Execution is one run of an instance: from its start, or from where a crash or a
// failure left it, to its end. It is not safe for concurrent use: one driver
// feeds it and carries its Steps out.
type Execution struct {
	Instance *Instance
	// Rows are all runs of states, in the order of their start.
	Rows []*Row

	index    *rowIndex
	program  *Program
	settings Settings
	mode     Mode
	vars     map[string]any
	now      time.Time
	step     Step
	// before is the instance as it was when the step was opened.
	before Instance

	// tasks are the calls in flight.
	tasks map[*Row]*task
	// asyncs is how many of them nobody waits for, except the end.
	asyncs int
	// passed counts the asynchronous states of this step.
	passed int
	// failure is the last error of a task.
	failure *Failure
	loop    *loop
	undo    *undoing
	// inLoop: the next task is a loop that has begun already, as the log says.
	inLoop bool
	// retried is the row that the next run of a state repeats.
	retried map[string]*Row
	// snapshot: the rows alone no longer give the variables back.
	snapshot bool
	// saved are the variables of the last snapshot. deferred is set if this step needs no new one.
	saved        map[string]any
	deferred     bool
	cameFromFail bool
	// progressed: a state has begun since the instance last ended.
	progressed bool
	// whenIdle ends the instance, or begins to undo it, as soon as no asynchronous call is in flight.
	whenIdle func()
	ended    bool
}

// task is a call in flight.
type task struct {
	state   *state
	row     *Row
	vars    map[string]any
	element int // of a loop, or -1
	// async: nobody waits for it, except the end and what undoes it.
	async bool
	// inDoubt: the run repeats one that may have done its work.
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
	return &Execution{Instance: inst, program: p, settings: s, tasks: map[*Row]*task{}, retried: map[string]*Row{}}
}

func withoutNull(m map[string]any) map[string]any {
	own := make(map[string]any, len(m))
	for key, v := range m {
		if v != nil {
			own[key] = v
		}
	}
	return own
}

// update gives variables their new values. Null removes a variable, unless the machine keeps it.
func (x *Execution) update(vars, values map[string]any) {
	for name, v := range values {
		if v != nil {
			vars[name] = v
		} else if !x.program.Machine.KeepVariablesOnNull {
			delete(vars, name)
		}
	}
}

// Variables returns the variables as they are. The caller must not change them.
func (x *Execution) Variables() map[string]any { return fromtext.Plain(x.vars) }

// Machine returns the definition.
func (x *Execution) Machine() *statelang.Machine { return x.program.Machine }

// openStep begins a step at the time now.
func (x *Execution) openStep(now time.Time) {
	x.now, x.step, x.passed, x.deferred = now.UTC().Truncate(time.Millisecond), Step{}, 0, false
	x.before = *x.Instance
}

// closeStep completes the step and returns it.
func (x *Execution) closeStep() Step {
	if x.snapshot && !x.deferred && !x.ended && !x.step.Batch.Empty() {
		x.saveVariables()
		x.step.Batch.Note = x.Instance
	}
	if b := &x.step.Batch; !b.Empty() && b.Insert == nil && b.Restart == nil && b.Note == nil && b.Finish == nil {
		b.Guard = x.Instance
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
	i.Started, i.Updated, i.Status, i.Live = x.now, x.now, Running, true
	if i.BusinessKey != "" {
		x.vars[VarBusinessKey] = i.BusinessKey
		i.StartParams = maps.Clone(x.vars)
	}
	i.StartParams, i.StartText = fromtext.Split(i.StartParams)
	x.step.Batch.Insert = i
	x.enter(x.program.Machine.StartState)
	return x.closeStep()
}

// enter runs a state and those after it until a task is called or the end comes.
func (x *Execution) enter(name string) {
	// Choices change nothing, so coming to more of them than there are states
	// means going round for ever.
	for range len(x.program.states) + 1 {
		s := x.program.states[name]
		if s == nil {
			x.fail(fault(fmt.Sprintf("the state %q does not exist", name)), true)
			return
		}
		switch s.Type {
		case statelang.Choice:
			if name = x.choose(s); name == nothingToRunNext {
				return
			}
		case statelang.Succeed:
			x.end()
			return
		case statelang.Fail:
			x.cameFromFail = true
			x.set(VarErrorCode, s.ErrorCode)
			x.set(VarErrorMessage, s.Message)
			x.end()
			return
		case statelang.CompensationTrigger:
			x.compensate(s.Name)
			return
		default:
			x.begin(s)
			return
		}
	}
	x.fail(fault("the Choice states form a cycle"), true)
}

func (x *Execution) set(name string, v any) {
	if v != nil && v != "" {
		x.vars[name] = v
	}
}

// choose returns the next state, or ends the instance and returns "".
func (x *Execution) choose(s *state) string {
	for _, a := range s.arms {
		holds, err := a.when.True(x.vars)
		if err != nil {
			x.fail(fault(fmt.Sprintf("choice %s: %v", s.Name, err)), true)
			return nothingToRunNext
		}
		if holds {
			return a.next
		}
	}
	if s.Default == "" {
		x.fail(fault(fmt.Sprintf("choice %s: no expression is true and there is no Default", s.Name)), true)
	}
	return s.Default
}

// next continues after a task.
func (x *Execution) next(name string) {
	if name == nothingToRunNext {
		x.end()
		return
	}
	x.enter(name)
}

// afterAsyncs runs f when no asynchronous call is in flight: what such a call does counts for the end, and can be
// undone only then.
func (x *Execution) afterAsyncs(f func()) {
	if x.asyncs > 0 {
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
	x.loop, x.asyncs = nil, len(x.tasks)
	for _, t := range x.tasks {
		t.async = true
	}
}

// ending reports whether nothing further begins.
func (x *Execution) ending() bool { return x.ended || x.whenIdle != nil }

// end finishes the instance.
func (x *Execution) end() {
	x.afterAsyncs(func() {
		if x.failure != nil {
			x.Instance.Failure = x.failure
		}
		x.decideEnd()
		x.finish()
	})
}

// fail ends the instance because of f; thrown: the machine is at fault.
func (x *Execution) fail(f *Failure, thrown bool) {
	if x.ending() {
		return
	}
	x.afterAsyncs(func() {
		x.decideFailure(f)
		x.Instance.Failure = f
		if thrown {
			x.step.Fault = f
		}
		x.finish()
	})
}

func (x *Execution) finish() {
	i := x.Instance
	delete(x.vars, varCompensating)
	x.saveVariables()
	if i.Status == Succeeded {
		i.Failure = nil
	}
	i.Live, i.Ended = false, x.now
	x.step.Batch.Finish, x.step.Batch.Note = i, nil
	x.ended = true
}

// start gives the row of a new run its time: later than that of the row before,
// since the tables keep milliseconds and the order of rows is read from them.
func (x *Execution) start(r *Row) {
	r.Started, r.Status = x.now, Running
	if n := len(x.Rows); n > 0 {
		r.Started = x.settings.after(x.Rows[n-1].Started, r.Started)
	}
	x.Rows = append(x.Rows, r)
}

// Origin returns the first of the rows that r repeats.
func (x *Execution) Origin(r *Row) *Row {
	for r.RetriedFor != "" && r.RetriedFor != r.ID {
		before := x.Row(r.RetriedFor)
		if before == nil {
			break
		}
		r = before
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
		before := x.Row(r.RetriedFor)
		if before == nil || before.Compensation == Succeeded {
			break
		}
		r = before
	}
	return r
}

// persisted reports whether runs of a state are logged.
func (x *Execution) persisted(s *state) bool { return s.Persist && x.program.Machine.Persist }

// suffix reads the number behind the last separator of a row's id.
func suffix(id, separator string) int {
	i := strings.LastIndex(id, separator)
	n := 0
	if i > 0 {
		_, _ = fmt.Sscanf(id[i+len(separator):], "%d", &n)
	}
	return n
}

// Refuse ends the instance instead of making a step whose rows could not be given
// their ids, or are not taken by the log, for the reason f. What the step has of
// earlier runs stays.
func (x *Execution) Refuse(now time.Time, step Step, f *Failure) Step {
	x.openStep(now)
	x.step = step
	x.step.Batch.Begun = nil
	x.Rows = slices.DeleteFunc(x.Rows, func(r *Row) bool { return r.ID == "" || slices.Contains(step.Batch.Begun, r) })
	x.whenIdle, x.index = nil, nil
	begins := func(r *Row) bool { return slices.ContainsFunc(step.Calls, func(c Call) bool { return c.Row == r }) }
	maps.DeleteFunc(x.tasks, func(r *Row, t *task) bool { return !slices.Contains(x.Rows, r) || !t.async && begins(r) })
	x.step.Calls = slices.DeleteFunc(x.step.Calls, func(c Call) bool { return x.tasks[c.Row] == nil })
	x.detachCalls()
	x.fail(f, true)
	return x.closeStep()
}
