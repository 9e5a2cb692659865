package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// markOwned notes that the log has an active saga as this node's to run.
func (d *Driver) markOwned(i *machine.Instance) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l := d.running[i.ID]; l != nil { // nested sagas have no Life of their own
		l.ownedAt = i.Updated
		delete(d.idle, i.ID)
	}
}

// endLife ends a Life after the saga's last call has returned. If err has stopped the saga, the driver either looks
// for it again later or releases it to other nodes.
func (d *Driver) endLife(id string, err error) {
	transient := IsOutage(err) || errors.Is(err, sagalog.ErrFenced) || errors.Is(err, ErrClosed)
	d.mu.Lock()
	held := d.running[id].ownedAt
	stopped := err != nil && !held.IsZero() && !errors.Is(err, ErrFault) && !errors.Is(err, sagalog.ErrTaken) &&
		!errors.Is(err, sagalog.ErrNotFound)
	if stopped {
		d.idle[id] = held
	}
	refused := stopped && !transient
	if refused {
		d.refused[id] = err
	}
	d.mu.Unlock()
	if refused {
		d.failures.takeovers.Failed(context.Background(), d.Application, id,
			"saga: this process cannot run a saga, and leaves it to others", "saga", id, "error", err)
	}
	if refused || stopped && d.isClosing() {
		d.releaseIdle()
	}
	if l := d.dropLife(id); transient || err != nil && l.missed {
		d.needsRescan.Store(true)
	}
}

// decline releases a saga that the log offers for recovery, without trying to run it.
func (d *Driver) decline(i *machine.Instance) {
	d.mu.Lock()
	if d.running[i.ID] == nil {
		d.idle[i.ID] = i.Updated
	}
	d.mu.Unlock()
	d.releaseIdle()
}

// releaseTimeout bounds one attempt to release sagas.
const releaseTimeout = 5 * time.Second

// releaseIdle releases the idle sagas that this process will not resume. Concurrent callers share one write.
func (d *Driver) releaseIdle() {
	d.releasing <- struct{}{}
	defer func() { <-d.releasing }()
	batch := map[string]time.Time{}
	d.mu.Lock()
	for id, held := range d.idle {
		if d.closing || d.refused[id] != nil {
			batch[id] = held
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
		d.needsRescan.Store(true) // the next search finds and declines them; after Close the node's lease expires
		d.failures.takeovers.Failed(ctx, d.Application, task, "saga: sagas could not be released; other nodes get them later",
			"sagas", len(batch), "error", err)
		return
	}
	d.failures.takeovers.Done(ctx, d.Application, task)
}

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

// checkReleased finds out for Busy whether an active saga is released. It must follow the read of the instance, so that
// Batch.Restart fails if another node takes the saga in between.
func (d *Driver) checkReleased(ctx context.Context, i *machine.Instance) (err error) {
	if store, ok := d.Store.(sagalog.Releaser); ok && i.Live && !d.hasRefused(i.ID) {
		d.Life(i.ID).released, err = store.Released(ctx, i.ID)
	}
	return err
}

// Busy is Taken for the Resume of TakeUp, which may take a released saga at once.
func (d *Driver) Busy(i *machine.Instance, timeout time.Duration) error {
	if l := d.Life(i.ID); l != nil && l.released {
		return nil
	}
	return Taken(i, timeout)
}

// Taken returns ErrRunning for an instance that another process may be running.
func Taken(i *machine.Instance, timeout time.Duration) error {
	if i.Live && time.Since(i.Updated) <= timeout {
		return fmt.Errorf("%w, in another process or in one that has died", ErrRunning)
	}
	return nil
}
