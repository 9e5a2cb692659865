package driver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/backlog"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Resume resumes an active saga from its log. Without a Run there was nothing to do, or it has failed, and the Life
// ends.
type Resume func(life context.Context, log *machine.Log, d sagalog.Definition) (*Run, *Saga, error)

// Undoable reports whether a saga in this state may be undone.
type Undoable func(*machine.Instance) bool

// Always is the Undoable of an explicit rollback.
func Always(*machine.Instance) bool { return true }

// UnlessSucceeded is the Undoable of a time-out: the coordinator may have missed a success that the caller has already
// seen.
func UnlessSucceeded(i *machine.Instance) bool {
	return i.Live || i.Status != machine.Succeeded || i.Compensation != ""
}

// TakeUp resumes a saga that is not running and returns how it ends. If ctx ends first, it continues.
func (d *Driver) TakeUp(ctx context.Context, id string, resume Resume) (*Saga, error) {
	life, err := d.Claim(ctx, id)
	if err != nil {
		return nil, err
	}
	log, definition, err := d.Load(ctx, id)
	if err == nil {
		err = d.checkReleased(ctx, log.Instance)
	}
	if err != nil {
		d.endLife(id, err)
		return nil, err
	}
	return inBackground(id, func() (*Saga, error) {
		r, saga, err := resume(life, log, definition)
		if r == nil {
			d.endLife(id, err)
			return saga, d.Explain(id, err)
		}
		<-r.done
		return r.saga, r.err
	}).Wait(ctx)
}

// inBackground runs f in a goroutine, so that its caller can stop waiting, for example during an outage of the log.
func inBackground(id string, f func() (*Saga, error)) *Run {
	r := &Run{ID: id, done: make(chan struct{})}
	go func() {
		defer close(r.done)
		r.saga, r.err = f()
	}()
	return r
}

// Recover continues all sagas that this node was running when it stopped, and with those of nodes that have died, in
// parallel, and looks for more of them from then on.
func (d *Driver) Recover(ctx context.Context, resume Resume) (int, error) {
	d.mu.Lock()
	clear(d.refused) // the engine may have got more code since
	d.mu.Unlock()
	d.failures.takeovers.Clear()
	var own, adopted []*machine.Log
	var ofOwn, ofDead error
	var all sync.WaitGroup
	all.Go(func() {
		if own, ofOwn = d.Store.Interrupted(ctx); ofOwn == nil {
			ofOwn = d.recoverAll(ctx, own, resume)
		} else {
			d.needsRescan.Store(true)
		}
	})
	all.Go(func() { // takes a while if there are any
		adopted, ofDead = d.adopt(ctx)
		if ofDead != nil {
			d.needsRescan.Store(true)
		}
		d.startAdopting(context.WithoutCancel(ctx), resume)
		ofDead = errors.Join(ofDead, d.recoverAll(ctx, adopted, resume))
	})
	all.Wait()
	found := map[string]bool{}
	for _, log := range slices.Concat(own, adopted) { // Interrupted may list one that was just adopted
		found[log.Instance.ID] = true
	}
	return len(found), errors.Join(ofOwn, ofDead)
}

func (d *Driver) recoverAll(ctx context.Context, logs []*machine.Log, resume Resume) error {
	failed := make([]error, len(logs))
	var all sync.WaitGroup
	places := make(chan struct{}, d.Parallel)
	for i, log := range logs {
		places <- struct{}{}
		all.Go(func() {
			defer func() { <-places }()
			failed[i] = d.recoverOne(ctx, log, resume)
		})
	}
	all.Wait()
	return errors.Join(failed...)
}

func (d *Driver) recoverOne(ctx context.Context, log *machine.Log, resume Resume) error {
	id := log.Instance.ID
	if d.hasRefused(id) {
		d.decline(log.Instance)
		return nil
	}
	life, err := d.Claim(ctx, id)
	if errors.Is(err, ErrRunning) { // it has begun since the log was read, or somebody looks whether to resume it
		d.markMissed(id)
		return nil
	}
	if err != nil {
		d.decline(log.Instance)
		return err
	}
	d.markOwned(log.Instance)
	_, err = inBackground(id, func() (*Saga, error) { return nil, d.recoverActive(life, log, resume) }).Wait(ctx)
	return err
}

// markMissed has the driver look for an active saga again if it is left without an end.
func (d *Driver) markMissed(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l := d.running[id]; l != nil {
		l.missed = true
	} else {
		d.needsRescan.Store(true)
	}
}

func (d *Driver) recoverActive(life context.Context, log *machine.Log, resume Resume) error {
	id, listed := log.Instance.ID, log.Instance.Updated
	log, definition, err := d.Load(life, id)
	err = OutageOf(err)
	if err == nil && (!log.Instance.Live || !log.Instance.Updated.Equal(listed)) { // it has ended since, or another engine has taken it
		d.dropLife(id)
		if log.Instance.Live { // the log may still name this node as its owner
			d.needsRescan.Store(true)
		}
		return nil
	}
	var r *Run
	if err == nil {
		r, _, err = resume(life, log, definition)
	}
	if r == nil {
		d.endLife(id, err)
		if errors.Is(err, sagalog.ErrTaken) {
			return nil
		}
		return fmt.Errorf("saga %s is not recovered: %w", id, err)
	}
	select {
	case <-r.Settled:
		return nil
	case <-r.done:
	}
	if errors.Is(r.err, ErrFault) {
		return nil
	}
	return r.err
}

// rejoin stops the logged sagas and begins a new epoch, after another node has considered this one dead and fenced it
// off.
func (d *Driver) rejoin(ctx context.Context) error {
	store, ok := d.Store.(sagalog.Returning)
	if !ok {
		return sagalog.ErrFenced
	}
	d.mu.Lock()
	for _, l := range d.running {
		if !l.unlogged {
			l.stop()
		}
	}
	d.mu.Unlock()
	err := store.Return(ctx)
	if err == nil {
		d.Logger.Warn("saga: this engine was considered dead; it continues the sagas that no other engine has taken over")
	}
	return err
}

// adoptInterval is how often a driver looks for sagas of nodes that have died.
const adoptInterval = 5 * time.Second

func (d *Driver) startAdopting(ctx context.Context, resume Resume) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.stopAdopting != nil || d.closing {
		return
	}
	ctx, d.stopAdopting = context.WithCancel(ctx)
	d.work.Go(func() {
		for Sleep(ctx, adoptInterval) {
			logs, err := d.search(ctx)
			if errors.Is(err, sagalog.ErrFenced) {
				d.failures.log.Failed(ctx, d.Application, searchTask, "saga: this engine is fenced off", "error", err) // for the metrics
				d.Logger.Error("saga: this engine can run nothing any more; start it again", "error", err)
				return
			}
			track(ctx, d.failures.log, d.Application, searchTask, err)
			if len(logs) > 0 { // some may last, and other nodes may die meanwhile
				d.work.Go(func() { track(ctx, d.failures.takeovers, d.Application, "recovery", d.recoverAll(ctx, logs, resume)) })
			}
		}
	})
}

const searchTask = "search"

// track notes the outcome of a task that continues interrupted sagas.
func track(ctx context.Context, f *backlog.Failures, resource, task string, err error) {
	switch {
	case err == nil:
		f.Done(ctx, resource, task)
	case ctx.Err() == nil:
		f.Failed(ctx, resource, task, "saga: interrupted sagas could not be continued", "error", brief(err))
	}
}

// search returns the sagas to resume: those of dead nodes, and this node's own if some may have stopped. The error is
// sagalog.ErrFenced only if the node cannot rejoin.
func (d *Driver) search(ctx context.Context) ([]*machine.Log, error) {
	logs, err := d.adopt(ctx)
	if !errors.Is(err, sagalog.ErrFenced) && d.needsRescan.CompareAndSwap(true, false) {
		own, ownErr := d.Store.Interrupted(ctx)
		err = cmp.Or(err, ownErr)
		logs = append(logs, own...) // a saga that is in both is activated once
	}
	if err != nil {
		d.needsRescan.Store(true)
	}
	if errors.Is(err, sagalog.ErrFenced) {
		return nil, d.rejoin(ctx)
	}
	return logs, err
}

// adopt is Store.Adopt. A node that is frozen in a transaction is no error: a later search gets its sagas.
func (d *Driver) adopt(ctx context.Context) ([]*machine.Log, error) {
	const task = "takeover"
	logs, err := d.Store.Adopt(ctx)
	if errors.Is(err, sagalog.ErrNodeLocked) {
		track(ctx, d.failures.takeovers, d.Application, task, err)
		return logs, nil
	}
	d.failures.takeovers.Done(ctx, d.Application, task)
	return logs, err
}
