package tcc

import (
	"context"
	"errors"
	"fmt"
	"reflect"
)

// taggedService adapts a struct of tagged function fields to the Service interface. See RegisterService for an example
// of such a struct.
type taggedService struct {
	name                      string
	paramType                 reflect.Type
	prepare, commit, rollback reflect.Value
}

var (
	typeContext               = reflect.TypeFor[context.Context]()
	typeBusinessActionContext = reflect.TypeFor[*BusinessActionContext]()
	typeBool                  = reflect.TypeFor[bool]()
	typeError                 = reflect.TypeFor[error]()
)

// parseTagged builds a Service from a pointer to a struct of tagged function fields. It returns an error if a tag or a
// function is missing or invalid.
func parseTagged(service any) (*taggedService, error) {
	v := reflect.ValueOf(service)
	if v.Kind() != reflect.Pointer || v.IsNil() || v.Elem().Kind() != reflect.Struct {
		return nil, errors.New("want a Service or a pointer to a struct of functions")
	}
	v = v.Elem()
	s := &taggedService{}
	phases := map[string]*reflect.Value{"prepare": &s.prepare, "commit": &s.commit, "rollback": &s.rollback}
	for i := range v.NumField() {
		field := v.Type().Field(i)
		if name := field.Tag.Get(tagName); name != "" {
			s.name = name
		}
		phase, ok := field.Tag.Lookup(tagPhase)
		if !ok {
			continue
		}
		phaseFunc := phases[phase]
		switch {
		case phaseFunc == nil:
			return nil, fmt.Errorf("field %s: %s is %q: want prepare, commit or rollback", field.Name, tagPhase, phase)
		case phaseFunc.IsValid():
			return nil, fmt.Errorf("field %s: there is another %s", field.Name, phase)
		}
		if err := checkFunction(field, v.Field(i), phase); err != nil {
			return nil, fmt.Errorf("field %s: %w", field.Name, err)
		}
		*phaseFunc = v.Field(i)
	}
	for _, phase := range []string{"prepare", "commit", "rollback"} {
		if !phases[phase].IsValid() {
			return nil, fmt.Errorf("no field has the tag `%s:%q`", tagPhase, phase)
		}
	}
	if s.name == "" {
		return nil, fmt.Errorf("no field has the tag `%s:\"name\"`, which names the action", tagName)
	}
	s.paramType = s.prepare.Type().In(1)
	return s, nil
}

// checkFunction returns an error unless the field is an exported, non-nil function with the right signature for the
// phase.
func checkFunction(field reflect.StructField, v reflect.Value, phase string) error {
	t := field.Type
	wantParam := "any type"
	isBinaryFunc := t.Kind() == reflect.Func && !t.IsVariadic() && t.NumIn() == 2
	returnsBoolAndError := isBinaryFunc && t.NumOut() == 2 && t.Out(0) == typeBool && t.Out(1) == typeError
	signatureOK := returnsBoolAndError && t.In(0) == typeContext
	if phase != "prepare" {
		wantParam = "*tcc.BusinessActionContext"
		signatureOK = signatureOK && t.In(1) == typeBusinessActionContext
	}
	switch {
	case !field.IsExported():
		return errors.New("it is not exported")
	case !signatureOK:
		return fmt.Errorf("it is a %s: want func(context.Context, %s) (bool, error)", t, wantParam)
	case v.IsNil():
		return errors.New("it is nil")
	}
	return nil
}

func (s *taggedService) GetActionName() string { return s.name }

func (s *taggedService) Prepare(ctx context.Context, params any) (bool, error) {
	return callTagged(s.prepare, ctx, reflect.ValueOf(params))
}

func (s *taggedService) Commit(ctx context.Context, bac *BusinessActionContext) (bool, error) {
	return callTagged(s.commit, ctx, reflect.ValueOf(bac))
}

func (s *taggedService) Rollback(ctx context.Context, bac *BusinessActionContext) (bool, error) {
	return callTagged(s.rollback, ctx, reflect.ValueOf(bac))
}

// callTagged calls a tagged function whose signature checkFunction has accepted, and returns its two results.
func callTagged(fn reflect.Value, ctx context.Context, arg reflect.Value) (bool, error) {
	out := fn.Call([]reflect.Value{reflect.ValueOf(ctx), arg})
	err, _ := out[1].Interface().(error)
	return out[0].Bool(), err
}
