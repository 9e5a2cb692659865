package tm

import (
	"context"
	"log/slog"
	"time"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// Config configures a Manager. All fields are optional.
type Config struct {
	// Timeout applies to transactions whose Options set none. Default DefaultTimeout.
	Timeout time.Duration
	// Hooks are called for every transaction that the Manager begins.
	Hooks []Hook
	// OnFailure, if not nil, is called on the caller's goroutine for every transaction that did not begin, or did not
	// end as requested. Use it for alerts; the caller still gets the error.
	OnFailure func(ctx context.Context, f Failure)
	// Guard, if not nil, is called before each transaction begins, and can refuse it.
	Guard Guard
	// DegradeCheck, if not nil, lets Run continue without global transactions while no coordinator responds. This gives
	// up atomicity, so read the documentation of the type first.
	DegradeCheck *DegradeCheck
	// NestedIgnoresRules makes every error from a Run with Nested propagation roll back the enclosing transaction,
	// regardless of that Run's RollbackFor and NoRollbackFor.
	NestedIgnoresRules bool
	// RollbackCause, if not nil, converts the error that causes a rollback into the text that the coordinator records.
	// Return "" to record nothing. The default is the error's message. Everyone who may read transactions can see the
	// first 1000 bytes of the text.
	RollbackCause func(err error) string
	// Logger logs panics of hooks and changes of the degraded state. Nil means slog.Default.
	Logger *slog.Logger
}

// Info describes a transaction that this process began.
type Info struct {
	// Name and Timeout come from the Options. Timeout has its default filled in.
	Name    string
	Timeout time.Duration
	// XID is empty before the transaction has begun.
	XID string
	// BusinessKey comes from the Options.
	BusinessKey string
}

// Hook holds callbacks for the steps of a transaction. Each callback runs on the goroutine that performs the step, and
// nil callbacks are skipped. A hook only observes: it cannot return an error, and a panic in it is logged and ignored.
// To prevent a commit, call SetRollbackOnly in BeforeCommit.
//
// The context passed to BeforeCommit and BeforeRollback carries the transaction. The contexts of the other callbacks do
// not, so work done in them is not part of the transaction.
type Hook struct {
	BeforeBegin, AfterBegin func(ctx context.Context, t Info)
	// BeforeCommit is called whenever a commit is requested, even if the commit will turn into a rollback. AfterCommit
	// is called only when the coordinator has decided to commit.
	BeforeCommit, AfterCommit func(ctx context.Context, t Info)
	// AfterRollback is called when the coordinator has decided to roll back;
	// branches may still be carrying it out.
	BeforeRollback, AfterRollback func(ctx context.Context, t Info)
	// AfterCompletion is called once, after the other callbacks, when the transaction has been decided or given up. err
	// is the error that the caller gets. It is nil after a commit, and after a successful Tx.Rollback.
	//
	// A Tx.Commit whose response was lost counts as giving up. So AfterCommit may still follow if Tx.Commit is retried,
	// and AfterRollback if Tx.Rollback is retried.
	AfterCompletion func(ctx context.Context, t Info, err error)
}

// AddHook adds a hook to the transaction that ctx carries, after its other hooks. Use its AfterCommit for actions that
// must happen only if the transaction commits, such as sending an email. AddHook returns false and has no effect if
// this process did not begin the transaction, or if it is too late to call the hook.
//
// In a Run inside a try, the hook goes to the try's transaction. Its AfterCommit is called only if the Run commits too.
func AddHook(ctx context.Context, h Hook) bool {
	t := txFromContext(ctx)
	if try := xid.Enclosing(ctx); try.IsTry() && t != nil {
		h.AfterCommit = t.ifCommitted(h.AfterCommit)
		t = enclosingTx(ctx, try.XID)
	}
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.tooLateFor(h) {
		return false
	}
	t.hooks = append(t.hooks, h)
	return true
}

// tooLateFor reports whether h has a callback for a step that has already happened.
// The caller must hold t.mu.
//
// AfterCommit and AfterRollback are too late once the decision has been announced to
// the hooks. Apart from that, an active transaction accepts every hook. After that
// state, BeforeCommit is too late, BeforeRollback is too late once the transaction
// has ended, and every hook is too late once AfterCompletion has been called.
func (t *Tx) tooLateFor(h Hook) bool {
	if t.decisionNotified.Load() && (h.AfterCommit != nil || h.AfterRollback != nil) {
		return true
	}
	if t.state == active {
		return false
	}
	if t.completed.Load() || h.BeforeCommit != nil {
		return true
	}
	return h.BeforeRollback != nil && t.hasEnded()
}

// Guard protects a service or its coordinator from overload by refusing new transactions, for example with a rate limit
// or a circuit breaker. The module client/sentinel has an implementation based on Alibaba's Sentinel.
type Guard interface {
	// Enter is called with the transaction's name before the transaction begins. If it returns an error, no transaction
	// begins, and the caller gets that error wrapped with ErrProtected.
	//
	// Otherwise Enter must return a non-nil exit function. exit is called once, when the transaction has been decided
	// or given up, with the error that the caller gets.
	Enter(ctx context.Context, name string) (exit func(err error), err error)
}

// FailureKind classifies a Failure by the step that failed.
type FailureKind uint8

// The kinds of failure.
const (
	// BeginFailed means that the begin failed. If the coordinator did create a transaction, that transaction will time
	// out.
	BeginFailed FailureKind = iota + 1
	// CommitFailed means that a commit was requested, but the transaction was rolled back, did not end as decided (see
	// ErrHeuristic), or has an unknown outcome.
	CommitFailed
	// RollbackFailed means that a rollback was requested, and it failed or its result is unknown.
	RollbackFailed
	// RollingBack means that rollback is decided, but a branch has not rolled back yet. The coordinator retries until
	// it has.
	RollingBack
)

var failureNames = [...]string{"", "begin failed", "commit failed", "rollback failed", "rolling back"}

func (k FailureKind) String() string {
	if int(k) >= len(failureNames) {
		return "unknown failure"
	}
	return failureNames[k]
}

// Failure is the argument of Config.OnFailure.
type Failure struct {
	Kind FailureKind
	Info
	// Err is the caller's error. It is nil for RollingBack, which is not reported to the caller.
	Err error
}
