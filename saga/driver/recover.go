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

// This file resumes sagas whose run has stopped, for example in a crash. A node is
// one process that runs sagas, and the log names the node that owns each saga. A
// node resumes its own sagas, and adopts those of nodes whose lease has expired.
// Before it runs a saga, it activates the saga (Claim), so that the saga runs only
// once in this process. If it cannot run a saga, it refuses the saga and releases it
// to other nodes. Instance.Live is true until the saga has ended, and
// Instance.Updated changes at every restart.

// Resume is an engine's function that continues a saga from its log. The driver has already activated the saga, and
// life is the context from Claim.
//
// It returns the Run that it has started. If there was nothing to do, or if it fails, it returns a nil Run with the
// saga's state or the error, and the driver makes the saga inactive.
type Resume func(life context.Context, log *machine.Log, d sagalog.Definition) (*Run, *Saga, error)

// Undoable reports whether an instance may be undone in its current state.
type Undoable func(*machine.Instance) bool

// Always is the Undoable for an explicit rollback. It allows the undo of any saga.
func Always(*machine.Instance) bool { return true }

// UnlessSucceeded is the Undoable for a timeout. It protects a saga that has succeeded, because the coordinator may
// have missed a success that the caller has already seen.
func UnlessSucceeded(i *machine.Instance) bool {
	return i.Live || i.Status != machine.Succeeded || i.Compensation != ""
}

// TakeUp activates a saga that is not running in this process, continues it with resume, and waits for its end. If ctx
// ends first, TakeUp returns an error and the saga keeps running.
func (d *Driver) TakeUp(ctx context.Context, id string, resume Resume) (*Saga, error) {
	runCtx, err := d.Claim(ctx, id)
	if err != nil {
		return nil, err
	}
	log, definition, err := d.Load(ctx, id)
	if err != nil {
		d.endLife(id, err)
		return nil, err
	}
	if err := d.checkReleased(ctx, log.Instance); err != nil {
		d.endLife(id, err)
		return nil, err
	}
	return inBackground(id, func() (*Saga, error) {
		r, saga, err := d.resumeFenced(runCtx, id, log, definition, resume)
		if r == nil {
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

// Recover resumes the sagas that this node was running when it last stopped, and in parallel adopts the sagas of dead
// nodes. It returns the number of sagas that it found. It also starts a background search that keeps adopting sagas
// until the driver closes.
func (d *Driver) Recover(ctx context.Context, resume Resume) (int, error) {
	d.mu.Lock()
	clear(d.refused) // More code may have been registered since these sagas were refused.
	d.mu.Unlock()
	d.failures.takeovers.Clear()

	var own, adopted []*machine.Log
	var ownErr, adoptErr error
	var wg sync.WaitGroup
	wg.Go(func() {
		own, ownErr = d.Store.Interrupted(ctx)
		if ownErr == nil {
			ownErr = d.recoverAll(ctx, own, resume)
		} else {
			d.needsRescan.Store(true)
		}
	})
	wg.Go(func() { // Adoption takes a while if there are dead nodes, because it waits for a late heartbeat.
		adopted, adoptErr = d.adopt(ctx)
		if adoptErr != nil {
			d.needsRescan.Store(true)
		}
		d.startAdopting(context.WithoutCancel(ctx), resume)
		adoptErr = errors.Join(adoptErr, d.recoverAll(ctx, adopted, resume))
	})
	wg.Wait()

	found := map[string]bool{}
	for _, log := range slices.Concat(own, adopted) {
		// Interrupted may list a saga that was just adopted, so count each id once.
		found[log.Instance.ID] = true
	}
	return len(found), errors.Join(ownErr, adoptErr)
}

// recoverAll recovers the given sagas, at most Config.Parallel at a time.
func (d *Driver) recoverAll(ctx context.Context, logs []*machine.Log, resume Resume) error {
	errs := make([]error, len(logs))
	var wg sync.WaitGroup
	semaphore := make(chan struct{}, d.Parallel)
	for i, log := range logs {
		semaphore <- struct{}{}
		wg.Go(func() {
			defer func() { <-semaphore }()
			errs[i] = d.recoverOne(ctx, log, resume)
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// recoverOne activates and resumes one saga. It releases the saga instead if this process has refused it before, or is
// closing.
func (d *Driver) recoverOne(ctx context.Context, log *machine.Log, resume Resume) error {
	id := log.Instance.ID
	if d.hasRefused(id) {
		d.releaseWithoutRunning(log.Instance)
		return nil
	}
	runCtx, err := d.Claim(ctx, id)
	if errors.Is(err, ErrRunning) {
		// The saga was started after the log was read, or another caller is checking whether to resume it.
		d.markSkippedByRecovery(id)
		return nil
	}
	if err != nil {
		d.releaseWithoutRunning(log.Instance)
		return err
	}
	d.markOwned(log.Instance)
	_, err = inBackground(id, func() (*Saga, error) { return nil, d.recoverActive(runCtx, log, resume) }).Wait(ctx)
	return err
}

// markSkippedByRecovery records that recovery has skipped a saga because it was active. If that activation ends with an error, or
// has already ended, the driver searches for the saga again.
func (d *Driver) markSkippedByRecovery(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l := d.running[id]; l != nil {
		l.skippedByRecovery = true
	} else {
		d.needsRescan.Store(true)
	}
}

// recoverActive resumes a saga that recoverOne has activated. It reloads the saga
// first, because the listed log may be out of date. It returns when the run has
// stopped, or when Run.Settled is closed, which means that a saga in code has
// replayed its log and continues normally.
func (d *Driver) recoverActive(runCtx context.Context, log *machine.Log, resume Resume) error {
	id := log.Instance.ID
	listedUpdated := log.Instance.Updated
	log, definition, err := d.Load(runCtx, id)
	if err != nil {
		return d.giveUpRecovery(id, OutageOf(err))
	}
	if !log.Instance.Live || !log.Instance.Updated.Equal(listedUpdated) {
		// The saga has ended since it was listed, or another engine has taken it.
		d.dropLife(id)
		if log.Instance.Live { // The log may still name this node as the saga's owner.
			d.needsRescan.Store(true)
		}
		return nil
	}

	r, _, err := resume(runCtx, log, definition)
	if r == nil {
		return d.giveUpRecovery(id, err)
	}
	select {
	case <-r.Settled:
		return nil
	case <-r.done:
	}
	if errors.Is(r.err, ErrFault) { // The saga was resumed, and has ended because of a mistake in its state machine.
		return nil
	}
	return r.err
}

// giveUpRecovery makes a saga inactive after err has kept it from being resumed, and returns the error for Recover. It
// is not an error if another engine has taken the saga.
func (d *Driver) giveUpRecovery(id string, err error) error {
	d.endLife(id, err)
	if errors.Is(err, sagalog.ErrTaken) {
		return nil
	}
	return fmt.Errorf("saga %s is not recovered: %w", id, err)
}

// rejoin lets this node work again after another node has considered it dead and
// fenced it off, so that the log refuses its writes. It stops all logged sagas,
// because other nodes may have adopted them. It then gets a new epoch from the
// store, which is the number that each write checks.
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
	if err := store.Return(ctx); err != nil {
		return err
	}
	d.Logger.Warn("saga: this engine was considered dead; it continues the sagas that no other engine has taken over")
	return nil
}

// adoptInterval is how often a driver looks for sagas of nodes that have died.
const adoptInterval = 5 * time.Second

// startAdopting starts the background loop that searches for sagas to resume, unless the loop is already running or the
// driver is closing.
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
				// This makes the failure visible in the metrics.
				d.failures.log.Failed(ctx, d.Application, searchTask, "saga: this engine is fenced off", "error", err)
				d.Logger.Error("saga: this engine can run nothing any more; start it again", "error", err)
				return
			}
			trackRecoveryTask(ctx, d.failures.log, d.Application, searchTask, err)
			if len(logs) > 0 { // Recover in another goroutine: some sagas may take long, and more nodes may die meanwhile.
				d.work.Go(func() {
					err := d.recoverAll(ctx, logs, resume)
					trackRecoveryTask(ctx, d.failures.takeovers, d.Application, "recovery", err)
				})
			}
		}
	})
}

const searchTask = "search"

// trackRecoveryTask records in f whether a task of recovery has failed or succeeded.
func trackRecoveryTask(ctx context.Context, f *backlog.Failures, resource, task string, err error) {
	switch {
	case err == nil:
		f.Done(ctx, resource, task)
	case ctx.Err() == nil:
		f.Failed(ctx, resource, task, "saga: interrupted sagas could not be continued", "error", truncateError(err))
	}
}

// search returns the sagas to resume. It adopts the sagas of dead nodes, and adds this node's own sagas if needsRescan
// is set. If the node was fenced off, search tries to rejoin, and returns sagalog.ErrFenced only if that is impossible.
func (d *Driver) search(ctx context.Context) ([]*machine.Log, error) {
	logs, err := d.adopt(ctx)
	if !errors.Is(err, sagalog.ErrFenced) && d.needsRescan.CompareAndSwap(true, false) {
		own, ownErr := d.Store.Interrupted(ctx)
		err = cmp.Or(err, ownErr)
		logs = append(logs, own...) // A saga that is in both lists is activated only once.
	}
	if err != nil {
		d.needsRescan.Store(true)
	}
	if errors.Is(err, sagalog.ErrFenced) {
		return nil, d.rejoin(ctx)
	}
	return logs, err
}

// adopt calls Store.Adopt, but only logs sagalog.ErrNodeLocked instead of returning it. That error means that a node is
// frozen inside a database transaction, and a later search will get its sagas.
func (d *Driver) adopt(ctx context.Context) ([]*machine.Log, error) {
	const task = "takeover"
	logs, err := d.Store.Adopt(ctx)
	if errors.Is(err, sagalog.ErrNodeLocked) {
		trackRecoveryTask(ctx, d.failures.takeovers, d.Application, task, err)
		return logs, nil
	}
	if errors.Is(err, sagalog.ErrOrphanScan) {
		d.failures.takeovers.Failed(ctx, d.Application, task,
			"saga: sagas without an owner cannot be found; all others are recovered", "error", err)
		return logs, nil
	}
	d.failures.takeovers.Done(ctx, d.Application, task)
	return logs, err
}
