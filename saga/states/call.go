package states

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/expression"
	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// completion is the outcome of a call. With stop there is no Result: the log has an outage, or this process cannot make
// the call.
type completion struct {
	machine.Result
	stop error
}

// stopsFor reports whether an error stops the saga, to be resumed later or on another node. A saga that is not logged
// cannot be resumed.
func (t *runner) stopsFor(err error) bool {
	return t.x.Machine().Persist && (driver.IsOutage(err) || errors.As(err, new(refusal)))
}

// call makes a call and returns its result.
func (t *runner) call(ctx context.Context, c machine.Call) completion {
	if err := t.check(c); err != nil {
		return completion{stop: err}
	}
	result := machine.Result{Row: c.Row}
	var output, view any
	var err error
	switch c.Kind {
	case machine.CallMachine:
		return t.runChild(ctx, c)
	case machine.CallUndoMachine:
		return t.undoChild(ctx, c)
	case machine.CallScript:
		err = t.Protect(t.x.Instance.ID, codeOf(c.State.Name), func() (err error) { output, err = t.script(ctx, c); return err })
		output, view = fromtext.Split(output)
	default:
		output, view, err = t.service(ctx, c)
		if _, refused := err.(refusal); refused {
			return completion{stop: err}
		}
	}
	if err == nil {
		err = t.Protect(t.x.Instance.ID, codeOf(c.State.Name), func() (err error) {
			output, err = t.loggable(output)
			result.Output = fromtext.Join(output, view)
			return err
		})
	}
	if err != nil {
		result.Failure = t.FailureOf(err)
	}
	return completion{Result: result}
}

// loggable turns a result into what the log would give back.
func (t *runner) loggable(output any) (any, error) {
	v, err := plainCopy(output)
	if err != nil {
		return nil, err
	}
	if n := driver.Length(v); n > t.MaxResult/6 { // it may be too long with all its escapes
		text, err := json.Marshal(v)
		if err != nil {
			return nil, err
		}
		if len(text) > t.MaxResult {
			return nil, &driver.Exception{Class: driver.ResultTooLong,
				Message: fmt.Sprintf("a result of %d bytes; Config.MaxResult is %d: answer with less, such as a key", len(text), t.MaxResult)}
		}
	}
	if err := t.Log().Takes(v); err != nil {
		return nil, err
	}
	return v, nil
}

// service calls a service, again after the errors that the state's Retry names. view is the result's text view.
func (t *runner) service(ctx context.Context, c machine.Call) (output, view any, err error) {
	s := c.State
	if s.CompensateState != "" {
		ctx = t.Compensated(ctx)
	}
	r := driver.Request{Service: s.ServiceName, Method: s.ServiceMethod, Type: s.ServiceType, ParameterTypes: s.ParameterTypes, Input: c.Input,
		Call: driver.CallOf(t.x.Instance.ID, s.Name, c.Origin.ID, c.Row.CompensatedFor != "")}
	var attempts machine.Attempts
	reached := false
	for ; ; r.Call.Attempt++ {
		output, view, err = t.attempt(ctx, r)
		if err == nil {
			return output, view, nil
		}
		if t.Invokers[r.Type] != nil && errors.Is(err, driver.ErrNoService) && t.leavesToOthers(c) {
			return nil, nil, refusal{fmt.Errorf("state %s: %w", s.Name, err)}
		}
		f := *t.FailureOf(err)
		reached = reached || f.Network != machine.NotSent || t.Invokers[r.Type] == nil && !driver.SaysNotSent(err)
		if reached && f.Network == machine.NotSent {
			f.Network = machine.NoAnswer
		}
		wait, again := attempts.Next(s.Retry, &f)
		if !again || !driver.Sleep(ctx, wait) {
			return nil, nil, &f
		}
	}
}

func codeOf(state string) string { return "the code of state " + state }

func (t *runner) attempt(ctx context.Context, r driver.Request) (output, view any, err error) {
	var answered atomic.Pointer[any] // a service may use its context in several goroutines
	texts := fromtext.Call{SetResult: func(view any) { answered.Store(&view) }}
	r.Input, texts.Input = fromtext.Split(deepCopy(r.Input).([]any))
	err = t.Guard(ctx, r.Call, codeOf(r.Call.State), func(ctx context.Context) (err error) {
		output, err = t.invoke(fromtext.NewContext(ctx, texts), r)
		return err
	})
	if v := answered.Load(); v != nil {
		view = *v
	}
	return output, view, err
}

// deepCopy copies an argument. Application code may change what it gets, and neither the saga's variables nor another
// attempt are to change with it.
func deepCopy(v any) any {
	switch v := v.(type) {
	case map[string]any:
		own := maps.Clone(v)
		for key, item := range own {
			own[key] = deepCopy(item)
		}
		return own
	case []any:
		own := slices.Clone(v)
		for i, item := range own {
			own[i] = deepCopy(item)
		}
		return own
	}
	return v
}

func (t *runner) invoke(ctx context.Context, r driver.Request) (any, error) {
	if invoker := t.Invokers[r.Type]; invoker != nil {
		return invoker.Invoke(ctx, r)
	}
	f, err := t.e.function(r.Service, r.Method)
	if err != nil {
		return nil, err
	}
	return f.invoke(ctx, r.Input, t.Unmarshal)
}

// script runs a script. As in Seata its variables are the keys of the first input;
// those that have no value are null.
func (t *runner) script(ctx context.Context, c machine.Call) (any, error) {
	variables := map[string]any{}
	if len(c.State.Input) > 0 {
		names, _ := c.State.Input[0].(map[string]any)
		values, _ := c.Input[0].(map[string]any)
		for name := range names {
			variables[name] = deepCopy(values[name])
		}
	}
	if run := t.Scripts[c.State.ScriptType]; run != nil {
		ctx, cancel := context.WithTimeout(ctx, t.InvokeTimeout)
		defer cancel()
		return run(ctx, c.State.ScriptContent, fromtext.Plain(variables))
	}
	if c.State.ScriptType != machine.Groovy {
		return nil, fmt.Errorf("no runner for scripts of the type %q; add it to Config.Scripts", c.State.ScriptType)
	}
	script, err := expression.ParseScript(c.State.ScriptContent)
	if err != nil {
		return nil, err
	}
	return script.Run(variables)
}

// firstMap is the parameters of a nested machine.
func firstMap(input []any) map[string]any {
	if len(input) > 0 {
		m, _ := input[0].(map[string]any)
		return m
	}
	return nil
}

// runChild runs a nested machine, or continues the one that an earlier run of the state has begun.
func (t *runner) runChild(ctx context.Context, c machine.Call) completion {
	x, err := t.child(ctx, c)
	if t.stopsFor(err) {
		return completion{stop: err}
	}
	if err != nil && (x == nil || !errors.Is(err, driver.ErrFault)) {
		result := machine.Result{Row: c.Row, Failure: t.FailureOf(err)}
		if errors.Is(err, machine.ErrDenied) { // the run that is repeated tells how it stands
			result.Status = c.Origin.Status
		}
		return completion{Result: result}
	}
	i := x.Instance
	if f := i.Failure; f != nil && f.IsFault() && f.CaughtBy(c.State) != "" {
		return completion{Result: machine.Result{Row: c.Row, Failure: f}}
	}
	status := machine.Unknown
	switch {
	case c.Mode == machine.Forwarding && i.Status == machine.Succeeded, i.Compensation == "", i.Compensation == machine.Failed:
		status = i.Status
	case i.Compensation == machine.Succeeded:
		status = machine.Failed
	}
	output := map[string]any{}
	maps.Copy(output, fromtext.Join(i.EndParams, i.EndText))
	delete(output, machine.VarElements)
	output[machine.VarSubStatus] = string(status)
	delete(output, machine.VarSubChanged)
	if x.HasChanged() {
		output[machine.VarSubChanged] = true
	}
	return completion{Result: machine.Result{Row: c.Row, Output: output, Status: status}}
}

// child returns the inner execution at its end; with an error it may be nil.
func (t *runner) child(ctx context.Context, c machine.Call) (*machine.Execution, error) {
	if c.Mode != machine.Starting {
		ids, err := t.Log().Children(ctx, driver.ChildOf(c.Origin))
		if err != nil {
			return nil, err
		}
		if len(ids) > 0 {
			if x, err := t.resumeChild(ctx, ids[0], c); x != nil || err != nil {
				return x, err
			}
		}
	}
	if t.depth >= maxDepth {
		return nil, fmt.Errorf("machines are nested more than %d deep: does %s run itself by way of others?", maxDepth, c.State.StateMachineName)
	}
	p, err := t.e.named(ctx, c.State.StateMachineName)
	if err != nil {
		return nil, err
	}
	if err := t.e.checkServices(p.Machine); err != nil {
		if t.leavesToOthers(c) {
			err = refusal{err}
		}
		return nil, err
	}
	inst := &machine.Instance{ID: sagalog.NewID(time.Now()), MachineID: p.id, Tenant: t.x.Instance.Tenant,
		ParentID: driver.ChildOf(c.Origin), BusinessKey: c.Row.BusinessKey, StartParams: firstMap(c.Input)}
	x := machine.New(p.Program, t.e.settings(), inst)
	return t.inner(ctx, x, x.Begin(time.Now()))
}

// loadChild reads an inner instance.
func (t *runner) loadChild(ctx context.Context, id string) (*machine.Execution, error) {
	log, d, err := t.Log().Load(ctx, id)
	if err != nil {
		return nil, err
	}
	return t.e.reload(log, d)
}

// resumeChild resumes an inner instance that has begun. It returns nil if that was undone before, and another one is to
// begin.
func (t *runner) resumeChild(ctx context.Context, id string, c machine.Call) (*machine.Execution, error) {
	x, err := t.loadChild(ctx, id)
	if err != nil {
		return nil, err
	}
	switch {
	case c.Mode == machine.Forwarding && x.Instance.Compensation == machine.Succeeded:
		return nil, nil
	case c.Mode == machine.Forwarding:
		step, err := x.Forward(time.Now(), firstMap(c.Input), false, t.e.childCompensation(ctx))
		if errors.Is(err, machine.ErrDone) {
			return x, nil
		}
		if err != nil {
			return nil, err
		}
		return t.inner(ctx, x, step)
	case x.Instance.Live:
		return t.inner(ctx, x, x.Resume(time.Now()))
	}
	return x, nil
}

// inner drives an inner execution within the call of the outer one.
func (t *runner) inner(ctx context.Context, x *machine.Execution, step machine.Step) (*machine.Execution, error) {
	in := &runner{Transaction: driver.Transaction{Driver: t.Driver, XID: t.XID, Machine: x.Machine().Name, Root: t.Root}, e: t.e, x: x, depth: t.depth + 1}
	if t.earlier != nil {
		in.earlier = t.e.earlierBuild(x, t.earlier)
	}
	if err := in.commit(ctx, &step); err != nil {
		return nil, err
	}
	return x, in.drive(ctx, step)
}

// undoChild compensates the machine that a state has run.
func (t *runner) undoChild(ctx context.Context, c machine.Call) completion {
	result := completion{Result: machine.Result{Row: c.Row}}
	ids, err := t.Log().Children(ctx, driver.ChildOf(c.Origin))
	if err == nil && len(ids) == 0 {
		if err = t.checkNeverBegan(ctx, c.Origin); err == nil {
			result.Status = machine.Succeeded
			return result
		}
	}
	var x *machine.Execution
	if err == nil {
		x, err = t.loadChild(ctx, ids[0])
	}
	var step machine.Step
	if err == nil {
		step, err = x.Compensate(time.Now(), firstMap(c.Input))
	}
	if err == nil {
		x, err = t.inner(ctx, x, step)
	}
	if t.stopsFor(err) {
		return completion{stop: err}
	}
	if err != nil && !errors.Is(err, machine.ErrDone) && !errors.Is(err, driver.ErrFault) {
		result.Failure = t.FailureOf(err)
		return result
	}
	result.Status, result.Output = x.Instance.Compensation, fromtext.Join(mapOrNil(x.Instance.EndParams), x.Instance.EndText)
	return result
}

// checkNeverBegan returns an error if the machine of a run may have done something although it is not in the log.
func (t *runner) checkNeverBegan(ctx context.Context, run *machine.Row) error {
	name, _ := run.State()
	p, err := t.e.named(ctx, t.x.Machine().States[name].StateMachineName)
	if errors.Is(err, sagalog.ErrNotFound) {
		return nil
	}
	if err == nil && !p.Machine.Persist {
		err = fmt.Errorf("the machine of state row %s is not in the log", run.ID)
	}
	return err
}

func mapOrNil(m map[string]any) any {
	if m == nil {
		return nil
	}
	return m
}

// childCompensation returns how the compensation of a row's machine stands.
func (e *Engine) childCompensation(ctx context.Context) func(origin *machine.Row) (machine.Status, error) {
	return func(origin *machine.Row) (machine.Status, error) {
		ids, err := e.Store.Children(ctx, driver.ChildOf(origin))
		if err != nil || len(ids) == 0 {
			return "", err
		}
		log, err := e.Store.Load(ctx, ids[0])
		if err != nil {
			return "", err
		}
		return log.Instance.Compensation, nil
	}
}
