package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file handles the ownership of sagas. The log names the node (process) that
// owns each running saga. On this node, a saga can be in these states:
//   - Active: it is running here, and has a Life.
//   - Idle: the node still owns it, but its run has stopped before the end.
//   - Refused: its run failed for a lasting reason, such as missing code.
//
// The node releases a saga that it will not resume: it gives up the ownership, so
// that another node can adopt the saga at once. Instance.Updated is the time of the
// saga's last start or restart, and serves as a fencing token.

// markOwned records that the log names this node as the owner of an active saga.
func (d *Driver) markOwned(i *machine.Instance) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l := d.running[i.ID]; l != nil { // A nested saga has no Life.
		l.ownedAt = i.Updated
		delete(d.idle, i.ID)
	}
}

// endLife makes a saga inactive after its last call has returned. err is the error that stopped the run, or nil.
//
// After a transient error, such as an outage of the log, the driver searches for the saga again later. If this process
// cannot run the saga, or is closing, the driver releases the saga to other nodes.
func (d *Driver) endLife(id string, err error) {
	transient := IsOutage(err) || errors.Is(err, sagalog.ErrFenced) || errors.Is(err, ErrClosed) // ErrFenced: this node was presumed dead

	d.mu.Lock()
	ownedAt := d.running[id].ownedAt
	// After these errors there is nothing left to run here: the saga has ended, has another run, or does not exist.
	nothingToResume := errors.Is(err, ErrFault) || errors.Is(err, sagalog.ErrTaken) || errors.Is(err, sagalog.ErrNotFound)
	stoppedWhileOwned := err != nil && !ownedAt.IsZero() && !nothingToResume
	if stoppedWhileOwned {
		d.idle[id] = ownedAt
	}
	refused := stoppedWhileOwned && !transient
	if refused {
		d.refused[id] = err
	}
	d.mu.Unlock()

	if refused {
		d.failures.takeovers.Failed(context.Background(), d.Application, id,
			"saga: this process cannot run a saga, and leaves it to others", "saga", id, "error", err)
	}
	if refused || (stoppedWhileOwned && d.isClosing()) {
		d.releaseIdle()
	}

	life := d.dropLife(id)
	if transient || (err != nil && life.skippedByRecovery) {
		d.needsRescan.Store(true)
	}
}

// releaseWithoutRunning releases a saga that was found for recovery, without trying to run it.
func (d *Driver) releaseWithoutRunning(i *machine.Instance) {
	d.mu.Lock()
	if d.running[i.ID] == nil {
		d.idle[i.ID] = i.Updated
	}
	d.mu.Unlock()
	d.releaseIdle()
}

// releaseTimeout is the timeout for one attempt to release sagas.
const releaseTimeout = 5 * time.Second

// releaseIdle releases the idle sagas that this process will not resume, so that other nodes can adopt them. These are
// the refused sagas, or all idle sagas if the driver is closing. The sagas of concurrent callers are released in one
// write.
func (d *Driver) releaseIdle() {
	d.releasing <- struct{}{}
	defer func() { <-d.releasing }()
	batch := map[string]time.Time{}
	d.mu.Lock()
	for id, ownedAt := range d.idle {
		if d.closing || d.refused[id] != nil {
			batch[id] = ownedAt
			delete(d.idle, id)
		}
	}
	d.mu.Unlock()
	store, ok := d.Store.(sagalog.Releaser)
	if !ok || len(batch) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	const task = "release"
	if err := store.Release(ctx, batch); err != nil {
		// The next search finds these sagas and tries to release them again. After Close, other nodes get them when
		// this node's lease expires.
		d.needsRescan.Store(true)
		d.failures.takeovers.Failed(ctx, d.Application, task, "saga: sagas could not be released; other nodes get them later",
			"sagas", len(batch), "error", err)
		return
	}
	d.failures.takeovers.Done(ctx, d.Application, task)
}

// hasRefused reports whether this process has tried and failed to continue a saga.
func (d *Driver) hasRefused(id string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.refused[id] != nil
}

func (d *Driver) forgetRefusal(ctx context.Context, id string) {
	d.mu.Lock()
	delete(d.refused, id)
	d.mu.Unlock()
	d.failures.takeovers.Done(ctx, d.Application, id)
}

// checkReleased reads whether an active saga is released, and stores the result in its Life for Busy. It must be called
// after the instance was read. If another node restarts the saga after this check, the fence then fails, because the
// instance has changed.
func (d *Driver) checkReleased(ctx context.Context, i *machine.Instance) (err error) {
	if store, ok := d.Store.(sagalog.Releaser); ok && i.Live && !d.hasRefused(i.ID) {
		d.Life(i.ID).released, err = store.Released(ctx, i.ID)
	}
	return err
}

// Busy is like Taken, but returns nil for a released saga, which may be taken at once. It is meant for the Resume
// function that is passed to TakeUp.
func (d *Driver) Busy(i *machine.Instance, timeout time.Duration) error {
	if l := d.Life(i.ID); l != nil && l.released {
		return nil
	}
	return Taken(i, timeout)
}

// Taken returns ErrRunning if another process may be running the instance. That is the case if the instance has not
// ended, and was started or resumed no longer than timeout ago.
func Taken(i *machine.Instance, timeout time.Duration) error {
	if i.Live && time.Since(i.Updated) <= timeout {
		return fmt.Errorf("%w, in another process or in one that has died", ErrRunning)
	}
	return nil
}
