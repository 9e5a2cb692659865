package code

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Engine runs sagas in code. It may be used concurrently.
type Engine struct {
	*driver.Driver

	mu       sync.Mutex
	programs map[string]*Program // by name@version
	// waiting are the instances that wait for a signal.
	waiting map[string]listener
	// watching starts the poller for signals from other processes.
	watching sync.Once
	// ended are the sagas whose unread signals have yet to be looked for, by their ids.
	ended map[string]signalCheck
	// warnedWaits has the waits that were reported as too long, by program and name.
	warnedWaits sync.Map
}

// New returns an Engine.
func New(d *driver.Driver) *Engine {
	return &Engine{Driver: d, programs: map[string]*Program{}, waiting: map[string]listener{}, ended: map[string]signalCheck{}}
}

// Program is a function in one version.
type Program struct {
	Name, Version string
	// Timeout bounds an instance. Zero means Config.Timeout.
	Timeout time.Duration
	// Input is the type of its input.
	Input reflect.Type
	// Run takes a pointer to an Input and returns JSON. It is nil if this process does not have the function.
	Run func(c *Context, in any) (string, error)
	// OnUnreadSignal is that of saga.Flow.
	OnUnreadSignal func(ctx context.Context, s sagalog.Signal) error
	id             string
}

// Key is the name with the version.
func (p *Program) Key() string { return p.Name + "@" + p.Version }

// Register makes a program known to the engine, and to the store.
func (e *Engine) Register(ctx context.Context, p *Program) error {
	switch {
	case p.Name == "" || p.Version == "" || len(p.Key()) > 100 || strings.ContainsAny(p.Key(), "#:"):
		return fmt.Errorf("saga: register %q, version %q: want a name and a version, 99 bytes at most together, without the characters # and : in them", p.Name, p.Version)
	case len(p.Version) > 16:
		return fmt.Errorf("saga: register %q, version %q: want a version of 16 bytes at most", p.Name, p.Version)
	case p.Timeout < 0:
		return fmt.Errorf("saga: register %q: Timeout %v: want more than 0", p.Name, p.Timeout)
	case p.Timeout == 0:
		p.Timeout = e.Timeout
	}
	content, err := json.Marshal(map[string]string{"Name": p.Name, "Version": p.Version, "Language": "Go"})
	if err != nil {
		return err
	}
	now := time.Now()
	d, err := e.Store.Define(ctx, sagalog.Definition{ID: sagalog.NewID(now), Name: p.Key(), Tenant: e.Tenant, App: e.Application,
		Version: p.Version, Content: string(content), Type: sagalog.Code, Created: now.Truncate(time.Millisecond)})
	if err != nil {
		return fmt.Errorf("saga: register %s: %w", p.Key(), err)
	}
	p.id = d.ID
	e.watching.Do(func() {
		e.watchSignals(ctx)
		e.watchEnded(ctx)
	})
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.programs[p.Key()] != nil {
		return fmt.Errorf("saga: register %s: it is registered already", p.Key())
	}
	e.programs[p.Key()] = p
	return nil
}

func (e *Engine) program(key string) *Program {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.programs[key]
}

// defined returns the program of a definition, which this process may not have.
func (e *Engine) defined(d sagalog.Definition) *Program {
	if p := e.program(d.Name); p != nil {
		return p
	}
	name, _, _ := strings.Cut(d.Name, "@")
	return &Program{Name: name, Version: d.Version, id: d.ID, Timeout: e.Timeout}
}

// Able returns an error if this process does not have the code of a definition.
func (e *Engine) Able(d sagalog.Definition) error { return e.checkRegistered(e.defined(d), d.ID) }

// TimeoutOf returns the time-out of a definition's sagas.
func (e *Engine) TimeoutOf(d sagalog.Definition) time.Duration { return e.defined(d).Timeout }

// checkRegistered fails if the code is not there.
func (e *Engine) checkRegistered(p *Program, id string) error {
	if p.Run != nil {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	var versions []string
	for _, other := range e.programs {
		if other.Name == p.Name {
			versions = append(versions, other.Version)
		}
	}
	return fmt.Errorf("saga %s of %s began with version %s, registered are %q: %w; register that version too, until its sagas have ended",
		id, p.Name, p.Version, versions, driver.ErrNotRegistered)
}

// Keys of the parameters in the log.
const (
	codeIn   = "in"
	codeOut  = "out"
	codeTime = "at" // milliseconds since 1970
)

// Shown returns a saga as its log has it.
func (e *Engine) Shown(log *machine.Log, d sagalog.Definition) *driver.Saga {
	return outcome(log.Instance, log.Rows, e.defined(d))
}

func outcome(i *machine.Instance, rows []*machine.Row, p *Program) *driver.Saga {
	return &driver.Saga{ID: i.ID, Machine: p.Key(), BusinessKey: i.BusinessKey, Status: i.Status, Compensation: i.Compensation,
		Failure: i.Failure, Variables: i.EndParams, States: history.New(rows).Rows(), Running: i.Live}
}

// Start begins a saga; it is in the log when Start returns.
func (e *Engine) Start(ctx context.Context, key, in string, o driver.StartOptions) (*driver.Run, error) {
	fail := func(err error) error { return fmt.Errorf("saga: start %s: %w", key, err) }
	p := e.program(key)
	if p == nil {
		return nil, fail(fmt.Errorf("%w; give it to Engine.Register", driver.ErrNotRegistered))
	}
	id, life, err := e.Begin(txlabel.Key.With(ctx, o.BusinessKey), key, true, p.Timeout)
	if err != nil {
		return nil, fail(err)
	}
	inst := e.newInstance(p, id, in)
	inst.BusinessKey = o.BusinessKey
	if utf8.RuneCountInString(o.BusinessKey) > history.KeyColumn {
		inst.StartParams[history.FullKey] = o.BusinessKey
	}
	r := e.newRun(p, inst, nil)
	r.first = true
	starting, started := driver.WhileStarting(life, ctx)
	defer started()
	err = e.First(starting, &machine.Batch{Insert: inst}, true)
	if errors.Is(err, sagalog.ErrUnanswered) {
		e.launch(life, r, err)
		return nil, fail(fmt.Errorf("saga %s goes on if it has begun: %w", id, err))
	}
	if err != nil {
		return nil, fail(err)
	}
	return e.launch(life, r, nil), nil
}

func (e *Engine) newInstance(p *Program, id, in string) *machine.Instance {
	now := time.Now().UTC().Truncate(time.Millisecond)
	inst := &machine.Instance{ID: id, MachineID: p.id, Tenant: e.Tenant, Started: now, Updated: now, Status: machine.Running, Live: true,
		StartParams: map[string]any{codeIn: in, codeTime: now.UnixMilli()}}
	e.noteInput(inst, in, p.Input)
	return inst
}

func (e *Engine) launch(life context.Context, r *run, unanswered error) *driver.Run {
	run := e.Run(life, r.inst.ID, unanswered, func() error { return r.run(life) },
		func() *driver.Saga { return outcome(r.inst, r.h.Rows(), r.program) })
	run.Settled = r.replayed
	return run
}

// Resume is the driver.Resume for recovery. The Run is settled when the replay has reached the end of the log.
func (e *Engine) Resume(life context.Context, log *machine.Log, d sagalog.Definition) (*driver.Run, *driver.Saga, error) {
	return e.resume(func(log *machine.Log, _ *Program) (*machine.Batch, error) { return restartBatch(log.Instance), nil })(life, log, d)
}

// Forward runs the step of a saga that failed last again, and continues.
func (e *Engine) Forward(ctx context.Context, id string) (*driver.Saga, error) {
	return e.TakeUp(ctx, id, e.resume(func(log *machine.Log, p *Program) (*machine.Batch, error) { return e.forwardBatch(ctx, log, p) }))
}

// Commit is Forward for a coordinator. It returns a saga that is in its rollback as it is.
func (e *Engine) Commit(ctx context.Context, id string) (*driver.Saga, error) {
	return e.TakeUp(ctx, id, e.resume(func(log *machine.Log, p *Program) (*machine.Batch, error) {
		if driver.InRollback(log.Instance) {
			return nil, driver.Taken(log.Instance, p.Timeout)
		}
		return e.forwardBatch(ctx, log, p)
	}))
}

// forwardBatch is operationBatch for Forward. It fails if the function has acted on the failure of the step to retry;
// the saga then stays as it is, and can be undone.
func (e *Engine) forwardBatch(ctx context.Context, log *machine.Log, p *Program) (*machine.Batch, error) {
	b, err := e.operationBatch(log, p, false)
	if err != nil || b == nil || len(b.Again) == 0 {
		return b, err
	}
	if _, err := e.replayTo(ctx, log, p, b.Again[0]); err != nil {
		return nil, err
	}
	return b, nil
}

// replayTo replays a saga up to the step that is to run again.
func (e *Engine) replayTo(ctx context.Context, log *machine.Log, p *Program, again *machine.Row) (*run, error) {
	r := e.newRun(p, log.Instance, log.Rows)
	if err := r.checkReplay(ctx); err != nil {
		return nil, fmt.Errorf("%w; if the function came there because %q had failed, the saga can only be undone", err, again.Name)
	}
	return r, nil
}

// Compensate undoes a saga, also one that is running, if it may be undone.
func (e *Engine) Compensate(ctx context.Context, id string, may driver.Undoable) (*driver.Saga, error) {
	if e.UndoRunning(id, driver.RollbackRequested()) {
		if err := e.Ended(ctx, id); err != nil {
			return nil, err
		}
		log, d, err := e.Load(ctx, id)
		if err != nil {
			return nil, err
		}
		if log.Instance.Compensation != "" {
			return e.Shown(log, d), nil
		} // it has ended before it heard of it
	}
	return e.TakeUp(ctx, id, e.resume(func(log *machine.Log, p *Program) (*machine.Batch, error) {
		if !may(log.Instance) {
			return nil, nil
		}
		return e.operationBatch(log, p, true)
	}))
}

// CompensateExcept undoes a saga of which an operator has undone a step by hand whose compensation had failed. The step
// is named by the id of its row.
func (e *Engine) CompensateExcept(ctx context.Context, id, step string) (*driver.Saga, error) {
	return e.TakeUp(ctx, id, e.resume(func(log *machine.Log, p *Program) (*machine.Batch, error) {
		undone := history.New(log.Rows).Undo(&machine.Row{ID: step})
		if undone == nil || !undone.Finished() || undone.Status == machine.Succeeded {
			return nil, fmt.Errorf("%w: no compensation of the step %s has failed", machine.ErrDenied, step)
		}
		b, err := e.operationBatch(log, p, true)
		if err == nil && b != nil {
			undone.Status, undone.Ended = machine.Succeeded, log.Instance.Updated
			b.Done = append(b.Done, undone)
		}
		return b, err
	}))
}

// resume returns a driver.Resume that writes the batch of begin and runs the saga. A nil batch means that nothing is to
// be done.
func (e *Engine) resume(begin func(*machine.Log, *Program) (*machine.Batch, error)) driver.Resume {
	return func(life context.Context, log *machine.Log, d sagalog.Definition) (*driver.Run, *driver.Saga, error) {
		id, p := log.Instance.ID, e.defined(d)
		if err := e.checkRegistered(p, id); err != nil {
			return nil, nil, err
		}
		b, err := begin(log, p)
		if err == nil && b == nil {
			return nil, outcome(log.Instance, log.Rows, p), nil
		}
		if err == nil {
			err = e.restart(life, p, b)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("saga %s: %w", id, err)
		}
		r := e.newRun(p, log.Instance, log.Rows)
		for _, row := range b.Done { // resolved by an operator
			r.ReportCorrected(life, row)
		}
		return e.launch(life, r, nil), nil, nil
	}
}

// restart writes the batch that restarts an instance. One that would go forward is undone instead if that was requested.
func (e *Engine) restart(ctx context.Context, p *Program, b *machine.Batch) error {
	i := b.Restart
	if i.Compensation == "" {
		e.TransactionOf(i, p.Key(), true).UnlessUndoRequested(b)
	}
	err := e.Log().Write(ctx, b)
	if !errors.Is(err, sagalog.ErrUndoRequested) {
		return err
	}
	e.UndoRunning(i.ID, driver.RollbackRequested())
	i.Status = machine.Failed
	i.Compensation = machine.Running
	i.Failure = driver.RollbackRequested()
	b.Unless = nil
	b.Again = nil
	return e.Log().Write(ctx, b)
}

// operationBatch returns the batch that restarts an instance to go forward or to be undone, or nil if nothing is to be
// done.
func (e *Engine) operationBatch(log *machine.Log, p *Program, undo bool) (*machine.Batch, error) {
	i := log.Instance
	if err := e.Busy(i, p.Timeout); err != nil {
		return nil, err
	}
	var again []*machine.Row
	switch {
	case i.Compensation == machine.Succeeded:
		return nil, nil
	case undo:
		i.Compensation = machine.Running
		if i.Live {
			i.Status = machine.Failed
			i.Failure = driver.RollbackRequested()
		}
	case i.Compensation != "":
		return nil, fmt.Errorf("%w: it is being undone; call Compensate to continue", machine.ErrDenied)
	case !i.Live && i.Status != machine.Unknown:
		return nil, nil
	default:
		i.Status = machine.Running
		if r := history.LastFailed(log.Rows); r != nil && !i.Live {
			reopen(r)
			again = append(again, r)
		}
	}
	b := restartBatch(i)
	b.Again = again
	return b, nil
}

// restartBatch gives an instance a new Updated, which fences off the writes of any earlier run.
func restartBatch(i *machine.Instance) *machine.Batch {
	b := &machine.Batch{Restart: i, Before: i.Updated}
	i.Updated, i.Live = time.Now().UTC().Truncate(time.Millisecond), true
	if !i.Updated.After(b.Before) {
		i.Updated = b.Before.Add(time.Millisecond)
	}
	return b
}
