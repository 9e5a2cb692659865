package tm

import (
	"context"
	"runtime/debug"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// notify calls one step's callback on every hook that defines it. pick selects the callback and binds its arguments, or
// returns nil. step is the name to log if a callback panics.
func (m *Manager) notify(hooks []Hook, step string, pick func(Hook) func()) {
	for _, h := range hooks {
		if call := pick(h); call != nil {
			m.callHook(step, call)
		}
	}
}

// callHook runs an application callback. It recovers and logs a panic, which must not affect the transaction.
func (m *Manager) callHook(step string, call func()) {
	defer func() {
		if v := recover(); v != nil {
			m.log.Error("a hook of global transactions panicked; the transaction continues",
				"step", step, "panic", v, "stack", string(debug.Stack()))
		}
	}()
	call()
}

// bindCallback returns a function that calls fn with ctx and t, or nil if fn is nil.
func bindCallback(ctx context.Context, fn func(context.Context, Info), t Info) func() {
	if fn == nil {
		return nil
	}
	return func() { fn(ctx, t) }
}

// reportFailure calls Config.OnFailure, if it is set.
func (m *Manager) reportFailure(ctx context.Context, kind FailureKind, t Info, err error) {
	if m.cfg.OnFailure != nil {
		m.callHook("failure", func() { m.cfg.OnFailure(ctx, Failure{Kind: kind, Info: t, Err: err}) })
	}
}

// info describes the transaction to hooks.
func (t *Tx) info() Info {
	return Info{Name: t.name, Timeout: t.timeout, XID: t.xid, BusinessKey: t.businessKey}
}

// currentHooks returns the current hooks. AddHook may append more later.
func (t *Tx) currentHooks() []Hook {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.hooks
}

// contextInside returns a context that carries the transaction, for work and hooks that are part of it.
func (t *Tx) contextInside(ctx context.Context) context.Context {
	return context.WithValue(xid.NewContext(ctx, t.xid), txKey{}, t)
}

// contextOutside returns a context that does not carry the transaction, for hooks that run after its decision. If ctx carries
// a different transaction, as when one Run is called inside another, ctx is returned unchanged.
func (t *Tx) contextOutside(ctx context.Context) context.Context {
	if xid.Active(ctx) == t.xid {
		return xid.NewContext(ctx, "")
	}
	return ctx
}

// beforeCommit calls the BeforeCommit callbacks of hooks.
func (t *Tx) beforeCommit(ctx context.Context, hooks []Hook) {
	if t.completed.Load() && t.rollbackOnly.Load() != nil {
		return // this is a repeated Commit that cannot succeed
	}
	t.manager.notify(hooks, "before commit", func(h Hook) func() { return bindCallback(t.contextInside(ctx), h.BeforeCommit, t.info()) })
}

// beforeRollback calls the BeforeRollback hooks, unless the transaction has already completed.
func (t *Tx) beforeRollback(ctx context.Context) {
	if t.completed.Load() {
		return // this is a repeated or deferred Rollback
	}
	inside := t.contextInside(ctx)
	t.manager.notify(t.currentHooks(), "before rollback", func(h Hook) func() { return bindCallback(inside, h.BeforeRollback, t.info()) })
}

// reportCommit calls Config.OnFailure if the commit failed. Otherwise it calls the AfterCommit hooks, at most once.
func (t *Tx) reportCommit(ctx context.Context, err error) {
	ctx = t.contextOutside(ctx)
	if err != nil {
		t.manager.reportFailure(ctx, CommitFailed, t.info(), err)
		return
	}
	if !t.decisionNotified.CompareAndSwap(false, true) {
		return // an earlier call has already notified the hooks
	}
	t.manager.notify(t.currentHooks(), "after commit", func(h Hook) func() { return bindCallback(ctx, h.AfterCommit, t.info()) })
}

// reportRollback calls Config.OnFailure if the rollback failed. Otherwise it calls the AfterRollback hooks, at most
// once, and first reports RollingBack if branches are still rolling back.
func (t *Tx) reportRollback(ctx context.Context, status protocol.GlobalStatus, err error) {
	ctx = t.contextOutside(ctx)
	if err != nil {
		t.manager.reportFailure(ctx, RollbackFailed, t.info(), err)
		return
	}
	if !t.decisionNotified.CompareAndSwap(false, true) {
		return
	}
	if rollbackInProgress(status) {
		t.manager.reportFailure(ctx, RollingBack, t.info(), nil)
	}
	t.manager.notify(t.currentHooks(), "after rollback", func(h Hook) func() { return bindCallback(ctx, h.AfterRollback, t.info()) })
}

// complete calls the AfterCompletion hooks and the Guard's exit function. Only the first call has an effect.
func (t *Tx) complete(ctx context.Context, err error) {
	if !t.completed.CompareAndSwap(false, true) {
		return
	}
	t.settleKey()
	// Some calls may have succeeded without reporting their work. Without a commit,
	// their writes may need a repair, so tell the coordinator about them.
	if s, _ := t.current(); s != committed {
		t.scope.ReportUnverified()
	}
	ctx = t.contextOutside(ctx)
	t.manager.notify(t.currentHooks(), "after completion", func(h Hook) func() {
		if h.AfterCompletion == nil {
			return nil
		}
		return func() { h.AfterCompletion(ctx, t.info(), err) }
	})
	t.manager.callHook("guard", func() { t.exit(err) })
}

// rollbackInProgress reports whether s means that the rollback is decided, but some branches have not finished it.
func rollbackInProgress(s protocol.GlobalStatus) bool {
	switch s {
	case protocol.StatusRollbacking, protocol.StatusRollbackRetrying,
		protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying:
		return true
	}
	return false
}
