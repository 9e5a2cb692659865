package states

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/expression"
	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/machine"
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
