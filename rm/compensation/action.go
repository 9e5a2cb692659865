package compensation

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
)

// ErrNoTransaction means that Call was called with a context that carries no global transaction, so nothing would
// ever compensate it.
var ErrNoTransaction = action.ErrNoTransaction

// Retry says how Compensate is retried. With the zero value, the function is called once for each request of the
// coordinator, and the coordinator repeats its request until the function succeeds. The fields are:
//
//   - Attempts is the number of calls for each request of the coordinator. Default 1.
//   - Wait is the delay after the first failed call. It doubles after each further failure. Default 100 ms.
//   - GiveUpAfter, if it is not zero, makes a failure [Unretryable] once that much time has passed since the call, by
//     the hosts' clocks. The coordinator then stops, and an operator must intervene.
type Retry = action.Retry

// Action defines a compensable call with an argument of type T and a result of type R. Values of T must survive a round
// trip through encoding/json. If T is a struct, its fields become entries of the branch's action context, where a Java
// participant finds them by name.
type Action[T, R any] struct {
	// Name is the resource ID, and is required. It must be the same in all processes that can compensate each other's
	// calls, and must differ from the names of TCC actions.
	Name string
	// Call does the work. Its context carries the branch (see action.BranchFrom) and the global transaction, so that
	// calls to other services join the transaction. The context is canceled if the branch is rolled back while Call is
	// still running.
	//
	// If Call fails, Compensate is called even if the transaction commits, because Call may have done part of its work.
	Call func(ctx context.Context, arg T) (R, error)
	// Compensate undoes the call when the transaction rolls back. It is retried until it returns nil or an error made
	// by Unretryable. It may be called even though Call has not run. To pass a result from Call to Compensate, use
	// action.Share.
	Compensate func(ctx context.Context, arg T) error
	// CallTimeout is the timeout of Call's context. If it is zero, only the transaction's timeout applies.
	//
	// Timeout is the timeout of each call of Compensate. If it is zero, only the client's OrderTimeout applies.
	CallTimeout, Timeout time.Duration
	// Retry says how Compensate is retried.
	Retry Retry
	// Fenced informs other processes that serve the same action that its branches
	// are recorded in the fence table, which protects them from repeated and late
	// calls. Package fence sets it.
	Fenced bool
}

func (a Action[T, R]) policy() action.Policy {
	return action.Policy{Timeout: a.Timeout, Retry: a.Retry}
}

func (a Action[T, R]) validate() error {
	switch {
	case a.Name == "":
		return errors.New("it has no Name")
	case a.Call == nil || a.Compensate == nil:
		return errors.New("Call and Compensate are both required")
	case a.CallTimeout < 0:
		return fmt.Errorf("time-out of the call %v: must not be negative", a.CallTimeout)
	}
	return a.policy().Validate()
}

// Handle is a registered Action.
type Handle[T, R any] struct {
	action      Action[T, R]
	coordinator rm.Coordinator
	running     *action.Running
}

// Register registers the action with the coordinator, which can then ask this process to compensate the action's
// branches. Register an action once, when the process starts, even in processes that never call it. Register returns
// the errors of rm.Coordinator.RegisterResource, and is safe to retry.
func Register[T, R any](ctx context.Context, c rm.Coordinator, a Action[T, R]) (*Handle[T, R], error) {
	if err := a.validate(); err != nil {
		return nil, fmt.Errorf("register call %q: %w", a.Name, err)
	}
	running := new(action.Running)
	if err := c.RegisterResource(ctx, &resource[T, R]{a, running}); err != nil {
		return nil, fmt.Errorf("register call %q: %w", a.Name, err)
	}
	return &Handle[T, R]{action: a, coordinator: c, running: running}, nil
}

// Call registers a branch of the global transaction that ctx carries, and runs the action's Call in that branch. If it
// fails, the call is compensated when the transaction ends, and the rest of the transaction may commit. The error wraps
// ErrNoTransaction, an error of rm.Coordinator.RegisterBranch, or the error of the action's Call.
func (h *Handle[T, R]) Call(ctx context.Context, arg T) (result R, err error) {
	err = action.Track(ctx, h.action.Name, func() error {
		result, err = h.call(ctx, arg)
		return err
	})
	if err != nil {
		return result, fmt.Errorf("call %q: %w", h.action.Name, err)
	}
	return result, nil
}

func (h *Handle[T, R]) call(ctx context.Context, arg T) (result R, err error) {
	if err := action.CheckArgument(arg); err != nil {
		return result, err
	}
	ctx, err = h.running.Register(ctx, h.coordinator, protocol.TypeSagaAnnotation, action.Environment{
		Action: h.action.Name, Fenced: h.action.Fenced, Try: "call", Cancel: "compensate", Started: time.Now(),
	}, arg)
	if err != nil {
		return result, err
	}
	if h.action.CallTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, h.action.CallTimeout)
		defer cancel()
	}
	err = h.running.Run(ctx, func(ctx context.Context) error {
		result, err = h.action.Call(ctx, arg)
		return err
	})
	return result, err
}

// Unretryable marks an error of Compensate as permanent, which stops the retries. See action.Unretryable.
func Unretryable(err error) error { return action.Unretryable(err) }

// resource adapts an Action to rm.Resource, so that a rollback request calls the action's Compensate.
type resource[T, R any] struct {
	action  Action[T, R]
	running *action.Running
}

func (r *resource[T, R]) ID() string                      { return r.action.Name }
func (r *resource[T, R]) BranchType() protocol.BranchType { return protocol.TypeSagaAnnotation }

// Commit compensates a failed call. A successful call is already final, and normally gets no commit request.
func (r *resource[T, R]) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	if _, failed := action.CancelOnly(b); !failed {
		return protocol.BranchPhaseTwoCommitted, nil
	}
	err := r.compensate(ctx, b)
	return action.CommitStatus(err), err
}

func (r *resource[T, R]) Rollback(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	err := r.compensate(ctx, b)
	return action.RollbackStatus(err), err
}

func (r *resource[T, R]) compensate(ctx context.Context, b rm.Branch) error {
	b, _ = action.CancelOnly(b)
	r.running.End(b) // cancels the context of the branch's Call, if that is still running
	return action.Obey(ctx, r.action.policy(), b, r.action.Compensate)
}
