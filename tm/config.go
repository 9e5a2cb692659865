package tm

import (
	"context"
	"log/slog"
	"time"
)

// Config configures a Manager. All fields are optional. client.Config.Preset sets Checked, RollbackIfGone and
// RollbackOnFailedCall.
type Config struct {
	// Timeout applies to transactions whose Options set none. Default DefaultTimeout.
	Timeout time.Duration
	// Checked refuses the hazards that are otherwise only reported, in every service that takes part. Above all, a
	// transaction rolls back with ErrMismatch if it has work that its function does not know of, such as that of a call
	// which a proxy has repeated. It needs Qiao's coordinator. See docs/preset.md.
	Checked bool
	// RollbackIfGone has the coordinator roll back an undecided transaction of Run when it has not heard from this
	// process for five seconds, so that a killed service does not keep rows locked until the time-out. A process that
	// a debugger has stopped counts as gone, too. Seata's coordinator ignores the setting. See docs/transactions.md.
	RollbackIfGone bool
	// Hooks are called for every transaction that the Manager begins.
	Hooks []Hook
	// OnFailure, if not nil, is called on the caller's goroutine for every transaction that did not begin, or did not
	// end as requested. Use it for alerts; the caller still gets the error.
	OnFailure func(ctx context.Context, f Failure)
	// Guard, when not nil, is asked before a transaction begins.
	Guard Guard
	// DegradeCheck, when not nil, lets Run go on without global transactions while
	// no coordinator answers. Read its comment first.
	DegradeCheck *DegradeCheck
	// RollbackOnFailedCall rolls a transaction back if a unary call that was still running at its commit fails. By default
	// that is only logged, since the call may be a read, or one of several attempts.
	RollbackOnFailedCall bool
	// IgnoreRunningCalls commits without waiting for unary calls, such as long polls. The function must then wait for
	// each call that writes. The commit still waits for the writes and tries of this process.
	IgnoreRunningCalls bool
	// IgnoreUnfinishedRollback makes Run retry, or return a lock conflict, as soon as the rollback is decided. The next
	// attempt may then see work that is about to be undone, such as an idempotency key, and must not rely on it.
	IgnoreUnfinishedRollback bool
	// NestedIgnoresRules makes every error of a Nested part roll the enclosing transaction back, whatever the part's
	// RollbackFor and NoRollbackFor say.
	NestedIgnoresRules bool
	// RollbackCause, if not nil, returns what the coordinator records of the error that causes a rollback; "" records
	// nothing. The default is the error's text. Everybody who may read transactions sees its first 1000 bytes.
	RollbackCause func(err error) string
	// Logger logs panics of hooks and changes of the degraded state. Nil means slog.Default.
	Logger *slog.Logger
}

// Info describes a transaction that this process began.
type Info struct {
	// Name and Timeout are those of the Options, with the default filled in.
	Name    string
	Timeout time.Duration
	// XID is empty before the transaction has begun.
	XID string
	// BusinessKey is that of the Options.
	BusinessKey string
}

// Hook has callbacks for the steps of a transaction, on the goroutine that takes them. Functions that are nil are
// skipped. A hook only observes: it has no error to return, and one that panics is logged and skipped. To prevent a
// commit, call SetRollbackOnly in BeforeCommit.
//
// The context of BeforeCommit and BeforeRollback carries the transaction, those of the others do not: what is done
// there is not part of it.
type Hook struct {
	BeforeBegin, AfterBegin func(ctx context.Context, t Info)
	// BeforeCommit is called for every transaction whose commit is asked for,
	// also when it will turn into a rollback. AfterCommit is called when the
	// coordinator has decided to commit, and then only.
	BeforeCommit, AfterCommit func(ctx context.Context, t Info)
	// AfterRollback is called when the coordinator has decided to roll back;
	// branches may still be carrying it out.
	BeforeRollback, AfterRollback func(ctx context.Context, t Info)
	// AfterCompletion is called once, last, when the transaction has been decided or given up. err is the caller's
	// error: nil after a commit, and after a Tx.Rollback that succeeded. A Tx.Commit whose answer was lost counts as
	// given up; one that is repeated may still bring an AfterCommit, and a repeated Tx.Rollback an AfterRollback.
	AfterCompletion func(ctx context.Context, t Info, err error)
}

// AddHook adds a hook to the one transaction that ctx carries, after its other hooks: its AfterCommit is the place
// for what must happen only if the transaction commits, such as a mail. It returns false, and has no effect, when
// this process did not begin that transaction, or when it is too late to call the hook.
func AddHook(ctx context.Context, h Hook) bool {
	t := launcher(ctx)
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

// tooLateFor reports whether a step that h has a function for has passed. The caller holds t.mu.
func (t *Tx) tooLateFor(h Hook) bool {
	if t.notified.Load() && (h.AfterCommit != nil || h.AfterRollback != nil) {
		return true
	}
	if t.state == active {
		return false
	}
	return t.completed.Load() || h.BeforeCommit != nil || h.BeforeRollback != nil && t.hasEnded()
}

// Guard protects a service, or its coordinator, from more transactions than it
// can bear: a rate limit, a circuit breaker. Module client/sentinel has one on
// Alibaba's Sentinel.
type Guard interface {
	// Enter is called before a transaction begins, with its name. An error refuses: nothing is begun, and the caller
	// gets the error with ErrProtected. Otherwise exit is called once, when the transaction has been decided or given
	// up, with its caller's error; it must not be nil.
	Enter(ctx context.Context, name string) (exit func(err error), err error)
}

// FailureKind says what went wrong with a transaction.
type FailureKind uint8

// The kinds of failure.
const (
	// BeginFailed means that no transaction began, or an orphaned one that will time out.
	BeginFailed FailureKind = iota + 1
	// CommitFailed means that commit was asked for, and the transaction is rolled back, ended in a heuristic way, or
	// its outcome is unknown.
	CommitFailed
	// RollbackFailed means that rollback was asked for and did not succeed, or not for certain.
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
