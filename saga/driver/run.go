package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Saga is a snapshot of the state of one saga.
type Saga struct {
	ID, Machine, BusinessKey string
	// Status is the outcome of the saga's steps. Compensation is the outcome of undoing them, and is empty if nothing
	// had to be undone.
	Status, Compensation machine.Status
	// Failure is the error that ended the saga, or nil.
	Failure *machine.Failure
	// Variables holds the saga's variables at its end, or their current values if it is still running.
	Variables map[string]any
	// States holds one row for each run of a state, in the order in which the runs started. The caller must not modify
	// the rows.
	States []*machine.Row
	// Running is true if the saga has not ended.
	Running bool
}

// StartOptions holds the options for starting one saga.
type StartOptions struct {
	// BusinessKey is the application's optional name for the saga, such as an order number. It must be unique among the
	// sagas of the tenant: a second start with the same key fails with sagalog.ErrExists.
	BusinessKey string
}

// Run is a handle to a saga that is running in this process.
type Run struct {
	// ID is the id of the saga.
	ID string
	// Settled is closed when Recover can stop waiting for the saga. A saga in code closes it when it has replayed its
	// log. If Settled is nil, Recover waits for the saga's end.
	Settled <-chan struct{}
	done    chan struct{}
	saga    *Saga
	err     error
}

// Wait returns the saga once it has ended. If ctx ends first, the saga continues.
func (r *Run) Wait(ctx context.Context) (*Saga, error) {
	select {
	case <-r.done:
		return r.saga, r.err
	case <-ctx.Done():
		return nil, fmt.Errorf("saga %s goes on: %w", r.ID, context.Cause(ctx))
	}
}

// Run drives an active saga, which this process has claimed with Begin or Claim, in
// a new goroutine. It calls run, which returns when the saga has ended or stopped.
// It then calls snapshot to get the state that Wait returns, and makes the saga
// inactive.
//
// unanswered is the error of the saga's first write if the outcome of that write is unknown, and nil otherwise. If it
// is set, run is called only if the saga turns out to be in the log.
func (d *Driver) Run(ctx context.Context, id string, unanswered error, run func() error, snapshot func() *Saga) *Run {
	r := &Run{ID: id, done: make(chan struct{})}
	life := d.Life(id)
	d.forgetRefusal(ctx, id) // An earlier failure to run this saga no longer applies.
	go func() {
		defer close(r.done)
		defer func() { d.endLife(id, r.err) }()
		r.err = d.Log().confirmInsert(ctx, id, unanswered)
		switch {
		case r.err == nil:
			r.err = run()
		case errors.Is(r.err, sagalog.ErrNotFound):
			d.abandon(ctx, id, true /* logged */) // The saga never began, so end its global transaction.
		}
		if r.err != nil && !errors.Is(r.err, ErrChanged) { // A ChangedError already names the saga.
			r.err = fmt.Errorf("saga %s: %w", id, r.err)
		}
		if errors.Is(r.err, ErrClosed) && !d.isClosing() {
			// The driver is not closing, so it has cancelled the run because other
			// nodes had presumed this node dead (see rejoin).
			r.err = fmt.Errorf("saga %s: %w", id, sagalog.ErrFenced)
		}
		life.err = r.err
		r.saga = snapshot()
		if r.err == nil || errors.Is(r.err, ErrFault) {
			d.trackCompensation(ctx, r.saga)
		}
	}()
	return r
}

// startGrace is how long the start of a saga continues after its caller's context has ended. A saga outlives that
// context, so the start gives up only if the log stalls.
const startGrace = 250 * time.Millisecond

// WhileStarting returns the context to use until First has returned. It is derived from runCtx, the context of the run,
// and is also cancelled startGrace after the caller's context ends. Call stop to release it.
func WhileStarting(runCtx, caller context.Context) (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(runCtx)
	unhook := context.AfterFunc(caller, func() {
		if Sleep(ctx, startGrace) {
			cancel(context.Cause(caller))
		}
	})
	return ctx, func() {
		unhook()
		cancel(nil)
	}
}

// First writes the first batch of a new instance, that is, the atomic write that
// inserts the saga into the log. It does not retry, because the application can
// repeat the start. logged must be the value that was passed to Begin.
//
// If the error is sagalog.ErrUnanswered, the outcome is unknown, and the caller passes the error to Run, which checks
// whether the instance is in the log. After any other error the saga has not started: First ends its global transaction
// and makes it inactive.
func (d *Driver) First(ctx context.Context, b *machine.Batch, logged bool) error {
	if b.Empty() {
		return nil
	}
	d.markOwned(b.Instance())
	err := d.Store.Write(ctx, b)
	if err == nil {
		return nil
	}
	alreadyClassified := isPermanent(err) || sqlerr.IsAny(err, sagalog.ErrNotWritten, sagalog.ErrUnanswered)
	if ctx.Err() != nil && !alreadyClassified {
		// A custom store's write was cancelled, and may have taken effect.
		err = fmt.Errorf("%w: %w", sagalog.ErrUnanswered, err)
	}
	if !errors.Is(err, sagalog.ErrUnanswered) {
		d.abandon(ctx, b.Instance().ID, logged)
		d.dropLife(b.Instance().ID)
	}
	return err
}
