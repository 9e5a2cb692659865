package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file takes a saga from a run that may still be alive in another process.
//
// A run's writes do not change Instance.Updated, so a restart cannot tell whether the log has changed since it was
// read. For example, the owner may have begun to compensate, and a restart that is based on the earlier read would go
// forward over an undone step. So the instance is fenced first, which makes the owner's writes fail, and is read again
// afterwards. Recovery needs no fence for a top-level saga, because this node already owns it.

// errNotFenced tells TakeUp to fence the saga, to read it again, and to call its Resume function once more.
var errNotFenced = errors.New("the saga must be fenced before its restart")

// RequireFence must be called by a Resume function when it has decided to restart the saga, before it changes anything.
// The function must return the error. So an operation that is refused, or has nothing to do, does not stop the owner.
func (d *Driver) RequireFence(id string) error {
	if l := d.Life(id); l != nil && l.needsFence {
		return errNotFenced
	}
	return nil
}

// resumeFenced calls resume for a saga that TakeUp has activated and read. If resume wants to restart a saga that has
// not ended, resumeFenced fences the saga, and calls resume again with a new read. It makes the saga inactive if no run
// has started.
func (d *Driver) resumeFenced(ctx context.Context, id string, log *machine.Log, definition sagalog.Definition, resume Resume) (*Run, *Saga, error) {
	read := *log.Instance // resume changes the log in memory.
	life := d.Life(id)
	life.needsFence = read.Live
	r, saga, err := resume(ctx, log, definition)
	fenced := errors.Is(err, errNotFenced)
	if fenced {
		life.needsFence = false
		log, definition, err = d.Log().fence(ctx, read, nil)
		if err == nil {
			r, saga, err = resume(ctx, log, definition)
		}
	}
	if r == nil {
		d.endLife(id, err)
		if fenced { // The owner's run may have been stopped, so recovery must continue the saga.
			d.needsRescan.Store(true)
		}
	}
	return r, saga, err
}

// LoadNested reads a nested instance in order to continue or undo it. An earlier run of its parent may still be running
// it, so an instance that has not ended is fenced first. parent is nil if the parent is not logged.
func (l Log) LoadNested(ctx context.Context, id string, parent *machine.Instance) (*machine.Log, sagalog.Definition, error) {
	log, definition, err := l.Load(ctx, id)
	if err != nil || !log.Instance.Live {
		return log, definition, err
	}
	return l.fence(ctx, *log.Instance, parent)
}

// fence makes all later writes of an instance's current run fail, and then reads the instance. It returns
// sagalog.ErrTaken if another run was faster. An instance that has ended in the meantime needs no fence.
func (l Log) fence(ctx context.Context, i machine.Instance, parent *machine.Instance) (*machine.Log, sagalog.Definition, error) {
	b := &machine.Batch{Restart: &i, Before: i.Updated, FenceOnly: true, Guard: parent}
	i.Updated = i.Updated.Add(time.Millisecond) // The smallest change, so that a timeout that has passed stays passed.
	writeErr := l.Write(ctx, b)
	if writeErr != nil && !errors.Is(writeErr, sagalog.ErrTaken) {
		return nil, sagalog.Definition{}, writeErr
	}
	log, definition, err := l.Load(ctx, i.ID)
	if err != nil {
		return nil, definition, err
	}
	if log.Instance.Live && (writeErr != nil || !log.Instance.Updated.Equal(i.Updated)) {
		return nil, definition, fmt.Errorf("saga %s: %w", i.ID, sagalog.ErrTaken)
	}
	return log, definition, nil
}

// GuardNested makes a batch that starts or restarts a nested instance fail if another run has taken its parent. That run
// may already have found that the nested saga never began. timeout is the timeout of the top-level saga.
//
// The check can cost a start one more statement. A saga is taken from a living node only after its timeout, so a start
// goes without the check during the first half of the timeout.
func (t Transaction) GuardNested(b *machine.Batch, parent *machine.Instance, timeout time.Duration) {
	if b.Restart != nil || b.Insert != nil && time.Since(t.ownedSince(t.Root)) > timeout/2 {
		b.Guard = parent
	}
}

// ownedSince returns the time at which this node has started or restarted an active saga, or zero.
func (d *Driver) ownedSince(id string) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l := d.running[id]; l != nil {
		return l.ownedAt
	}
	return time.Time{}
}
