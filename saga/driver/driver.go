package driver

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/internal/pause"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Driver keeps the sagas that run in this process. It may be used concurrently.
type Driver struct {
	Config
	// settles is whether the safeguard SettledSagas of preset 2 is on.
	settles bool
	// rows counts the runs of states.
	rows atomic.Uint64
	// needsRescan: errors of the log may have left sagas of this node that nobody runs.
	needsRescan atomic.Bool
	// branchesPausedUntil is when coordinators are asked about branches again; nil if they have always answered.
	branchesPausedUntil atomic.Pointer[time.Time]
	// board is the Store, if it keeps notices.
	board sagalog.NoticeBoard
	// noticesMissed: notices of signals may have expired unread.
	noticesMissed atomic.Bool
	failures      failures
	reports       reports
	endWatch      endWatch
	// stopObserving removes the log's backlog from the metrics.
	stopObserving func()

	mu sync.Mutex
	// definitions never change once they are in the log.
	definitions map[string]sagalog.Definition
	running     map[string]*Life
	// stopAdopting ends the search for sagas of nodes that die; nil if there is none.
	stopAdopting    context.CancelFunc
	closing, closed bool
	// refused is why this process could not continue sagas that have not ended.
	refused map[string]error
	// idle has Life.ownedAt of this node's sagas that have stopped without an end.
	idle map[string]time.Time
	// releasing is the lock of releaseIdle.
	releasing chan struct{}
	// park is closed when closing begins.
	park chan struct{}
	// work are the goroutines of the driver and its engines.
	work sync.WaitGroup
}

// Life is the state of a saga while it is active: while this process runs it.
type Life struct {
	// Undo is closed when the saga is to be undone from where it is, because of Cause.
	Undo  chan struct{}
	Cause *machine.Failure
	stop  context.CancelFunc
	done  chan struct{}
	// unlogged: nobody could continue it.
	unlogged bool
	// missed: Recover has found the sagan active. Whoever has activated it may not continue it.
	missed bool
	// ownedAt is the Instance.Updated with which this node got the saga; zero if it has not.
	ownedAt time.Time
	// released: TakeUp found that no node runs it.
	released bool
	// atMaxBranches: its transaction takes no more branches.
	atMaxBranches atomic.Bool
	// err is why the saga has stopped without an end.
	err error
}

// New returns a Driver.
func New(ctx context.Context, cfg Config) (*Driver, error) {
	if err := cfg.applyDefaults(); err != nil {
		return nil, err
	}
	settles, err := cfg.settlesSagas()
	if err != nil {
		return nil, err
	}
	d := &Driver{Config: cfg, settles: settles, definitions: map[string]sagalog.Definition{}, running: map[string]*Life{},
		refused: map[string]error{}, idle: map[string]time.Time{}, releasing: make(chan struct{}, 1), park: make(chan struct{})}
	if store, ok := d.Store.(sagalog.Releaser); ok {
		store.AdoptExcept(d.hasRefused)
	}
	if store, ok := d.Store.(sagalog.Owner); ok {
		store.OnOrphan(func(i *machine.Instance) {
			d.Logger.Warn("saga: resuming a saga that an earlier release has left without an owner",
				"saga", i.ID, "business_key", i.BusinessKey, "last_resumed", i.Updated)
		})
	}
	d.board, _ = d.Store.(sagalog.NoticeBoard)
	d.failures = newFailures(d.Logger)
	d.reports = reports{unsent: map[string]report{}}
	d.stopObserving = func() {}
	d.rows.Store(uint64(rand.Uint32())) // apart from other drivers
	// A driver that has just ended may have given ids of this millisecond to rows of the sagas that this one continues.
	for opened := time.Now().UnixMilli(); time.Now().UnixMilli() == opened; {
		if !Sleep(ctx, 100*time.Microsecond) {
			return nil, context.Cause(ctx)
		}
	}
	return d, nil
}

// SettlesSagas reports whether the engine behaves as preset 2 says. See Config.Preset.
func (d *Driver) SettlesSagas() bool { return d.settles }

// closeGrace is how long Close waits for cancelled calls to return, and for their sagas to be released.
const closeGrace = time.Second

// Close refuses new sagas and waits for those that run, and for the work of Background.
// When ctx ends first, they are stopped where they are. Each unfinished saga is released
// as soon as it has no call in flight.
func (d *Driver) Close(ctx context.Context) error {
	d.mu.Lock()
	if !d.closing {
		close(d.park)
		d.work.Go(d.releaseIdle)
	}
	d.closing = true
	if d.stopAdopting != nil {
		d.stopAdopting()
	}
	d.mu.Unlock()
	done := make(chan struct{})
	go func() { defer close(done); d.work.Wait() }()
	var err error
	select {
	case <-done:
	case <-ctx.Done():
		err = fmt.Errorf("saga: stopped while sagas were running; Recover goes on with them: %w", context.Cause(ctx))
	}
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

// Parked is closed when the driver begins to close: a saga that only waits stops then.
func (d *Driver) Parked() <-chan struct{} { return d.park }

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

// Background runs f, which ends when the driver closes.
func (d *Driver) Background(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closing {
		d.work.Go(f)
	}
}

// Every calls f at an interval until the driver begins to close, or f returns false. Each call is bounded in time.
func (d *Driver) Every(ctx context.Context, interval time.Duration, f func(ctx context.Context) bool) {
	d.Background(func() {
		ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
		defer stop()
		go func() { // also ends a read that hangs
			select {
			case <-d.park:
				stop()
			case <-ctx.Done():
			}
		}()
		for more := true; more && Sleep(ctx, interval); {
			pause.Point(ctx, interval)
			round, cancel := context.WithTimeout(ctx, maxRound)
			more = f(round)
			cancel()
		}
	})
}

// maxRound bounds a round of background work, so that it outlives no dead connection.
const maxRound = 5 * time.Minute

// Unmarshal decodes JSON for application code, as Config.FloatNumbers says.
func (d *Driver) Unmarshal(data []byte, into any) error {
	if d.FloatNumbers {
		return exactjson.UnmarshalFloats(data, into)
	}
	return exactjson.Unmarshal(data, into)
}

// Definition reads what a saga runs.
func (d *Driver) Definition(ctx context.Context, id string) (sagalog.Definition, error) {
	d.mu.Lock()
	known, ok := d.definitions[id]
	d.mu.Unlock()
	if ok {
		return known, nil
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

// Load reads an instance and what it runs.
func (d *Driver) Load(ctx context.Context, id string) (*machine.Log, sagalog.Definition, error) {
	log, err := d.Store.Load(ctx, id)
	if err != nil {
		return nil, sagalog.Definition{}, err
	}
	definition, err := d.DefinitionOf(ctx, log.Instance)
	return log, definition, err
}

// DefinitionOf reads what an instance runs.
func (d *Driver) DefinitionOf(ctx context.Context, i *machine.Instance) (sagalog.Definition, error) {
	definition, err := d.Definition(ctx, i.MachineID)
	if errors.Is(err, sagalog.ErrNotFound) { // which would say that there is no such saga
		err = fmt.Errorf("saga %s: %w: %s", i.ID, errUndefined, i.MachineID)
	}
	return definition, err
}

// Instance is that of sagalog.SignalReader, for any store.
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

// Signals returns the pending signals of instances: at least those with the given names.
func (d *Driver) Signals(ctx context.Context, ids, names []string) ([]*machine.Row, error) {
	if store, ok := d.Store.(sagalog.SignalReader); ok && store.ReadsSignalsFor(d.Store) {
		return store.SignalsNamed(ctx, ids, names)
	}
	return d.Store.Signals(ctx, ids)
}

var errUndefined = errors.New("its definition is not in the log")

// Claim activates an instance, so that it is driven once in this process. The context is
// the run's: it has the values of ctx, such as a trace, and ends with the driver.
func (d *Driver) Claim(ctx context.Context, id string) (context.Context, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closing {
		return nil, ErrClosed
	}
	if d.running[id] != nil {
		return nil, fmt.Errorf("saga %s: %w", id, ErrRunning)
	}
	of, stop := context.WithCancel(context.WithoutCancel(ctx))
	d.running[id] = &Life{stop: stop, done: make(chan struct{}), Undo: make(chan struct{})}
	d.work.Add(1)
	return of, nil
}

// dropLife makes a saga inactive.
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

// Explain adds to an ErrRunning why this process could not continue the saga itself, if it has tried.
func (d *Driver) Explain(id string, err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if why := d.refused[id]; why != nil && errors.Is(err, ErrRunning) {
		return fmt.Errorf("%w; this process could not go on with it: %w", err, why)
	}
	return err
}

// Life returns the state of an active saga, or nil.
func (d *Driver) Life(id string) *Life {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.running[id]
}

// Ended waits until this process has stopped running a saga. The error is why it has
// stopped without an end.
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
