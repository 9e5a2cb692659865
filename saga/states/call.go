package states

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/expression"
	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file makes the calls of a saga's state machine: to a service, a script or a
// nested machine.
//
// A call can go wrong in two ways. If it fails, the machine handles the error, for
// example by undoing the saga. If the saga stops instead, nothing is logged, and
// this or another process (node) resumes the saga later. A refusal is the error for
// a call that this process cannot make, for example because it lacks the service. It
// stops the saga.
//
// A result may come with a text view, which holds the original text of the values
// that were parsed from text. For example, the plain-text body 0 must equal both 0
// and '0' in an expression.

// completion is the outcome of a call. Normally it holds the call's Result. If stop is not nil, there is no Result and
// the saga must stop, because the log is unavailable or this process cannot make the call.
type completion struct {
	machine.Result
	stop error
}

// stopsFor reports whether err should stop the saga instead of failing the current state. A stopped saga is resumed
// later, possibly on another node. A saga that is not logged cannot be resumed, so it is never stopped.
func (t *runner) stopsFor(err error) bool {
	return t.execution.Machine().Persist && (driver.IsOutage(err) || errors.As(err, new(refusal)))
}

// call executes one call to a service, a script or a nested machine, and returns its outcome.
func (t *runner) call(ctx context.Context, c machine.Call) completion {
	if err := t.checkCall(c); err != nil {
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
		err = t.Protect(t.execution.Instance.ID, codeOf(c.State.Name), func() (err error) {
			output, err = t.runScript(ctx, c)
			return err
		})
		output, view = fromtext.Split(output)
	default:
		output, view, err = t.callService(ctx, c)
		if _, refused := err.(refusal); refused {
			return completion{stop: err}
		}
	}
	if err != nil {
		result.Failure = t.FailureOf(err)
		return completion{Result: result}
	}

	// Converting the result may run application code, such as a MarshalJSON method.
	err = t.Protect(t.execution.Instance.ID, codeOf(c.State.Name), func() (err error) {
		output, err = t.loggable(c.State, output)
		result.Output = fromtext.Join(output, view)
		return err
	})
	if err != nil {
		result.Failure = t.FailureOf(err)
	}
	return completion{Result: result}
}

// loggable converts a call's result to the form that it would have after being read back from the log. It returns an
// error if the result exceeds Config.MaxResult, if the log cannot store it, or if the state's Output would read it with loss.
func (t *runner) loggable(s *statelang.State, output any) (any, error) {
	v, err := plainCopy(output)
	if err == nil && len(s.Output) > 0 {
		_, err = exactjson.Export(output)
	}
	if err != nil {
		return nil, err
	}
	if n := driver.Length(v); n > t.MaxResult/6 {
		// JSON escapes can make a text up to six times as long, so measure the encoded size.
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

// callService calls a state's service, and retries according to the state's Retry rules. view is the text view of the
// result, which records the values that arrived as text (see package fromtext).
func (t *runner) callService(ctx context.Context, c machine.Call) (output, view any, err error) {
	s := c.State
	if f, _ := t.engine.functionOf(s); f != nil && f.unstorable != nil && len(s.Output) > 0 {
		failure := t.FailureOf(f.unstorable)
		failure.Network = machine.NotSent
		return nil, nil, failure
	}
	// Mark the context to say that this step has a compensation.
	if s.CompensateState != "" {
		ctx = t.Compensated(ctx)
	}
	r := driver.Request{
		Service:        s.ServiceName,
		Method:         s.ServiceMethod,
		Type:           s.ServiceType,
		ParameterTypes: s.ParameterTypes,
		Input:          c.Input,
		Call:           driver.CallOf(t.execution.Instance.ID, s.Name, c.Origin.ID, c.Row.CompensatedFor != ""),
	}
	var attempts machine.Attempts
	mayHaveReachedService := false
	for ; ; r.Call.Attempt++ {
		output, view, err = t.callServiceOnce(ctx, r)
		if err == nil {
			return output, view, nil
		}
		usesInvoker := t.Invokers[r.Type] != nil
		if usesInvoker && errors.Is(err, driver.ErrNoService) && t.refusesMissingService(c) {
			return nil, nil, refusal{fmt.Errorf("state %s: %w", s.Name, err)}
		}

		// NotSent means that the service has certainly done nothing, and NoAnswer
		// that it may have done its work. The failure may stay NotSent only if no
		// attempt so far can have reached the service. A Go function has always been
		// called, so its error counts as NotSent only if it says so explicitly.
		f := *t.FailureOf(err)
		if !mayHaveReachedService {
			notSent := f.Network == machine.NotSent && (usesInvoker || driver.SaysNotSent(err))
			mayHaveReachedService = !notSent
		}
		if mayHaveReachedService && f.Network == machine.NotSent {
			f.Network = machine.NoAnswer
		}

		wait, again := attempts.Next(s.Retry, &f)
		if !again || !driver.Sleep(ctx, wait) {
			return nil, nil, &f
		}
	}
}

// codeOf describes a state's application code for error messages.
func codeOf(state string) string { return "the code of state " + state }

// callServiceOnce calls a service once, with a private copy of the arguments.
func (t *runner) callServiceOnce(ctx context.Context, r driver.Request) (output, view any, err error) {
	var resultView atomic.Pointer[any] // atomic, because a service may use its context in several goroutines
	texts := fromtext.Call{SetResult: func(view any) { resultView.Store(&view) }}
	r.Input, texts.Input = fromtext.Split(deepCopy(r.Input).([]any))
	err = t.Guard(ctx, r.Call, codeOf(r.Call.State), func(ctx context.Context) (err error) {
		output, err = t.invoke(fromtext.NewContext(ctx, texts), r)
		return err
	})
	if v := resultView.Load(); v != nil {
		view = *v
	}
	return output, view, err
}

// deepCopy returns a deep copy of an argument. Application code may modify its arguments, and that must not affect the
// saga's variables or a later attempt.
func deepCopy(v any) any {
	switch v := v.(type) {
	case map[string]any:
		copied := maps.Clone(v)
		for key, item := range copied {
			copied[key] = deepCopy(item)
		}
		return copied
	case []any:
		copied := slices.Clone(v)
		for i, item := range copied {
			copied[i] = deepCopy(item)
		}
		return copied
	}
	return v
}

// invoke passes a request to the Invoker for its service type, or otherwise to the registered Go function.
func (t *runner) invoke(ctx context.Context, r driver.Request) (any, error) {
	if invoker := t.Invokers[r.Type]; invoker != nil {
		return invoker.Invoke(ctx, r)
	}
	f, err := t.engine.function(r.Service, r.Method)
	if err != nil {
		return nil, err
	}
	return f.invoke(ctx, r.Input)
}

// runScript runs the script of a ScriptTask. As in Seata, the script's variables are the keys of the first Input element.
// A key that has no value becomes a variable that is null.
func (t *runner) runScript(ctx context.Context, c machine.Call) (any, error) {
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
