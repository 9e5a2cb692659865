package states

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// function is a Go function that is registered as a method of a service. State machines call it through reflection.
type function struct {
	fn reflect.Value
	// paramTypes lists the parameter types, excluding the context.
	paramTypes []reflect.Type
	// takesContext is true if the first parameter is a context.Context.
	takesContext bool
	result       reflect.Type // nil if the function returns no result
	// unstorable is the reason why JSON cannot hold the result, or nil.
	unstorable error
	// returnsError is true if the last return value is an error.
	returnsError bool
	// fields lists the struct fields of the parameters and the result, in the format of fieldKey.
	fields []string
}

var (
	contextType = reflect.TypeFor[context.Context]()
	errorType   = reflect.TypeFor[error]()
)

// newFunction checks the signature of fn and wraps it. The signature must have the form func([context.Context,]
// arguments…) ([result] [, error]).
func newFunction(fn any) (*function, error) {
	v := reflect.ValueOf(fn)
	if v.Kind() != reflect.Func || v.IsNil() {
		return nil, fmt.Errorf("%T is no function", fn)
	}
	t := v.Type()
	f := &function{fn: v}
	if t.IsVariadic() {
		return nil, fmt.Errorf("%s: a variadic function cannot be a service", t)
	}
	for i := range t.NumIn() {
		if i == 0 && t.In(0) == contextType {
			f.takesContext = true
			continue
		}
		f.paramTypes = append(f.paramTypes, t.In(i))
	}
	results := t.NumOut()
	f.returnsError = results > 0 && t.Out(results-1) == errorType
	if f.returnsError {
		results--
	}
	if results == 1 {
		f.result = t.Out(0)
		f.unstorable = exactjson.CheckType(f.result)
	}
	f.fields = fieldsOf(f)
	if results > 1 {
		return nil, fmt.Errorf("%s: want at most one result and an error", t)
	}
	return f, nil
}

// invoke converts input to the parameter types, and calls the function. A missing or null argument becomes the zero
// value.
func (f *function) invoke(ctx context.Context, input []any) (any, error) {
	var args []reflect.Value
	if f.takesContext {
		args = append(args, reflect.ValueOf(ctx))
	}
	for i, t := range f.paramTypes {
		v := reflect.New(t).Elem()
		if i < len(input) && input[i] != nil {
			if err := assign(v, input[i], exactjson.Unmarshal); err != nil {
				return nil, &driver.Exception{Class: "java.lang.IllegalArgumentException",
					Message: fmt.Sprintf("argument %d: %v", i+1, err), Cause: err}
			}
		}
		args = append(args, v)
	}
	out := f.fn.Call(args)
	if f.returnsError {
		if err, _ := out[len(out)-1].Interface().(error); err != nil {
			return nil, err
		}
	}
	if f.result == nil {
		return nil, nil
	}
	return out[0].Interface(), nil
}

// assign stores a decoded JSON value in v. If the value is not assignable to v's type, it is converted by encoding and
// decoding it as JSON.
func assign(v reflect.Value, value any, unmarshal func([]byte, any) error) error {
	if reflect.TypeOf(value).AssignableTo(v.Type()) {
		v.Set(reflect.ValueOf(value))
		return nil
	}
	text, err := exactjson.Marshal(sagalog.Untyped(value))
	if err != nil {
		return err
	}
	return unmarshal(text, v.Addr().Interface())
}

// plainParams returns a copy of params in the form that they would have after being read back from the log.
func plainParams(params map[string]any) (map[string]any, error) {
	if _, err := exactjson.Export(params); err != nil {
		return nil, fmt.Errorf("parameters: %w", err)
	}
	copied, err := plainCopy(params)
	if err != nil {
		return nil, fmt.Errorf("parameters: %w", err)
	}
	variables, _ := copied.(map[string]any)
	return variables, nil
}

// plainCopy returns a deep copy of v in the form that it would have after being read back from the log. The copy
// consists only of nil, bool, int64, float64, string, []any and map[string]any. Values of other types are converted by
// encoding and decoding them as JSON.
func plainCopy(v any) (any, error) {
	switch v := v.(type) {
	case nil, bool, int64:
		return v, nil
	case float64:
		if math.IsNaN(v) || math.IsInf(v, 0) {
			return nil, fmt.Errorf("a result that cannot be logged: JSON has no number %v", v)
		}
		return v, nil
	case string:
		if !utf8.ValidString(v) {
			return string([]rune(v)), nil
		}
		return v, nil
	case int:
		return int64(v), nil
	case json.Number:
		if _, err := json.Marshal(v); err != nil {
			return nil, fmt.Errorf("a result that cannot be logged: %w", err)
		}
		return exactjson.Number(v), nil
	case map[string]any:
		if v == nil {
			return nil, nil
		}
		m := make(map[string]any, len(v))
		for key, item := range v {
			copied, err := plainCopy(item)
			if err != nil {
				return nil, err
			}
			m[key] = copied
		}
		return m, nil
	case []any:
		if v == nil {
			return nil, nil
		}
		list := make([]any, len(v))
		for i, item := range v {
			copied, err := plainCopy(item)
			if err != nil {
				return nil, err
			}
			list[i] = copied
		}
		return list, nil
	}
	text, err := exactjson.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("a result that cannot be logged: %w", err)
	}
	var plain any
	if err := exactjson.Unmarshal(text, &plain); err != nil {
		return nil, err
	}
	return plainCopy(plain)
}

// Func registers fn as a method of a service. The function's arguments come from the state's Input, and its result is
// available to the state's Output. It may take a context as its first parameter, and may return an error as its last
// result. Arguments and the result are converted with encoding/json, unless they already have generic JSON types such
// as map[string]any.
func (e *Engine) Func(service, method string, fn any) error {
	f, err := newFunction(fn)
	if err != nil {
		return fmt.Errorf("service %s.%s: %w", service, method, err)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.functions[service] == nil {
		e.functions[service] = map[string]*function{}
	}
	if e.functions[service][method] != nil {
		return fmt.Errorf("service %s.%s: it is there already", service, method)
	}
	e.functions[service][method] = f
	return nil
}

// Service registers all exported methods of value as methods of the named service. Each method is registered twice:
// under its Go name, and with a lower-case first letter, as is usual in Java.
func (e *Engine) Service(name string, value any) error {
	v := reflect.ValueOf(value)
	if !v.IsValid() || v.NumMethod() == 0 {
		return fmt.Errorf("service %s: %T has no exported methods", name, value)
	}
	for i := range v.NumMethod() {
		method := v.Type().Method(i).Name
		if err := e.Func(name, method, v.Method(i).Interface()); err != nil {
			return err
		}
		if err := e.Func(name, strings.ToLower(method[:1])+method[1:], v.Method(i).Interface()); err != nil {
			return err
		}
	}
	return nil
}

func (e *Engine) function(service, method string) (*function, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if f := e.functions[service][method]; f != nil {
		return f, nil
	}
	return nil, fmt.Errorf("%w: %s.%s; give it to Engine.Func or Engine.Service", driver.ErrNoService, service, method)
}
