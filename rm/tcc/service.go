package tcc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/rm"
)

// BusinessActionContext describes a branch to the Commit or Rollback method of a Service. Its ActionContext holds the
// parameters of the prepare call, which Get decodes.
type BusinessActionContext struct {
	XID           string
	BranchID      int64
	ActionName    string
	ActionContext map[string]json.RawMessage
}

// Get decodes the entry named key into the pointer into, as json.Unmarshal does. A whole number that is decoded into an
// any becomes an int64. A missing entry is an error.
func (c *BusinessActionContext) Get(key string, into any) error {
	raw, ok := c.ActionContext[key]
	if !ok {
		return fmt.Errorf("the action context of branch %d has no entry %q: tag the parameter with `tccParam:%q`", c.BranchID, key, key)
	}
	if err := exactjson.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("entry %q of the action context of branch %d: %w", key, c.BranchID, err)
	}
	return nil
}

// Service is a TCC participant with the same methods as a participant in seata-go. New code should use an Action
// instead, because its argument is typed.
type Service interface {
	Prepare(ctx context.Context, params any) (bool, error)
	Commit(ctx context.Context, bac *BusinessActionContext) (bool, error)
	Rollback(ctx context.Context, bac *BusinessActionContext) (bool, error)
	GetActionName() string
}

// Struct tags, with the same names as in seata-go. tagPhase and tagName mark the function fields of a participant.
// tagParam marks the fields of a prepare parameter that are passed to phase two.
const (
	tagPhase = "seataTwoPhaseAction"
	tagName  = "seataTwoPhaseServiceName"
	tagParam = "tccParam"
)

// errReturnedFalse is the error for a Service method that returned false and a nil error. Qiao treats that result as a failure,
// as Java does. seata-go treats it as success.
var errReturnedFalse = errors.New("it returned false")

// ServiceHandle is a registered Service.
type ServiceHandle struct {
	handle *Handle[fields]
	// paramType is the type of the prepare function's parameter. If it is nil, any type is accepted.
	paramType reflect.Type
}

// fields are the entries of an action context.
type fields map[string]json.RawMessage

// RegisterService registers a participant that was written for seata-go's NewTCCServiceProxy. The participant is either
// a Service, or a pointer to a struct with three tagged function fields:
//
//	type Stock struct {
//		Reserve func(ctx context.Context, r Reservation) (bool, error)                `seataTwoPhaseAction:"prepare" seataTwoPhaseServiceName:"stock"`
//		Take    func(ctx context.Context, bac *tcc.BusinessActionContext) (bool, error) `seataTwoPhaseAction:"commit"`
//		GiveBack func(ctx context.Context, bac *tcc.BusinessActionContext) (bool, error) `seataTwoPhaseAction:"rollback"`
//	}
//
// The parameter of the prepare function may have any type. A function that returns false and a nil error has failed.
// After a failed prepare the transaction rolls back, and a failed commit or rollback is retried.
//
// RegisterService returns the errors of Register, or an error that names the invalid field of the struct.
func RegisterService(ctx context.Context, c rm.Coordinator, service any) (*ServiceHandle, error) {
	s, ok := service.(Service)
	var paramType reflect.Type // stays nil for a Service, which accepts any parameter
	if !ok {
		tagged, err := parseTagged(service)
		if err != nil {
			return nil, fmt.Errorf("register TCC service %T: %w", service, err)
		}
		s = tagged
		paramType = tagged.paramType
	}
	handle, err := Register(ctx, c, Action[fields]{
		Name: s.GetActionName(),
		Try: func(ctx context.Context, _ fields) error {
			return falseAsError(s.Prepare(ctx, ctx.Value(paramsKey{})))
		},
		Confirm: func(ctx context.Context, f fields) error {
			return falseAsError(s.Commit(ctx, newBusinessActionContext(ctx, f)))
		},
		Cancel: func(ctx context.Context, f fields) error {
			return falseAsError(s.Rollback(ctx, newBusinessActionContext(ctx, f)))
		},
	})
	if err != nil {
		return nil, err
	}
	return &ServiceHandle{handle: handle, paramType: paramType}, nil
}

// paramsKey is the context key that carries the original parameter to the service's Prepare, without a round trip
// through JSON.
type paramsKey struct{}

func falseAsError(ok bool, err error) error {
	if err == nil && !ok {
		return errReturnedFalse
	}
	return err
}

func newBusinessActionContext(ctx context.Context, f fields) *BusinessActionContext {
	b, _ := BranchFrom(ctx)
	return &BusinessActionContext{XID: b.XID, BranchID: b.ID, ActionName: b.ResourceID, ActionContext: f}
}

// Prepare registers a branch and calls the service's prepare function, as Handle.Try does.
//
// Commit and Rollback receive the fields of params that have a `tccParam` tag, under the names in those tags. If no
// field has the tag, they receive all entries of the JSON object that params encodes to. A value that does not encode
// to an object, such as a number, is passed only to the prepare function.
func (h *ServiceHandle) Prepare(ctx context.Context, params any) error {
	name := h.handle.action.Name
	if h.paramType != nil && (params == nil || !reflect.TypeOf(params).AssignableTo(h.paramType)) {
		return fmt.Errorf("prepare of TCC service %q: it takes a %s, not a %T", name, h.paramType, params)
	}
	f, err := fieldsOf(params)
	if err != nil {
		return fmt.Errorf("prepare of TCC service %q: %w", name, err)
	}
	return h.handle.Try(context.WithValue(ctx, paramsKey{}, params), f)
}

// fieldsOf returns the entries of params that are stored in the action context for phase two.
func fieldsOf(params any) (fields, error) {
	f, tagged, err := taggedFields(params)
	if err != nil {
		return nil, err
	}
	if tagged {
		return f, nil
	}
	raw, err := exactjson.Marshal(params)
	if err != nil {
		return nil, fmt.Errorf("parameter of type %T: %w", params, err)
	}
	if raw[0] != '{' { // not a JSON object, so it has no entries
		return nil, nil
	}
	if err := json.Unmarshal(raw, &f); err != nil {
		return nil, fmt.Errorf("parameter of type %T: %w", params, err)
	}
	return f, nil
}

// taggedFields encodes the exported fields of params that have a tccParam tag. tagged is false if there are none.
func taggedFields(params any) (f fields, tagged bool, err error) {
	v := reflect.Indirect(reflect.ValueOf(params))
	if v.Kind() != reflect.Struct {
		return nil, false, nil
	}
	f = make(fields)
	for i := range v.NumField() {
		field := v.Type().Field(i)
		name := field.Tag.Get(tagParam)
		if name == "" || name == "-" || !field.IsExported() {
			continue
		}
		tagged = true
		f[name], err = exactjson.Export(v.Field(i).Interface())
		if err != nil {
			return nil, true, fmt.Errorf("field %s of %T: %w", field.Name, params, err)
		}
	}
	return f, tagged, nil
}
