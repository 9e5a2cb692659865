package tm

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/internal/redact"
)

// prepare runs the BeforeCommit hooks and awaits the work under way. It returns why the transaction cannot commit, or
// nil: nothing can prevent the commit request then.
func (t *Tx) prepare(ctx context.Context) error {
	t.awaitTasks(ctx, t.work.Wait) // first, so that their writes do not count as undeclared
	// The other wait comes after the hooks, since a hook may be what ends the work, as by committing a local transaction.
	t.work.Watch()
	hooks := t.hooksNow()
	for {
		t.beforeCommit(ctx, hooks)
		seen := len(t.hooksNow())
		if err := t.awaitWork(ctx); err != nil {
			return err
		}
		hooks = t.finishPreparing(seen)
		if len(hooks) == 0 {
			return t.whyNotCommit(ctx)
		}
		t.work.Unseal()
	}
}

// finishPreparing returns the hooks that the awaited work has added after the first seen. Only if there are none is the
// transaction prepared, under the same lock, so that AddHook accepts no hook that would be skipped.
func (t *Tx) finishPreparing(seen int) (added []Hook) {
	t.mu.Lock()
	defer t.mu.Unlock()
	added = t.hooks[seen:]
	if len(added) == 0 {
		t.state = t.state.next(workAwaited)
	}
	return added
}

// awaitTasks calls wait, for the functions of Go, until the time-out. Its error prevents the commit.
func (t *Tx) awaitTasks(ctx context.Context, wait func(context.Context) error) {
	if t.whyNotCommit(ctx) != nil || t.hasEnded() {
		return
	}
	if t.work.Busy() { // most transactions need no timer
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, t.deadline(), ErrTimedOut)
		defer cancel()
	}
	if err := wait(ctx); err != nil {
		t.setRollbackOnly(err)
	}
}

// awaitWork waits for the writes, tries and unary calls that other goroutines have begun in the transaction.
func (t *Tx) awaitWork(ctx context.Context) error {
	t.awaitTasks(ctx, func(ctx context.Context) error {
		_, err := t.work.End(ctx)
		return err
	})
	if err := t.whyNotCommit(ctx); err != nil {
		return err
	}
	failures, unfinished := t.work.Seal(ctx, t.deadline())
	if t.work.Waited() {
		t.manager.waited.Do(func() {
			t.manager.log.WarnContext(ctx, "the function of a global transaction returned while its work was still running; "+
				"wait for its goroutines, or what they begin later is lost",
				"name", t.name, "xid", t.xid, "business_key", t.key)
		})
	}
	if failures.Write == nil && t.manager.cfg.RollbackOnFailedCall {
		failures.Write = failures.Call
	}
	if failures.Write != nil {
		t.rollbackOnly.CompareAndSwap(nil, &failures.Write)
	}
	t.awaitTasks(ctx, t.work.Wait) // an awaited call may have failed the scope
	if unfinished != nil {
		return errors.Join(t.whyNotCommit(ctx), unfinished)
	}
	t.refuseHiddenError(ctx)
	if failures.Call != nil && failures.Write == nil { // it may have been a read, or one of several attempts
		t.manager.log.WarnContext(ctx, "a global transaction commits although a call that its function did not wait for has failed; "+
			"wait for the call, or set tm.Config.RollbackOnFailedCall",
			"name", t.name, "xid", t.xid, "business_key", t.key, "error", redact.Error(failures.Call))
	}
	return nil
}

// unprepare lets the transaction continue after a commit request that certainly was not carried out.
func (t *Tx) unprepare() {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := requestNotSent
	if t.hasEnded() {
		e = givenUp
	}
	t.state = t.state.next(e)
	t.work.Unseal()
}

func (t *Tx) whyNotCommit(ctx context.Context) error {
	if doom := t.rollbackOnly.Load(); doom != nil {
		return fmt.Errorf("%s is rolled back: %w: %w%s", t.xid, ErrRollbackOnly, *doom, t.keySuffix())
	}
	if t.expired() {
		return fmt.Errorf("%s is rolled back: %w: it lasted more than %v", t.xid, ErrTimedOut, t.timeout)
	}
	if err := whyEnded(ctx); err != nil {
		t.rollbackOnly.CompareAndSwap(nil, new(err)) // also for a Commit that is repeated with another context
		return fmt.Errorf("%s is rolled back: %w", t.xid, err)
	}
	return nil
}
