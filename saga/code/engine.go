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

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file starts and restarts sagas. A restart continues a saga in a new run, to
// go forward or to undo it. It begins with a batch, which is one atomic write to the
// log. A saga has halted if its function has returned an error from Halt. It has
// then ended with the status Unknown, without being undone, and Forward can continue
// it. A batch's field Again lists the rows of steps that are to run once more, and
// Done lists finished rows.

// Engine holds the registered programs (sagas written as Go functions), and starts, resumes and undoes their instances.
// An instance is one saga in the log. Engine is safe for concurrent use.
type Engine struct {
	*driver.Driver

	mu       sync.Mutex
	programs map[string]*Program // by name@version
	// waiting holds the runs that are waiting for a signal, by the ID of the saga to which it is sent.
	waiting map[string][]listener
	// watchOnce starts the background checks for signals from other processes and for unread signals, at the first
	// Register.
	watchOnce sync.Once
	// signalChecks holds the ended sagas that still have to be checked for unread signals, by ID.
	signalChecks map[string]signalCheck
	// handling holds the IDs of the sagas whose OnUnreadSignal is running. Each holds one of handlerSlots.
	handling     map[string]bool
	handlerSlots chan struct{}
	// warnedWaits records the waits that checkDeadline has already warned about, by program and name.
	warnedWaits sync.Map
}

// New returns an Engine.
func New(d *driver.Driver) *Engine {
	return &Engine{
		Driver: d, programs: map[string]*Program{}, waiting: map[string][]listener{}, signalChecks: map[string]signalCheck{},
		handling: map[string]bool{}, handlerSlots: make(chan struct{}, maxHandlers),
	}
}

// Program is one version of a saga's function. It is the form of a saga.Flow without type parameters.
type Program struct {
	Name, Version string
	// Timeout limits the duration of each instance. Zero means Config.Timeout.
	Timeout time.Duration
	// Input and Output are the types of the function's input and result.
	Input, Output reflect.Type
	// Run calls the function with a pointer to a value of type Input, and returns its result as JSON. It is nil if the
	// function is not registered in this process.
	Run func(c *Context, in any) (string, error)
	// OnUnreadSignal is the handler from saga.Flow.OnUnreadSignal, or nil.
	OnUnreadSignal func(ctx context.Context, s sagalog.Signal) error
	// HandBack and InheritSignals are as in saga.Flow.
	HandBack       []string
	InheritSignals bool
	// outerHandBack has the HandBack of the outer programs whose handler this nested program uses. See within.
	outerHandBack []string
	// id is the ID of the program's definition in the store.
	id string
}

// Key returns "name@version", which identifies the program.
func (p *Program) Key() string { return p.Name + "@" + p.Version }

// Register adds a program to the engine, and stores its definition in the log.
func (e *Engine) Register(ctx context.Context, p *Program) error {
	switch {
	case p.Name == "" || p.Version == "" || len(p.Key()) > 100 || strings.ContainsAny(p.Key(), "#:"):
		return fmt.Errorf("saga: register %q, version %q: want a name and a version, 99 bytes at most together, without the characters # and : in them", p.Name, p.Version)
	case len(p.HandBack) > 0 && p.OnUnreadSignal == nil:
		return fmt.Errorf("saga: register %s: HandBack needs a handler; set OnUnreadSignal", p.Key())
	case len(p.Version) > 16:
		return fmt.Errorf("saga: register %q, version %q: want a version of 16 bytes at most", p.Name, p.Version)
	case p.Timeout < 0:
		return fmt.Errorf("saga: register %q: Timeout %v: want more than 0", p.Name, p.Timeout)
	case p.Timeout == 0:
		p.Timeout = e.Timeout
	}
	if err := exactjson.CheckType(p.Output); err != nil {
		return fmt.Errorf("saga: register %s: its result: %w", p.Key(), err)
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
	e.watchOnce.Do(func() {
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

// programFor returns the program for a stored definition. If the program is not registered in this process, it returns a
// placeholder whose Run is nil.
func (e *Engine) programFor(d sagalog.Definition) *Program {
	if p := e.program(d.Name); p != nil {
		return p
	}
	name, _, _ := strings.Cut(d.Name, "@")
	return &Program{Name: name, Version: d.Version, id: d.ID, Timeout: e.Timeout}
}

// Able returns an error if this process does not have the code of a definition.
func (e *Engine) Able(d sagalog.Definition) error { return e.checkRegistered(e.programFor(d), d.ID) }

// TimeoutOf returns the timeout of a definition's sagas.
func (e *Engine) TimeoutOf(d sagalog.Definition) time.Duration { return e.programFor(d).Timeout }

// checkRegistered returns ErrNotRegistered if p is a placeholder without code. id names the saga in the error's text.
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

// Keys in an instance's start and end parameters: the saga's input and result as JSON, and its start time.
const (
	codeIn   = "in"
	codeOut  = "out"
	codeTime = "at" // milliseconds since 1970
)

// Shown converts a saga's log to the driver.Saga that is returned to the application.
func (e *Engine) Shown(log *machine.Log, d sagalog.Definition) *driver.Saga {
	return sagaState(log.Instance, log.Rows, e.programFor(d))
}

func sagaState(i *machine.Instance, rows []*machine.Row, p *Program) *driver.Saga {
	return &driver.Saga{ID: i.ID, Machine: p.Key(), BusinessKey: i.BusinessKey, Status: i.Status, Compensation: i.Compensation,
		Failure: i.Failure, Variables: i.EndParams, States: history.New(rows).Rows(), Running: i.Live}
}

// Start starts a saga of the program with the given key, with the JSON input in. It returns when the start is in the
// log, and the saga continues in the background.
func (e *Engine) Start(ctx context.Context, key, in string, o driver.StartOptions) (*driver.Run, error) {
	fail := func(err error) error { return fmt.Errorf("saga: start %s: %w", key, err) }
	p := e.program(key)
	if p == nil {
		return nil, fail(fmt.Errorf("%w; give it to Engine.Register", driver.ErrNotRegistered))
	}
	id, life, err := e.Begin(txlabel.Key.With(ctx, o.BusinessKey), key, true /* logged */, p.Timeout) // life is the context of the run
	if err != nil {
		return nil, fail(err)
	}
	inst := e.newInstance(p, id, in)
	inst.BusinessKey = o.BusinessKey
	if utf8.RuneCountInString(o.BusinessKey) > history.KeyColumn { // The key does not fit into its column.
		inst.StartParams[history.FullKey] = o.BusinessKey
	}
	r := e.newRun(p, inst, nil)
	r.startedSaga = true

	startCtx, release := driver.WhileStarting(life, ctx)
	defer release()
	err = e.First(startCtx, &machine.Batch{Insert: inst}, true /* logged */)
	if errors.Is(err, sagalog.ErrUnanswered) { // The write may have succeeded. The run checks that before it does anything.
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
	e.recordInputDecoding(inst, in, p.Input)
	return inst
}

// launch executes r in the background. unanswered is the error of the saga's first write if the outcome of that write
// is unknown, and otherwise nil.
func (e *Engine) launch(life context.Context, r *run, unanswered error) *driver.Run {
	run := e.Run(life, r.inst.ID, unanswered, func() error { return r.execute(life) },
		func() *driver.Saga { return sagaState(r.inst, r.history.Rows(), r.program) })
	run.Settled = r.replayed
	return run
}

// Resume restarts a saga during recovery. It implements driver.Resume. The Run's Settled channel is closed when the
// replay has reached the end of the log, so Recover does not have to wait for the saga to end.
func (e *Engine) Resume(life context.Context, log *machine.Log, d sagalog.Definition) (*driver.Run, *driver.Saga, error) {
	resume := e.resumeWith(func(log *machine.Log, _ *Program) (*machine.Batch, error) {
		return restartBatch(log.Instance), nil
	})
	return resume(life, log, d)
}

// Forward continues a saga. If the saga has halted, the step that failed last runs again.
func (e *Engine) Forward(ctx context.Context, id string) (*driver.Saga, error) {
	return e.TakeUp(ctx, id, e.resumeWith(func(log *machine.Log, p *Program) (*machine.Batch, error) {
		return e.forwardBatch(ctx, log, p)
	}))
}

// Commit handles a coordinator's commit request. It is like Forward, except that a saga whose rollback has begun is
// returned unchanged.
func (e *Engine) Commit(ctx context.Context, id string) (*driver.Saga, error) {
	return e.TakeUp(ctx, id, e.resumeWith(func(log *machine.Log, p *Program) (*machine.Batch, error) {
		if driver.InRollback(log.Instance) {
			return nil, driver.Taken(log.Instance, p.Timeout) // ErrRunning if another process may be running it, and otherwise nil
		}
		return e.forwardBatch(ctx, log, p)
	}))
}

// forwardBatch returns the batch that restarts a saga for Forward (see operationBatch). It fails if the function has
// already reacted to the failure of the step to retry, for example by running a fallback step. The saga is then left
// unchanged, and can still be undone.
func (e *Engine) forwardBatch(ctx context.Context, log *machine.Log, p *Program) (*machine.Batch, error) {
	b, err := e.operationBatch(log, p, false /* undo */)
	if err != nil {
		return nil, err
	}
	if b == nil || len(b.Again) == 0 { // there is no step to retry
		return b, nil
	}
	if _, err := e.replayTo(ctx, log, p, b.Again[0]); err != nil {
		return nil, err
	}
	return b, nil
}

// replayTo replays a saga up to the step in the row reopened, which is about to run once more. It fails if the log has
// later actions that the function reaches only after that step's failure.
func (e *Engine) replayTo(ctx context.Context, log *machine.Log, p *Program, reopened *machine.Row) (*run, error) {
	r := e.newRun(p, log.Instance, log.Rows)
	if err := r.checkReplay(ctx); err != nil {
		return nil, fmt.Errorf("%w; if the function came there because %q had failed, the saga can only be undone", err, reopened.Name)
	}
	return r, nil
}

// Compensate undoes a saga. If this process is running the saga, Compensate interrupts it. Otherwise it restarts the
// saga to undo it, provided that may returns true for the instance.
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
		}
		// The run ended before it saw the request, so restart the saga to undo it.
	}
	return e.TakeUp(ctx, id, e.resumeWith(func(log *machine.Log, p *Program) (*machine.Batch, error) {
		if !may(log.Instance) {
			return nil, nil
		}
		return e.operationBatch(log, p, true /* undo */)
	}))
}

// CompensateExcept continues undoing a saga after an operator has undone one step by hand. step is the ID of that
// step's row, and the step's last compensation must have failed. That compensation is logged as successful.
func (e *Engine) CompensateExcept(ctx context.Context, id, step string) (*driver.Saga, error) {
	return e.TakeUp(ctx, id, e.resumeWith(func(log *machine.Log, p *Program) (*machine.Batch, error) {
		undone := history.New(log.Rows).Undo(&machine.Row{ID: step})
		if undone == nil || !undone.Finished() || undone.Status == machine.Succeeded {
			return nil, fmt.Errorf("%w: no compensation of the step %s has failed", machine.ErrDenied, step)
		}
		b, err := e.operationBatch(log, p, true /* undo */)
		if err != nil {
			return nil, err
		}
		if b == nil {
			return nil, nil
		}
		undone.Status = machine.Succeeded
		undone.Ended = log.Instance.Updated
		b.Done = append(b.Done, undone)
		return b, nil
	}))
}

// resumeWith returns a driver.Resume that calls makeBatch, writes the restart batch that it returns, and runs the saga.
// If makeBatch returns a nil batch, there is nothing to do, and the saga is returned unchanged.
func (e *Engine) resumeWith(makeBatch func(*machine.Log, *Program) (*machine.Batch, error)) driver.Resume {
	return func(life context.Context, log *machine.Log, d sagalog.Definition) (*driver.Run, *driver.Saga, error) {
		id := log.Instance.ID
		p := e.programFor(d)
		if err := e.checkRegistered(p, id); err != nil {
			return nil, nil, err
		}
		b, err := makeBatch(log, p)
		if err != nil {
			return nil, nil, fmt.Errorf("saga %s: %w", id, err)
		}
		if b == nil {
			return nil, sagaState(log.Instance, log.Rows, p), nil
		}
		if err := e.RequireFence(id); err != nil {
			return nil, nil, err
		}
		if err := e.restart(life, p, b); err != nil {
			return nil, nil, fmt.Errorf("saga %s: %w", id, err)
		}

		r := e.newRun(p, log.Instance, log.Rows)
		for _, row := range b.Done { // resolved by an operator
			r.ReportCorrected(life, row)
		}
		return e.launch(life, r, nil), nil, nil
	}
}

// restart writes the batch that restarts an instance. If the instance was to continue forward, but the log has a
// request to undo it, restart changes the batch so that the instance is undone instead.
func (e *Engine) restart(ctx context.Context, p *Program, b *machine.Batch) error {
	i := b.Restart
	if i.Compensation == "" {
		e.TransactionOf(i, p.Key(), true /* logged */).UnlessUndoRequested(b)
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

// operationBatch returns the batch that restarts an instance, either to continue it or, if undo is true, to undo it. It
// updates log in memory accordingly. For a halted saga that continues, the batch reopens the step that failed last. The
// batch is nil if there is nothing to do.
func (e *Engine) operationBatch(log *machine.Log, p *Program, undo bool) (*machine.Batch, error) {
	i := log.Instance
	if err := e.Busy(i, p.Timeout); err != nil {
		return nil, err
	}
	var again []*machine.Row
	switch {
	case i.Compensation == machine.Succeeded: // already undone
		return nil, nil
	case undo:
		i.Compensation = machine.Running
		if i.Live {
			i.Status = machine.Failed
			i.Failure = driver.RollbackRequested()
		}
	case i.Compensation != "":
		return nil, fmt.Errorf("%w: it is being undone; call Compensate to continue", machine.ErrDenied)
	case !i.Live && i.Status != machine.Unknown: // ended, and not merely halted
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

// restartBatch marks the instance as running, gives it a later Updated time, and returns the batch that logs this.
// Updated serves as a fencing token: once the batch is written, the log rejects the writes of any earlier run.
func restartBatch(i *machine.Instance) *machine.Batch {
	b := &machine.Batch{Restart: i, Before: i.Updated}
	i.Updated = time.Now().UTC().Truncate(time.Millisecond)
	i.Live = true
	if !i.Updated.After(b.Before) {
		i.Updated = b.Before.Add(time.Millisecond)
	}
	return b
}
