package tm

import (
	"context"
	"errors"
	"fmt"
)

// This file has the steps between the call of Commit and the commit request. Their
// purpose is that the commit does not overtake work that other goroutines are still
// doing. t.scope tracks that work, which is of two kinds: tasks, the functions
// started with Go, and the running database writes and calls to other services. If
// some of the work fails, the transaction is marked rollback-only.

// prepare does everything that must happen before the commit request: it runs the BeforeCommit hooks, and waits for
// running work. It returns the reason why the transaction must roll back instead, if there is one. After it returns
// nil, nothing can prevent the commit request.
//
// The awaited work may add hooks, and those may start more work, so prepare loops until no new hooks appear.
func (t *Tx) prepare(ctx context.Context) error {
	// Wait for the functions of Go first. Otherwise their writes would be reported as work that the application left
	// running.
	t.awaitTasks(ctx, t.scope.Wait)
	// Note the running writes and calls now, but wait for them only after the hooks have run. A hook may be needed to
	// finish that work, for example by committing a local transaction.
	t.scope.Watch()
	hooks := t.currentHooks()
	for {
		t.beforeCommit(ctx, hooks)
		knownHooks := len(t.currentHooks())
		if err := t.awaitWork(ctx); err != nil {
			return err
		}
		hooks = t.finishPreparing(knownHooks)
		if len(hooks) == 0 {
			return t.whyNotCommit(ctx)
		}
		t.scope.Unseal() // accept writes again, for the new hooks
	}
}

// finishPreparing returns the hooks that were added while prepare waited; knownHooks is the number of hooks before the
// wait. If there are none, it moves the transaction to the prepared state. Both happen under one lock, so that AddHook
// cannot accept a hook that would never run.
func (t *Tx) finishPreparing(knownHooks int) (added []Hook) {
	t.mu.Lock()
	defer t.mu.Unlock()
	added = t.hooks[knownHooks:]
	if len(added) == 0 {
		t.state = t.state.next(workAwaited)
	}
	return added
}

// awaitTasks calls wait, which waits for the functions started with Go, and limits it to the transaction's timeout. An
// error from wait marks the transaction rollback-only. awaitTasks does nothing if the transaction has ended or already
// cannot commit.
func (t *Tx) awaitTasks(ctx context.Context, wait func(context.Context) error) {
	if t.whyNotCommit(ctx) != nil || t.hasEnded() {
		return
	}
	if t.scope.Busy() { // most transactions need no timer
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, t.deadline(), ErrTimedOut)
		defer cancel()
	}
	if err := wait(ctx); err != nil {
		t.setRollbackOnly(err)
	}
}

// awaitWork waits for the database writes, TCC tries and unary calls that other goroutines have begun in the
// transaction, and then seals the scope, so that it refuses new writes. A failure marks the transaction
// rollback-only. The caller must therefore check whyNotCommit even if the result is nil.
func (t *Tx) awaitWork(ctx context.Context) error {
	// End waits for the tasks that hooks have started. It also checks for problems
	// such as a write that the function has left running.
	t.awaitTasks(ctx, func(ctx context.Context) error {
		_, err := t.scope.End(ctx)
		return err
	})
	if err := t.whyNotCommit(ctx); err != nil {
		return err
	}

	failure, waitErr := t.scope.Seal(ctx, t.deadline())
	if t.scope.Waited() { // some work succeeded only after the commit was requested
		t.manager.warnWaitedOnce.Do(func() {
			t.manager.log.WarnContext(ctx, "the function of a global transaction returned while its work was still running; "+
				"wait for its goroutines, or what they begin later is lost",
				"name", t.name, "xid", t.xid, "business_key", t.businessKey)
		})
	}

	if failure != nil {
		t.rollbackOnly.CompareAndSwap(nil, &failure)
	}

	t.awaitTasks(ctx, t.scope.Wait) // an awaited call may have failed the scope
	if waitErr != nil {
		return errors.Join(t.whyNotCommit(ctx), waitErr)
	}
	t.refuseRepeatedWork()
	t.refuseUncheckedActions()
	t.refuseHiddenError(ctx) // may prevent the commit, if a handler has failed but replied with success
	return nil
}

// unprepare reopens the transaction for work after a commit request that was certainly not carried out. If the Manager
// has stopped tracking the transaction meanwhile, it becomes abandoned instead.
func (t *Tx) unprepare() {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := requestNotSent
	if t.hasEnded() {
		e = givenUp
	}
	t.state = t.state.next(e)
	t.scope.Unseal()
}

// whyNotCommit returns the reason why the transaction must roll back, or nil. The reasons are a rollback-only mark, an
// expired timeout, and the end of ctx.
func (t *Tx) whyNotCommit(ctx context.Context) error {
	if cause := t.rollbackOnly.Load(); cause != nil {
		return fmt.Errorf("%s is rolled back: %w: %w%s", t.xid, ErrRollbackOnly, *cause, t.keySuffix())
	}
	if t.expired() {
		return fmt.Errorf("%s is rolled back: %w: it lasted more than %v", t.xid, ErrTimedOut, t.timeout)
	}
	if err := whyEnded(ctx); err != nil {
		// Remember the cause, so that a Commit retried with another context also rolls back.
		t.rollbackOnly.CompareAndSwap(nil, new(err))
		return fmt.Errorf("%s is rolled back: %w", t.xid, err)
	}
	return nil
}
