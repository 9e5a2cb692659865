package tm

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// errIrreversible is added to the error of a Run in a saga step whose rollback has missed a statement.
var errIrreversible = fmt.Errorf("%w: the rollback has not undone a statement that AT does not support, which the log names; "+
	"undo it in the step's compensation, and do not return saga.NotDone", ErrHeuristic)

// join runs fn as a part of the transaction that ctx carries. If that transaction is a saga, fn's writes would not
// become branches, so fn gets a transaction of its own within the saga.
func (m *Manager) join(ctx context.Context, opts Options, fn func(ctx context.Context) error) error {
	if xid.ActiveType(ctx) != xid.TypeSaga || m.Degraded() {
		return fn(ctx)
	}
	if deadline, ok := ctx.Deadline(); ok && opts.Timeout == 0 { // A step may take longer than the default timeout.
		const maxTimeout = (math.MaxInt32 - 1) * time.Millisecond
		opts.Timeout = min(max(time.Until(deadline), time.Millisecond), maxTimeout)
	}
	saga := xid.Active(ctx)
	var scope *inflight.Scope
	err := m.launchWithRetries(ctx, opts, func(ctx context.Context) error {
		scope = inflight.ScopeOf(ctx)
		return fn(xid.WithinSaga(ctx, saga))
	})
	if err != nil && scope.Irreversible() {
		return joinErrors(nonRetryable(err), errIrreversible)
	}
	return err
}
