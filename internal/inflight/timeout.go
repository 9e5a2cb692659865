package inflight

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// maxReplyMargin caps the time that a handler reserves for sending its reply after a wait for row locks.
const maxReplyMargin = 250 * time.Millisecond

// ErrCallerTimedOut refuses the first branch of a handler whose caller has already timed out.
var ErrCallerTimedOut = errors.New("the caller has timed out and may have repeated the call, so this attempt must not write")

// CallerTimeout holds the deadline of a running handler's caller. A caller such as Dubbo repeats a call that times out,
// but not a call that fails. So it is better for the handler to fail in time with a lock conflict than to be still
// waiting for row locks at the deadline. A nil *CallerTimeout limits nothing.
type CallerTimeout struct {
	timeout time.Duration
	// deadline is when the caller gives up, and waitEnd is when waits for row locks end.
	deadline, waitEnd time.Time
	// scope tracks the handler's work in the global transaction. It is nil if the
	// call has no transaction.
	scope *Scope
	// ended is set when the handler has returned. Goroutines that outlive it are not limited.
	ended atomic.Bool
}

type callerTimeoutKey struct{}

// WithCallerTimeout returns the context for a handler whose caller gives up at the deadline. The context is not
// cancelled at the deadline. Call end when the handler has returned.
func WithCallerTimeout(ctx context.Context, deadline time.Time) (_ context.Context, end func()) {
	timeout := time.Until(deadline)
	margin := min(max(timeout/5, 0), maxReplyMargin)
	t := &CallerTimeout{timeout: timeout, deadline: deadline, waitEnd: deadline.Add(-margin), scope: ScopeOf(ctx)}
	return context.WithValue(ctx, callerTimeoutKey{}, t), func() { t.ended.Store(true) }
}

// CallerTimeoutOf returns the time-out that WithCallerTimeout has put into ctx, or nil.
func CallerTimeoutOf(ctx context.Context) *CallerTimeout {
	t, _ := ctx.Value(callerTimeoutKey{}).(*CallerTimeout)
	return t
}

// LimitWait shortens a wait for global row locks that begins now, so that it ends shortly before the caller's time-out.
// Once the time-out has passed, a failure can no longer prevent a retry, so later waits keep their length.
func (t *CallerTimeout) LimitWait(wait time.Duration) time.Duration {
	if !t.callerWaits() {
		return wait
	}
	return min(wait, max(time.Until(t.waitEnd), 0).Truncate(time.Millisecond))
}

// Imminent reports whether the caller still waits, but only long enough for the reply.
func (t *CallerTimeout) Imminent() bool {
	// The right-hand side is the margin for the reply, so this is true from one
	// margin before waitEnd. A wait may end that early, because polling skips an
	// interval that does not fit.
	return t.callerWaits() && time.Until(t.waitEnd) < t.deadline.Sub(t.waitEnd)
}

// callerWaits reports whether the handler is still running and its caller has not timed out.
func (t *CallerTimeout) callerWaits() bool {
	return t != nil && !t.ended.Load() && time.Now().Before(t.deadline)
}

// queueLimit returns the parameter of the header Qiao-Call that limits how long the
// called service may queue for row locks, or "" for no limit. Java services with
// Qiao's Spring Boot starter obey it. The limit keeps their queueing from making the
// calling code, s, miss its own caller's deadline.
//
// A checked transaction rolls back if it contains the work of a repeated call. In an
// unchecked transaction, a late handler's call may be repeated, and both runs would
// commit. A handler also does not know the deadlines of all its callers, so in such
// a transaction it allows no queueing at all. This does not apply to the initiator,
// the code that began the transaction.
func (s *Scope) queueLimit(ctx context.Context) string {
	if !s.IsInitiator() && !s.config.Checked {
		return ext.WithQueueLimit("", 0)
	}
	t := CallerTimeoutOf(ctx)
	if t.callerWaits() {
		return ext.WithQueueLimit("", t.LimitWait(ext.MaxCallTimeout))
	}
	return ""
}

// AdmitBranch returns ErrCallerTimedOut if the caller has timed out and the handler has neither registered a branch of
// transaction xid nor made a call. There are two cases in which a late handler may continue:
//   - It has done part of its work, because the retry of an idempotent service may rely on that work being finished.
//   - The transaction is checked. The caller never learns of the branch, so the commit is refused. That rollback is
//     safer than a commit without the branch.
//
// A refusal is reported as a hazard (a sign that the transaction may not be atomic),
// because the caller may have relied on the write after all, as with a one-way call.
func (t *CallerTimeout) AdmitBranch(ctx context.Context, xid string) error {
	if t == nil || t.scope == nil || t.scope.config.XID != xid {
		return nil
	}
	if t.ended.Load() || time.Now().Before(t.deadline) {
		return nil
	}
	if t.scope.Checked() || t.scope.hasStarted() {
		return nil
	}
	cause := "a write was refused, because the caller had timed out and may have repeated the call"
	hazard.Report(ctx, ext.Hazard{Kind: ext.HazardLateWrite, XID: xid, Cause: cause})
	return fmt.Errorf("%w (its time-out was %v)", ErrCallerTimedOut, max(t.timeout, 0).Round(time.Millisecond))
}

// hasStarted reports whether the scope has registered a branch, or has passed the transaction to another service.
func (s *Scope) hasStarted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.HasStarted()
}
