package tcc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
)

// ErrNoTransaction means that Try was called with a context that carries no global transaction, so nothing would ever
// confirm or cancel it.
var ErrNoTransaction = action.ErrNoTransaction

// Retry says how Confirm and Cancel are retried. With the zero value, the function is called once for each request of
// the coordinator, and the coordinator repeats its request until the function succeeds. The fields are:
//
//   - Attempts is the number of calls for each request of the coordinator. Default 1.
//   - Wait is the delay after the first failed call. It doubles after each further failure. Default 100 ms.
//   - GiveUpAfter, if it is not zero, makes a failure [Unretryable] once that much time has passed since the try, by
//     the hosts' clocks. The coordinator then stops, and an operator must intervene.
type Retry = action.Retry

// Action defines a TCC participant with an argument of type T. Values of T must survive a round trip through
// encoding/json. If T is a struct, its fields become entries of the branch's action context, where a Java participant
// finds them by name.
type Action[T any] struct {
	// Name is the resource ID, and is required. It must be the same in all processes that can confirm and cancel each
	// other's tries.
	Name string
	// Try makes the reservation. Its context carries the branch (see BranchFrom) and the global transaction, so that
	// calls to other services join the transaction. AT does not protect the writes of those services: Cancel must
	// undo them. To write SQL in the action itself, use package fence.
	//
	// The context is canceled when Try fails. After a successful Try, it stays open until phase two begins or the
	// caller's context ends.
	//
	// If Try fails, Cancel is called even if the transaction commits, because Try may have done part of its work.
	Try func(ctx context.Context, arg T) error
	// Confirm makes the reservation final when the transaction commits. It is retried until it returns nil or an error
	// made by Unretryable. Its context carries the branch but no global transaction.
	Confirm func(ctx context.Context, arg T) error
	// Cancel releases the reservation when the transaction rolls back. Its retries and its context are the same as for
	// Confirm. It may be called even though Try has not run.
	Cancel func(ctx context.Context, arg T) error
	// TryTimeout is the timeout of Try's context. If it is set, the context is also canceled as soon as Try returns. If
	// it is zero, only the transaction's timeout applies.
	//
	// Timeout is the timeout of each call of Confirm or Cancel. If it is zero, only the client's OrderTimeout applies.
	TryTimeout, Timeout time.Duration
	// Retry says how Confirm and Cancel are retried.
	Retry Retry
	// Fenced informs other processes that serve the same action that its branches
	// are recorded in the fence table, which protects them from repeated and late
	// calls. Package fence sets it.
	Fenced bool
}

func (a Action[T]) validate() error {
	switch {
	case a.Name == "":
		return errors.New("register TCC action: it has no Name")
	case a.Try == nil || a.Confirm == nil || a.Cancel == nil:
		return fmt.Errorf("register TCC action %q: Try, Confirm and Cancel are all required", a.Name)
	case a.TryTimeout < 0:
		return fmt.Errorf("register TCC action %q: time-out of the try %v: must not be negative", a.Name, a.TryTimeout)
	}
	if err := a.policy().Validate(); err != nil {
		return fmt.Errorf("register TCC action %q: %w", a.Name, err)
	}
	return nil
}

func (a Action[T]) policy() action.Policy { return action.Policy{Timeout: a.Timeout, Retry: a.Retry} }

// Handle is a registered Action.
type Handle[T any] struct {
	action      Action[T]
	coordinator rm.Coordinator
	running     *action.Running // lets a rollback cancel a running try
	tries       *tryTracker     // lets a confirm wait for running tries, and keeps their contexts open until phase two
}

// Register registers the action with the coordinator, which can then ask this process to confirm and cancel the
// action's branches. Register an action once, when the process starts, even in processes that never call its Try.
// Register returns the errors of rm.Coordinator.RegisterResource, and is safe to retry.
func Register[T any](ctx context.Context, c rm.Coordinator, a Action[T]) (*Handle[T], error) {
	if err := a.validate(); err != nil {
		return nil, err
	}
	running := new(action.Running)
	tries := newTryTracker()
	if err := c.RegisterResource(ctx, &resource[T]{a, running, tries}); err != nil {
		return nil, fmt.Errorf("register TCC action %q: %w", a.Name, err)
	}
	return &Handle[T]{action: a, coordinator: c, running: running, tries: tries}, nil
}

// Try registers a branch of the global transaction that ctx carries, and runs the action's Try in that branch. If it
// fails, the branch is cancelled when the transaction ends, and the rest of the transaction may commit. The error wraps
// ErrNoTransaction, an error of rm.Coordinator.RegisterBranch, or the error of the action's Try.
func (h *Handle[T]) Try(ctx context.Context, arg T) error {
	return h.try(ctx, arg, func() (context.Context, error) {
		if err := action.CheckArgument(arg); err != nil {
			return ctx, err
		}
		return h.running.Register(ctx, h.coordinator, protocol.TypeTCC, action.Environment{
			Action: h.action.Name, Fenced: h.action.Fenced, Try: "try", Confirm: "confirm", Cancel: "cancel", Started: time.Now(),
		}, arg)
	})
}

// TryIn runs the action's Try in an existing branch of the global transaction that ctx carries. Use it when the caller,
// in another process, has already registered the branch under the action's name. Java consumers of a TCC service do
// that up to Seata 2.0. From 2.1 on, the provider registers the branch, as Try does.
//
// The caller may repeat the try, so the caller decides whether the branch has failed. The error wraps ErrNoTransaction
// or the error of the action's Try.
func (h *Handle[T]) TryIn(ctx context.Context, branchID int64, arg T) error {
	branch := rm.Branch{XID: xid.Active(ctx), ID: branchID, Type: protocol.TypeTCC, ResourceID: h.action.Name}
	if branch.XID == "" {
		return fmt.Errorf("try of TCC action %q: %w", h.action.Name, ErrNoTransaction)
	}
	return h.try(ctx, arg, func() (context.Context, error) { return action.PhaseOne(ctx, branch), nil })
}

// Name returns the action's name.
func (h *Handle[T]) Name() string { return h.action.Name }

// try runs the action's Try with the context that enlist returns, which carries the
// branch. Through action.Track, a commit in this process waits for the try.
func (h *Handle[T]) try(ctx context.Context, arg T, enlist func() (context.Context, error)) error {
	try := func(ctx context.Context) error {
		if h.action.TryTimeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, h.action.TryTimeout)
			defer cancel()
		}
		return h.running.Run(ctx, func(ctx context.Context) error { return h.action.Try(ctx, arg) })
	}
	x := xid.Active(ctx)
	if e := xid.Enclosing(ctx); e.IsTry() { // see inflight.NestedTries
		x = e.XID
	}
	err := action.Track(ctx, h.action.Name, func() error { return h.tries.run(x, enlist, try) })
	if err != nil {
		return fmt.Errorf("try of TCC action %q: %w", h.action.Name, err)
	}
	return nil
}

// BranchFrom returns the branch that an action's function was called for; ok is
// false outside of one.
func BranchFrom(ctx context.Context) (b rm.Branch, ok bool) { return action.BranchFrom(ctx) }

// Share replaces the argument that Confirm and Cancel will get; see action.Share.
func Share[T any](ctx context.Context, arg T) error { return action.Share(ctx, arg) }

// Unretryable marks an error of Confirm or Cancel as permanent. The coordinator then stops retrying and keeps the
// transaction, with the error's text, until an operator intervenes. Unretryable(nil) returns nil.
func Unretryable(err error) error { return action.Unretryable(err) }

// resource adapts an Action to rm.Resource, so that phase-two requests call the action's Confirm or Cancel.
type resource[T any] struct {
	action  Action[T]
	running *action.Running
	tries   *tryTracker
}

func (r *resource[T]) ID() string                      { return r.action.Name }
func (r *resource[T]) BranchType() protocol.BranchType { return protocol.TypeTCC }

func (r *resource[T]) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	err := r.commit(ctx, b)
	return action.CommitStatus(err), err
}

// commit confirms the branch, or cancels it if its try has not succeeded.
func (r *resource[T]) commit(ctx context.Context, b rm.Branch) error {
	if _, failed := action.CancelOnly(b); failed {
		return r.cancel(ctx, b)
	}
	// The confirm must not overtake a try that is still running in this process.
	failed, err := r.tries.await(ctx, b)
	if err != nil {
		return err
	}
	if failed { // The coordinator has sent the request before it learned of the failure, and may repeat it.
		return action.Obey(ctx, r.action.policy(), b, r.action.Cancel)
	}
	r.tries.release(branchKey{b.XID, b.ID}) // cancels the context of the finished try
	return action.Obey(ctx, r.action.policy(), b, r.action.Confirm)
}

func (r *resource[T]) Rollback(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	err := r.cancel(ctx, b)
	return action.RollbackStatus(err), err
}

func (r *resource[T]) cancel(ctx context.Context, b rm.Branch) error {
	r.running.End(b) // cancels the context of the try, if that is still running
	r.tries.release(branchKey{b.XID, b.ID})
	return action.Obey(ctx, r.action.policy(), b, r.action.Cancel)
}
