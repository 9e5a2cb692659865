package driver

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/saga/machine"
)

// ErrBrokeOff is the error of a call whose goroutine ended in the middle.
var ErrBrokeOff = errors.New("the code of the state ended its goroutine: runtime.Goexit, or a test's FailNow")

// Go makes a call in a goroutine of its own and hands on what it returns, or broken if
// it ends its goroutine.
func Go[T any](results chan<- T, broken T, call func() T) {
	go func() {
		result := broken
		defer func() { results <- result }()
		result = call()
	}()
}

// Protect runs application code, whose panic is an error: what names the code.
func (d *Driver) Protect(id, what string, run func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			d.Logger.Error("saga: code of the application panicked", "saga", id, "code", what, "panic", v, "stack", string(debug.Stack()))
			err = fmt.Errorf("%s panicked: %v", what, v)
		}
	}()
	return run()
}

// Guard calls application code: with its Call in the context, with InvokeTimeout, and safe from panics.
func (t Transaction) Guard(ctx context.Context, c Call, what string, run func(ctx context.Context) error) error {
	if t.Closed() { // Close may have returned
		return ErrClosed
	}
	if c.Compensates != "" { // nothing undoes a compensation
		ctx = t.Compensated(ctx)
	}
	c.XID = t.XID
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, callKey{}, c), t.InvokeTimeout)
	defer cancel()
	if t.XID != "" {
		ctx = xid.WithBranchType(xid.NewContext(ctx, t.XID), xid.TypeSaga)
	} else if xid.Owner(ctx) == "" {
		ctx = xid.NewContext(ctx, "") // a strict data source accepts the step's writes
	}
	call := func() error { return t.Protect(c.Instance, what, func() error { return run(ctx) }) }
	if err := callfault.Inject(ctx, kindOf(ctx, c), c.State, func() { _ = call() }); err != nil {
		return err
	}
	return call()
}

// compensatedKey holds the XID of the saga whose current step has a compensation.
type compensatedKey struct{}

func kindOf(ctx context.Context, c Call) callfault.Kind {
	switch {
	case c.Compensates != "":
		return callfault.Compensation
	case ctx.Value(compensatedKey{}) == c.XID:
		return callfault.Step
	}
	return callfault.FinalStep
}

// Compensated marks the context for Guard as that of a step with a compensation, which may make compensable calls.
func (t Transaction) Compensated(ctx context.Context) context.Context {
	if t.XID == "" {
		return ctx
	}
	return action.WithCompensation(xid.NewContext(context.WithValue(ctx, compensatedKey{}, t.XID), t.XID))
}

// CallOf is the Call of a run, whose key is equal for all its repetitions: row is the
// first of them, or if it undoes something the run that it undoes.
func CallOf(instance, state, row string, undoes bool) Call {
	c := Call{Instance: instance, State: state, Key: instance + ":" + row, Attempt: 1}
	if undoes {
		c.Compensates = c.Key
		c.Key += ":undo"
	}
	return c
}

// ChildOf is the ParentID of the instance inside another that a run has started.
func ChildOf(r *machine.Row) string { return r.InstanceID + ":" + r.ID }
