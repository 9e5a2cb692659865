package tm

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// errIrreversible is added to the error of a Run in a saga step whose rollback has missed a statement.
var errIrreversible = fmt.Errorf("%w: the rollback has not undone a write that AT could not protect; "+
	"undo it in the step's compensation, and do not return saga.NotDone", ErrHeuristic)

// join runs fn as a part of the transaction that ctx carries. If that transaction is a saga, fn's writes would not
// become branches, so fn gets a transaction of its own within the saga.
func (m *Manager) join(ctx context.Context, opts Options, fn func(ctx context.Context) error) error {
	if xid.ActiveType(ctx) == xid.TypeAT && inflight.IsStep(ctx, xid.Active(ctx)) {
		return m.joinInStep(ctx, opts, fn)
	}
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
	if errors.Is(err, ErrDeadlock) {
		// Do not retry unasked. Even in an idempotent step, fn may consume its input, such as a request's body.
		return fmt.Errorf("%w; a Run in a saga step holds global locks: change rows in a fixed order, set Options.Retries, "+
			"or use the propagation tm.Supports if its writes need no rollback", err)
	}
	return err
}

// joinInStep runs fn in a step of a saga that has no coordinator, and whose steps have joined a surrounding transaction.
// A separate transaction would wait for that transaction's locks. So if fn fails after a write, the surrounding
// transaction must roll back.
func (m *Manager) joinInStep(ctx context.Context, opts Options, fn func(ctx context.Context) error) (err error) {
	hasWritten := inflight.ScopeOf(ctx).WatchWork()
	failure := errors.New("the function panicked")
	defer func() {
		if failure == nil || !hasWritten() {
			return
		}
		cause := fmt.Errorf("a Run in a saga step failed after a write (start the saga outside of the transaction to undo only that Run): %w", failure)
		if preventErr := m.preventCommit(ctx, cause); preventErr != nil {
			err = errors.Join(err, preventErr)
		}
	}()
	err = fn(inflight.WithStep(ctx, ""))
	failure = nil
	if err != nil && opts.rollsBack(err) {
		failure = err
	}
	return err
}
