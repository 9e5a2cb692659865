package rm

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/backlog"
	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/internal/redact"
	"github.com/qiao-tx/qiao/protocol"
)

const (
	// failureExpiry is how long a branch counts as failing without a new attempt: another process may have finished it.
	// By default the coordinator retries at least every 30 s, and an attempt takes at most a minute.
	failureExpiry = 3 * time.Minute
	// hangThreshold is how long a call may run before it counts as failing.
	hangThreshold = 30 * time.Second
)

// attempt tracks one call of a resource's Commit or Rollback, so that a call that fails or hangs appears in the log and
// in the backlog metrics.
type attempt struct {
	failures *backlog.Failures
	phase    string // "commit" or "rollback"
	xid      string
	branch   int64
	// resource is the resource ID with its credentials hidden, so that it is safe to log.
	resource string
	// missing is the context that is passed to the call. Through it, the resource
	// can report that a branch that succeeded in phase one is no longer in the
	// database.
	missing phasetwo.Missing

	// mu guards timer. It keeps a timer that fires late from reporting a call that has already returned.
	mu    sync.Mutex
	timer *time.Timer
}

func (m *Manager) newAttempt(p phaseTwoDirection, o protocol.BranchOrder) *attempt {
	return &attempt{failures: m.failures, phase: p.name, xid: o.XID, branch: o.BranchID, resource: protocol.HideCredentials(o.ResourceID)}
}

func (a *attempt) id() string { return a.xid + "/" + strconv.FormatInt(a.branch, 10) }

func (a *attempt) logAttributes(more ...any) []any {
	return append([]any{"xid", a.xid, "branch", a.branch, "resource", a.resource}, more...)
}

// watch records the branch as failing each time the call has run for another hangThreshold, until stopWatching is called.
func (a *attempt) watch(ctx context.Context) {
	began := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.timer = time.AfterFunc(hangThreshold, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.timer == nil {
			return
		}
		elapsed := time.Since(began).Round(time.Second)
		a.failures.Failed(ctx, a.resource, a.id(), "branch "+a.phase+" has not returned", a.logAttributes("after", elapsed)...)
		a.timer.Reset(hangThreshold)
	})
}

func (a *attempt) stopWatching() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
}

// clearFailure records that the branch is not failing.
func (a *attempt) clearFailure(ctx context.Context) {
	if !a.failures.Empty() {
		a.failures.Done(ctx, a.resource, a.id())
	}
}

// reportFailure logs a failed attempt. Failures that the coordinator will retry are logged as a summary, to avoid flooding the
// log. A final failure gets its own warning. A saga that is still running is not a failure, and is logged only at debug
// level.
func (m *Manager) reportFailure(ctx context.Context, a *attempt, status protocol.BranchStatus, final bool, err error) {
	message := "branch " + a.phase + " failed"
	attributes := a.logAttributes("status", status, "error", redact.Error(err))
	if p, ok := errors.AsType[*panicError](err); ok {
		message = "resource panicked"
		attributes = a.logAttributes("phase", a.phase, "panic", redact.Text(fmt.Sprint(p.value)), "stack", string(p.stack))
	}
	switch {
	case errors.Is(err, phasetwo.ErrSagaRunning):
		a.clearFailure(ctx)
		m.log.DebugContext(ctx, message, attributes...)
	case final:
		a.clearFailure(ctx)
		m.log.WarnContext(ctx, message, attributes...)
	default:
		a.failures.Failed(ctx, a.resource, a.id(), message, attributes...)
	}
}

// panicError is a panic recovered from a resource's Commit or Rollback.
type panicError struct {
	error
	value any
	stack []byte
}
