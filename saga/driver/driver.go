package driver

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/saga/internal/pause"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Driver keeps track of the sagas that run in this process. Each saga.Engine has one Driver, which its two engines
// share. It is safe for concurrent use.
//
// A saga is active while this process runs it, and then has a [Life]. A node is one
// process that runs sagas on the log, and the log names the node that owns each
// running saga. If a run stops before its saga has ended, the driver either resumes
// the saga later or releases it, so that another node can adopt it.
type Driver struct {
	Config
	// rowCounter is the counter that makes the ids from RowID unique.
	rowCounter atomic.Uint64
	// needsRescan is set when this node may own sagas that are not running, for example after an error of the log. The
	// next search then lists the node's own sagas too.
	needsRescan atomic.Bool
	// branchesPausedUntil is the end of the latest branchPause. It is nil if the coordinator has always responded.
	branchesPausedUntil atomic.Pointer[time.Time]
	// noticeBoard is the Store if it supports notices, and nil otherwise. A notice
	// is a task that is stored in the log for any node to carry out, such as a
	// request to undo a saga.
	noticeBoard sagalog.NoticeBoard
	// noticesMissed is set when the notices of signals may have expired before this node read them.
	noticesMissed atomic.Bool
	failures      failures
	reports       reportQueue
	endWatch      endWatch
	// stopObserving removes the log's backlog from the metrics.
	stopObserving func()

	mu sync.Mutex
	// definitions caches definitions by id. A definition never changes once it is in the log.
	definitions map[string]sagalog.Definition
	// running holds the active sagas, by id.
	running map[string]*Life
	// stopAdopting stops the background search for the sagas of dead nodes. It is nil until Recover starts the search.
	stopAdopting context.CancelFunc
	// closing is set when Close is called. closed is set when Close has stopped waiting for the running sagas.
	closing, closed bool
	// refused maps the id of each unfinished saga that this process could not continue to the error that stopped it.
	refused map[string]error
	// idle holds the sagas that this node owns but that have stopped before their end. It maps each id to the saga's
	// last Life.ownedAt.
	idle map[string]time.Time
	// releasing is a semaphore that serializes the calls of releaseIdle.
	releasing chan struct{}
	// closingCh is closed when Close is called. See Parked.
	closingCh chan struct{}
	// work counts the active sagas and the background goroutines, for which Close waits.
	work sync.WaitGroup
}

// Life holds the in-memory state of an active saga, that is, of a saga that this process is running. Claim creates it,
// and it is removed when the run stops. A nested saga has no Life of its own.
type Life struct {
	// Undo is closed when the saga is asked to stop going forward and to undo its steps. Cause is the reason for that
	// request.
	Undo  chan struct{}
	Cause *machine.Failure
	// stop cancels the context of the run.
	stop context.CancelFunc
	// done is closed when the saga stops being active.
	done chan struct{}
	// unlogged is set if the saga is not written to the log, so that no other run could continue it.
	unlogged bool
	// skippedByRecovery is set if recovery skipped the saga because it was already active. The caller that activated the saga may
	// fail to continue it, and the driver must then search for it again.
	skippedByRecovery bool
	// ownedAt is the value of Instance.Updated with which this node became the saga's owner. It is zero if the node has
	// not become the owner.
	ownedAt time.Time
	// released is set if TakeUp found that the saga is released, which means that no node runs it.
	released bool
	// needsFence is set while TakeUp works with a read that another run may have outdated. See RequireFence.
	needsFence bool
	// atMaxBranches is set once the coordinator has refused a branch because the transaction has too many.
	atMaxBranches atomic.Bool
	// err is the error that stopped the run, or nil. It may be read after done is closed.
	err error
}

// New returns a Driver.
func New(ctx context.Context, cfg Config) (*Driver, error) {
	if err := cfg.applyDefaults(); err != nil {
		return nil, err
	}
	d := &Driver{
		Config:      cfg,
		definitions: map[string]sagalog.Definition{},
		running:     map[string]*Life{},
		refused:     map[string]error{},
		idle:        map[string]time.Time{},
		releasing:   make(chan struct{}, 1),
		closingCh:   make(chan struct{}),
	}
	if store, ok := d.Store.(sagalog.Releaser); ok {
		store.AdoptExcept(d.hasRefused)
	}
	if store, ok := d.Store.(sagalog.Owner); ok {
		store.OnOrphan(func(i *machine.Instance) {
			d.Logger.Warn("saga: resuming a saga that an earlier release has left without an owner",
				"saga", i.ID, "business_key", i.BusinessKey, "last_resumed", i.Updated)
		})
	}
	d.noticeBoard, _ = d.Store.(sagalog.NoticeBoard)
	d.failures = newFailures(d.Logger)
	d.reports = reportQueue{unsent: map[string]endReport{}}
	d.stopObserving = func() {}
	d.rowCounter.Store(uint64(rand.Uint32())) // A random start keeps the row ids apart from the ids of other drivers.

	// Wait for the next millisecond. Row ids contain the time, and a driver that has just closed may have used ids of
	// this millisecond in the sagas that this driver will continue.
	opened := time.Now().UnixMilli()
	for time.Now().UnixMilli() == opened {
		if !Sleep(ctx, 100*time.Microsecond) {
			return nil, context.Cause(ctx)
		}
	}
	return d, nil
}

// closeGrace is how long Close waits for cancelled calls to return, and for their sagas to be released.
const closeGrace = time.Second

// Close refuses new sagas, and waits for the running sagas and for the functions passed to Background. If ctx ends
// first, Close cancels the sagas at their current step. Each unfinished saga is released to other nodes as soon as it
// has no call in flight.
func (d *Driver) Close(ctx context.Context) error {
	d.mu.Lock()
	if !d.closing {
		close(d.closingCh)
		d.work.Go(d.releaseIdle)
	}
	d.closing = true
	if d.stopAdopting != nil {
		d.stopAdopting()
	}
	d.mu.Unlock()

	// Let the running sagas finish for as long as ctx allows.
	done := make(chan struct{})
	go func() {
		defer close(done)
		d.work.Wait()
	}()
	var err error
	select {
	case <-done:
	case <-ctx.Done():
		err = fmt.Errorf("saga: stopped while sagas were running; Recover goes on with them: %w", context.Cause(ctx))
	}

	// Cancel the sagas that are still running, and give them a moment to stop.
	d.mu.Lock()
	d.closed = true
	for _, l := range d.running {
		l.stop()
	}
	d.mu.Unlock()
	select {
	case <-done:
	case <-time.After(closeGrace):
	}

	d.removeAcknowledgedOnClose()
	d.stopObserving()
	d.failures.clear()
	return err
}

// Parked returns a channel that is closed when the driver begins to close. A saga that is only waiting for a timer or
// signal stops at that point, so that it does not delay Close.
func (d *Driver) Parked() <-chan struct{} { return d.closingCh }

func (d *Driver) isClosing() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.closing
}

// Closed reports whether the driver has closed.
func (d *Driver) Closed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.closed
}

// Background runs f in a goroutine for which Close waits, so f must return when the driver closes. If the driver is
// already closing, f is not run.
func (d *Driver) Background(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closing {
		d.work.Go(f)
	}
}

// UntilClosing is like Background. The context of f has the values of ctx, and ends when the driver begins to close.
func (d *Driver) UntilClosing(ctx context.Context, f func(context.Context)) {
	d.Background(func() {
		ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
		defer stop()
		go func() { // Cancelling the context on Close also interrupts a read that hangs.
			select {
			case <-d.closingCh:
				stop()
			case <-ctx.Done():
			}
		}()
		f(ctx)
	})
}

// Every calls f periodically in the background, until f returns false or the driver begins to close. Each call has a
// timeout of maxRound.
func (d *Driver) Every(ctx context.Context, interval time.Duration, f func(ctx context.Context) bool) {
	d.UntilClosing(ctx, func(ctx context.Context) {
		for Sleep(ctx, interval) {
			pause.Point(ctx, interval)
			round, cancel := context.WithTimeout(ctx, maxRound)
			more := f(round)
			cancel()
			if !more {
				return
			}
		}
	})
}

// maxRound is the timeout for one round of background work. It keeps a dead connection from blocking that work forever.
const maxRound = 5 * time.Minute

// Definition returns the definition with the given id, from the cache or else from the log.
func (d *Driver) Definition(ctx context.Context, id string) (sagalog.Definition, error) {
	d.mu.Lock()
	cached, ok := d.definitions[id]
	d.mu.Unlock()
	if ok {
		return cached, nil
	}
	found, err := d.Store.ByID(ctx, id)
	if err != nil {
		return found, fmt.Errorf("saga: %w", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.definitions[id] = found
	return found, nil
}

// Load reads an instance, its rows and its definition from the log.
func (d *Driver) Load(ctx context.Context, id string) (*machine.Log, sagalog.Definition, error) {
	log, err := d.Store.Load(ctx, id)
	if err != nil {
		return nil, sagalog.Definition{}, err
	}
	definition, err := d.DefinitionOf(ctx, log.Instance)
	return log, definition, err
}

// DefinitionOf returns the definition that an instance runs.
func (d *Driver) DefinitionOf(ctx context.Context, i *machine.Instance) (sagalog.Definition, error) {
	definition, err := d.Definition(ctx, i.MachineID)
	if errors.Is(err, sagalog.ErrNotFound) { // Callers would take ErrNotFound to mean that the saga does not exist.
		err = fmt.Errorf("saga %s: %w: %s", i.ID, errUndefined, i.MachineID)
	}
	return definition, err
}

// Instance reads an instance from the log. If the store is a sagalog.SignalReader, Instance avoids loading the rows,
// and only the fields that this interface promises are certain to be set.
func (d *Driver) Instance(ctx context.Context, id string) (*machine.Instance, error) {
	if store, ok := d.Store.(sagalog.SignalReader); ok && store.ReadsSignalsFor(d.Store) {
		return store.Instance(ctx, id)
	}
	log, err := d.Store.Load(ctx, id)
	if err != nil {
		return nil, err
	}
	return log.Instance, nil
}

// Signals returns the undelivered signals of the given instances that have one of the given names. Depending on the
// store, it may return signals with other names too.
func (d *Driver) Signals(ctx context.Context, ids, names []string) ([]*machine.Row, error) {
	if store, ok := d.Store.(sagalog.SignalReader); ok && store.ReadsSignalsFor(d.Store) {
		return store.SignalsNamed(ctx, ids, names)
	}
	return d.Store.Signals(ctx, ids)
}

var errUndefined = errors.New("its definition is not in the log")

// Claim activates a saga by giving it a Life, so that this process runs the saga only once at a time. It fails with
// ErrRunning if the saga is already active, and with ErrClosed if the driver is closing.
//
// It returns the context for the run. That context has the values of ctx, such as a trace, but not its cancellation: it
// ends when the driver stops the saga.
func (d *Driver) Claim(ctx context.Context, id string) (context.Context, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closing {
		return nil, ErrClosed
	}
	if d.running[id] != nil {
		return nil, fmt.Errorf("saga %s: %w", id, ErrRunning)
	}
	runCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	d.running[id] = &Life{stop: stop, done: make(chan struct{}), Undo: make(chan struct{})}
	d.work.Add(1)
	return runCtx, nil
}

// dropLife makes a saga inactive, wakes the callers of Ended, and returns the saga's Life.
func (d *Driver) dropLife(id string) *Life {
	d.mu.Lock()
	defer d.work.Done()
	defer d.mu.Unlock()
	l := d.running[id]
	l.stop()
	close(l.done)
	delete(d.running, id)
	return l
}

// Explain adds detail to an ErrRunning. If this process has tried and failed to continue the saga, the result also
// wraps the error of that attempt. Other errors are returned unchanged.
func (d *Driver) Explain(id string, err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if refusal := d.refused[id]; refusal != nil && errors.Is(err, ErrRunning) {
		return fmt.Errorf("%w; this process could not go on with it: %w", err, refusal)
	}
	return err
}

// Life returns the state of an active saga, or nil.
func (d *Driver) Life(id string) *Life {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.running[id]
}

// Ended waits until this process has stopped running a saga, and returns the error of the run. It returns nil at once
// if the saga is not active.
func (d *Driver) Ended(ctx context.Context, id string) error {
	l := d.Life(id)
	if l == nil {
		return nil
	}
	select {
	case <-l.done:
		return l.err
	case <-ctx.Done():
		return fmt.Errorf("saga %s goes on: %w", id, context.Cause(ctx))
	}
}
