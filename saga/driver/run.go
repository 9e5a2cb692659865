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

// Saga is the state of one saga.
type Saga struct {
	ID, Machine, BusinessKey string
	// Status is the outcome of its steps, and Compensation that of undoing them; empty if nothing was to be undone.
	Status, Compensation machine.Status
	// Failure is the error that ended it, or nil.
	Failure *machine.Failure
	// Variables are those at the end, or so far.
	Variables map[string]any
	// States are the runs of its states in the order of their start. They must not
	// be changed.
	States []*machine.Row
	// Running: it has not ended.
	Running bool
}

// StartOptions are for one saga.
type StartOptions struct {
	// BusinessKey is unique among the sagas of the tenant, if given: a second
	// start with it fails with sagalog.ErrExists.
	BusinessKey string
}

// Run is a saga under way.
type Run struct {
	// ID is the saga's.
	ID string
	// Settled is closed when Recover need not wait for the saga any longer; nil if it
	// waits for the end.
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

// Run calls run in a new goroutine to drive an active saga to its end, and then shown for its state. If unanswered is
// not nil, the outcome of the first write is unknown, and run is called only if the saga is in the log.
func (d *Driver) Run(ctx context.Context, id string, unanswered error, run func() error, shown func() *Saga) *Run {
	r := &Run{ID: id, done: make(chan struct{})}
	life := d.Life(id)
	d.forgetRefusal(ctx, id)
	go func() {
		defer close(r.done)
		defer func() { d.endLife(id, r.err) }()
		r.err = d.Log().confirmInsert(ctx, id, unanswered)
		switch {
		case r.err == nil:
			r.err = run()
		case errors.Is(r.err, sagalog.ErrNotFound):
			d.abandon(ctx, id, true)
		}
		if r.err != nil && !errors.Is(r.err, ErrChanged) {
			r.err = fmt.Errorf("saga %s: %w", id, r.err)
		}
		if errors.Is(r.err, ErrClosed) && !d.isClosing() { // rejoin has stopped it
			r.err = fmt.Errorf("saga %s: %w", id, sagalog.ErrFenced)
		}
		life.err = r.err
		r.saga = shown()
		if r.err == nil || errors.Is(r.err, ErrFault) {
			d.trackCompensation(ctx, r.saga)
		}
	}()
	return r
}

// startGrace is how long a start goes on after its caller's context has ended. A saga outlives that context, so only a
// log that stalls is a reason to give up.
const startGrace = 250 * time.Millisecond

// WhileStarting returns a context for the steps before First has returned. It is life, but ends soon after the caller's.
func WhileStarting(life, caller context.Context) (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(life)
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

// First makes the first write of an instance. Its caller can repeat it, so it is tried
// once. After sagalog.ErrUnanswered Run finds out whether the instance has begun; after
// any other error it has not, and its Life ends.
func (d *Driver) First(ctx context.Context, b *machine.Batch, known bool) error {
	if b.Empty() {
		return nil
	}
	d.markOwned(b.Instance())
	err := d.Store.Write(ctx, b)
	if err != nil && ctx.Err() != nil && !isPermanent(err) && !sqlerr.IsAny(err, sagalog.ErrNotWritten, sagalog.ErrUnanswered) {
		err = fmt.Errorf("%w: %w", sagalog.ErrUnanswered, err) // another store's write was cut off
	}
	if err != nil && !errors.Is(err, sagalog.ErrUnanswered) {
		d.abandon(ctx, b.Instance().ID, known)
		d.dropLife(b.Instance().ID)
	}
	return err
}
