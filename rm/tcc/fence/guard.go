package fence

import (
	"context"
	"database/sql"
	"fmt"
	"reflect"
	"time"

	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/rm/internal/sharecheck"
	"github.com/qiao-tx/qiao/rm/tcc"
)

// This file wraps an action's functions so that they run under a Fence. The fence
// records each branch in a table, in the same local transaction as the function's
// changes, and so recognizes repeated, missing and late calls. Behind a sharding
// proxy, the record must be on the same shard as those changes, which the action's
// ShardKey selects.

// Action is a tcc.Action whose functions work in a local transaction that the
// fence begins and commits. They must use tx, and must not end it. Their context
// carries the branch (tcc.BranchFrom) but no global transaction.
type Action[T any] struct {
	Name                 string
	Try, Confirm, Cancel func(ctx context.Context, tx *sql.Tx, arg T) error
	// TryTimeout, Timeout and Retry have the same meaning as in tcc.Action.
	TryTimeout, Timeout time.Duration
	Retry               tcc.Retry
	// ShardKey returns the shard key of the rows that the functions change. The result must depend only on arg. A fence
	// from NewSharded requires ShardKey, and other fences ignore it.
	ShardKey func(arg T) any
}

// Guard wraps the functions of a so that they run under the fence f, and returns an action to pass to tcc.Register. It
// panics if f is sharded and needs a ShardKey, but a has none.
func Guard[T any](f *Fence, a Action[T]) tcc.Action[T] {
	fenceOf := chooseShard(f, a.Name, a.ShardKey)
	return tcc.Action[T]{
		Name:    a.Name,
		Fenced:  true,
		Try:     guardTry(fenceOf, a.Try),
		Confirm: guard(fenceOf, (*Fence).Confirm, a.Confirm),
		Cancel:  guard(fenceOf, (*Fence).Cancel, a.Cancel),

		TryTimeout: a.TryTimeout, Timeout: a.Timeout, Retry: a.Retry,
	}
}

// Call is a compensation.Action whose functions work in a local transaction that the fence begins and commits. The
// functions follow the same rules as in Action.
type Call[T, R any] struct {
	Name       string
	Call       func(ctx context.Context, tx *sql.Tx, arg T) (R, error)
	Compensate func(ctx context.Context, tx *sql.Tx, arg T) error
	// CallTimeout, Timeout and Retry have the same meaning as in compensation.Action.
	CallTimeout, Timeout time.Duration
	Retry                compensation.Retry
	// ShardKey has the same meaning as in Action.
	ShardKey func(arg T) any
}

// GuardCall wraps the functions of c so that they run under the fence f, and returns an action to pass to
// compensation.Register. The compensation then takes effect at most once, and does nothing if the call has not run. A
// call that arrives after its compensation is refused. (In Java Seata 2.5, useFence guards only the call and not the
// compensation.)
//
// The record of a call that was never compensated stays in the table. Set CleanerConfig.Ended to delete such records
// after their transactions have ended.
func GuardCall[T, R any](f *Fence, c Call[T, R]) compensation.Action[T, R] {
	fenceOf := chooseShard(f, c.Name, c.ShardKey)
	f.calls.add(c.Name)
	a := compensation.Action[T, R]{
		Name: c.Name, Fenced: true, Compensate: guard(fenceOf, (*Fence).Cancel, c.Compensate),
		CallTimeout: c.CallTimeout, Timeout: c.Timeout, Retry: c.Retry,
	}
	if c.Call != nil {
		a.Call = func(ctx context.Context, arg T) (result R, err error) {
			call := guardTry(fenceOf, func(ctx context.Context, tx *sql.Tx, arg T) (err error) {
				result, err = c.Call(ctx, tx, arg)
				return err
			})
			err = call(ctx, arg)
			return result, err
		}
	}
	return a
}

// chooseShard returns a function that selects the fence for an action's argument. A
// sharded fence needs the shardKey function, unless it comes from Fence.Shard and so
// has a fixed key. chooseShard panics if that function is missing. The mistake must
// be caught at startup, because at run time it would make both the try and the
// cancel of a branch fail.
func chooseShard[T any](f *Fence, name string, shardKey func(T) any) func(T) *Fence {
	sharded := f != nil && f.sharded
	if sharded && shardKey != nil {
		return func(arg T) *Fence { return f.Shard(shardKey(arg)) }
	}
	if sharded && f.shardKey == nil {
		panic("fence: the action " + name + " has a sharded fence: set its ShardKey")
	}
	return func(T) *Fence { return f }
}

// guard wraps fn so that it runs through phase, which is Fence.Try, Fence.Confirm or Fence.Cancel. If fn is nil, guard
// returns nil, so that tcc.Register reports the missing function.
func guard[T any](
	fenceOf func(T) *Fence,
	phase func(*Fence, context.Context, rm.Branch, func(*sql.Tx) error) error,
	fn func(context.Context, *sql.Tx, T) error,
) func(context.Context, T) error {
	if fn == nil {
		return nil
	}
	return func(ctx context.Context, arg T) error {
		branch, _ := action.BranchFrom(ctx)
		f := fenceOf(arg)
		if action.TriedWithoutFence(ctx) {
			if err := f.adopt(ctx, branch); err != nil {
				return err
			}
		}
		return phase(f, ctx, branch, func(tx *sql.Tx) error { return fn(withoutGlobalTx(ctx), tx, arg) })
	}
}

// adopt records the try of a branch that ran before its action had a fence, unless the branch has a record.
func (f *Fence) adopt(ctx context.Context, b rm.Branch) error {
	existing, err := f.try(ctx, b, func(*sql.Tx) error { return nil })
	if err != nil && existing == absent {
		return fmt.Errorf("record the try of branch %d of %s, which ran without the fence: %w", b.ID, b.XID, err)
	}
	return nil
}

// guardTry wraps the phase-one function of an action, as guard does. On a sharded fence it also checks that phase two
// will get the same shard key, both from the original argument and from any argument passed to Share. With a different
// key, the cancel would find no record and wrongly report success.
func guardTry[T any](fenceOf func(T) *Fence, fn func(context.Context, *sql.Tx, T) error) func(context.Context, T) error {
	try := guard(fenceOf, (*Fence).Try, fn)
	if try == nil {
		return nil
	}
	return func(ctx context.Context, arg T) error {
		f := fenceOf(arg)
		if !f.sharded {
			return try(ctx, arg)
		}
		check := func(forPhaseTwo any) error {
			stored, err := storeAndLoad[T](forPhaseTwo)
			if err != nil {
				return err
			}
			if key := fenceOf(stored).shardKey; !reflect.DeepEqual(key, f.shardKey) {
				return fmt.Errorf("phase two would get the shard key %v instead of %v: keep it in an exported field of the argument, "+
					"and do not change it with Share", key, f.shardKey)
			}
			return nil
		}
		if err := check(arg); err != nil {
			return err
		}
		branch, _ := action.BranchFrom(ctx)
		return try(sharecheck.With(ctx, branch.ID, check), arg)
	}
}

// storeAndLoad encodes and decodes arg, to obtain the value that phase two would receive from the coordinator.
func storeAndLoad[T any](arg any) (loaded T, err error) {
	data, err := action.Encode(action.Environment{}, arg)
	if err != nil {
		return loaded, err
	}
	stored, err := action.Parse(data)
	if err != nil {
		return loaded, err
	}
	return action.Decode[T](stored)
}
