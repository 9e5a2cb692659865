package saga

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/saga/code"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/saga/statelang"
	"github.com/qiao-tx/qiao/saga/states"
)

// Engine runs sagas. It may be used concurrently.
type Engine struct {
	driver *driver.Driver
	states *states.Engine
	code   *code.Engine
}

// Open returns an Engine, and registers it with the Coordinator if there is one. Give the engine its services and
// sagas, then call [Engine.Recover].
func Open(ctx context.Context, cfg Config) (*Engine, error) {
	d, err := driver.New(ctx, cfg)
	if err != nil {
		return nil, err
	}
	e := &Engine{driver: d, states: states.New(d), code: code.New(d)}
	if store, ok := d.Store.(sagalog.Selective); ok {
		store.AdoptOnly(e.canRun)
	}
	if cfg.Coordinator != nil {
		if err := cfg.Coordinator.RegisterResource(ctx, resource{e}); err != nil {
			return nil, fmt.Errorf("saga: %w", err)
		}
	}
	d.WatchNotices(ctx, engines{e})
	return e, nil
}

// canRun reports whether this process can run a definition.
func (e *Engine) canRun(ctx context.Context, id string) bool {
	d, err := e.driver.Definition(ctx, id)
	switch {
	case err != nil:
	case d.Tenant != e.driver.Tenant:
		err = fmt.Errorf("it is of the tenant %s", d.Tenant)
	case d.Type == sagalog.Code:
		err = e.code.Able(d)
	default:
		err = e.states.Able(ctx, d)
	}
	if err != nil {
		e.driver.Logger.Debug("saga: this process cannot run a saga of a dead node, and leaves it to others", "definition", id, "error", err)
	}
	return err == nil
}

// engines implements driver.Engines and driver.FollowUps.
type engines struct{ e *Engine }

func (n engines) CanRun(ctx context.Context, definition string) bool {
	return n.e.canRun(ctx, definition)
}

func (n engines) Wake(id string) bool { return n.e.code.Wake(id) }

func (n engines) RetryUndo(ctx context.Context, log *machine.Log) error {
	seen := log.Instance
	d, err := n.e.driver.DefinitionOf(ctx, seen)
	if err != nil {
		return err
	}
	if seen.Compensation == "" {
		return n.e.code.RetryInDoubt(ctx, seen)
	}
	_, err = n.e.undoHere(ctx, seen.ID, d, nil, func(i *machine.Instance) bool { return i.Updated.Equal(seen.Updated) })
	return err
}

func (n engines) CheckSignals(ctx context.Context, i *machine.Instance, notice machine.Notice) {
	n.e.code.CheckSignals(ctx, i, notice)
}

func (n engines) Undo(ctx context.Context, request machine.Notice) error {
	_, d, err := n.e.driver.Load(ctx, request.Instance)
	if err == nil {
		_, err = n.e.carryOut(ctx, request.Instance, d, request.Kind)
	}
	return err
}

// Close refuses new sagas and waits for those that run. When ctx ends first, they are stopped where they are: an engine
// on the same log continues them. It does not wait for sagas in code that wait for a time or a signal.
//
// Close returns within a second of the end of ctx, even if a step ignores its context.
// Unfinished sagas with no call in flight are released to other nodes, so close the
// engine before its store.
func (e *Engine) Close(ctx context.Context) error {
	err := e.driver.Close(ctx)
	e.code.ReportUnread(ctx)
	return err
}

// Define parses a state machine and stores it. A saga keeps the definition that it began with. An invalid text yields a
// *statelang.Error that lists every mistake.
func (e *Engine) Define(ctx context.Context, text []byte) (*statelang.Machine, error) {
	return e.states.Define(ctx, text)
}

// Func makes a function the method of a service: its arguments come from the
// state's Input, its result goes to Output. It may take a context first and
// return an error last. Arguments and the result go through encoding/json unless
// their types are JSON's own.
func (e *Engine) Func(service, method string, fn any) error {
	return e.states.Func(service, method, fn)
}

// Service makes the exported methods of a value those of a service, under their own names and with a lower-case first
// letter, as Java writes them.
func (e *Engine) Service(name string, value any) error { return e.states.Service(name, value) }

// Register gives the engine code that it can run. Several versions of one name may
// be there: keep the old one until its sagas have ended. It writes a definition
// named name@version to the store.
func (e *Engine) Register(ctx context.Context, flows ...Registrable) error {
	for _, f := range flows {
		if err := e.code.Register(ctx, f.program()); err != nil {
			return err
		}
	}
	return nil
}

// Start runs a state machine to its end. A failed service is not an error: check the Saga's Status. An error means that
// the saga did not begin, that the machine has a mistake (ErrFault, with the Saga), or that its end is not known yet.
// If ctx ends first, the saga continues.
func (e *Engine) Start(ctx context.Context, name string, params map[string]any, o StartOptions) (*Saga, error) {
	r, err := e.StartAsync(ctx, name, params, o)
	if err != nil {
		return nil, err
	}
	return r.Wait(ctx)
}

// StartAsync starts a state machine, and returns when its first row is in the log. After an error that wraps
// sagalog.ErrUnanswered the saga may have begun, and then continues: retry only with a BusinessKey. After any other
// error it has not begun.
func (e *Engine) StartAsync(ctx context.Context, name string, params map[string]any, o StartOptions) (*Run, error) {
	return e.states.Start(ctx, name, params, o)
}

// Signal sends a signal to a saga in code, in this process or another, for a present or later [Await]. When it returns,
// the signal is in the log; it is delivered once. The payload is encoded as JSON.
//
// The error is [ErrEnded] if the saga has ended or is being undone. A saga can also end after it has accepted a signal
// and before it waits for it. [Flow.OnUnreadSignal] then gets the signal; without that the engine logs a warning, and
// [Engine.List] shows it.
func (e *Engine) Signal(ctx context.Context, id, name string, payload any, o SignalOptions) error {
	return e.code.Signal(ctx, id, name, payload, o)
}

// SignalByKey is [Engine.Signal] for the saga with a business key. If that saga has not started yet, the signal waits in
// the log for it. So a wrong key is no error: [Engine.EarlySignals] lists the signals that are still waiting.
func (e *Engine) SignalByKey(ctx context.Context, businessKey, name string, payload any, o SignalOptions) error {
	return e.code.SignalByKey(ctx, businessKey, name, payload, o)
}

// Get returns a saga as the log has it.
func (e *Engine) Get(ctx context.Context, id string) (*Saga, error) {
	log, d, err := e.driver.Load(ctx, id)
	if err != nil {
		return nil, err
	}
	return e.shown(log, d)
}

func (e *Engine) shown(log *machine.Log, d sagalog.Definition) (*Saga, error) {
	if d.Type == sagalog.Code {
		return e.code.Shown(log, d), nil
	}
	return e.states.Shown(log, d)
}

// ByBusinessKey returns the saga that was started with a business key.
func (e *Engine) ByBusinessKey(ctx context.Context, key string) (*Saga, error) {
	log, err := e.driver.Store.ByBusinessKey(ctx, e.driver.Tenant, key)
	if err != nil {
		return nil, err
	}
	d, err := e.driver.DefinitionOf(ctx, log.Instance)
	if err != nil {
		return nil, err
	}
	return e.shown(log, d)
}

// Wait returns a saga once it has ended. While another process runs it the error is
// ErrRunning.
func (e *Engine) Wait(ctx context.Context, id string) (*Saga, error) {
	if err := e.driver.Ended(ctx, id); err != nil {
		return nil, err
	}
	s, err := e.Get(ctx, id)
	if err == nil && s.Running {
		return nil, e.driver.Explain(id, fmt.Errorf("saga %s: %w, in another process or in one that was stopped", id, ErrRunning))
	}
	return s, err
}

// awaitEnd is Wait for a saga that any process may run, and that may move between them.
func (e *Engine) awaitEnd(ctx context.Context, id string) (*Saga, error) {
	_ = e.driver.Ended(ctx, id) // if it has stopped here without an end, it continues elsewhere
	for {
		s, err := e.Get(ctx, id)
		if err != nil || !s.Running {
			return s, err
		}
		if err := e.driver.AwaitEnd(ctx, id); err != nil {
			return nil, err
		}
	}
}

// Forward continues a saga that has not succeeded: the state that failed runs again. params replace variables. A saga
// that has succeeded is returned as it is.
func (e *Engine) Forward(ctx context.Context, id string, params map[string]any) (*Saga, error) {
	_, d, err := e.driver.Load(ctx, id)
	switch {
	case err != nil:
		return nil, err
	case d.Type != sagalog.Code:
		return e.states.Forward(ctx, id, params, false)
	case len(params) > 0:
		return nil, noParameters(id)
	}
	return e.code.Forward(ctx, id)
}

func noParameters(id string) error {
	return fmt.Errorf("saga %s: a saga in code takes no parameters when it continues; send it a Signal", id)
}

// SkipAndForward continues a saga after the state that failed, as if that state had not been there: it is marked SK in
// the log.
func (e *Engine) SkipAndForward(ctx context.Context, id string, params map[string]any) (*Saga, error) {
	_, d, err := e.driver.Load(ctx, id)
	if err != nil {
		return nil, err
	}
	if d.Type == sagalog.Code {
		return nil, fmt.Errorf("saga %s: %w: a saga in code cannot skip a step", id, machine.ErrDenied)
	}
	return e.states.Forward(ctx, id, params, true)
}

// Recover resumes, in parallel, the sagas that this node was running when it stopped and those of dead nodes. Call it
// when the engine has all its services and code. From then on the engine also takes over from nodes that die.
//
// It returns the number of sagas when the state machines among them have ended, or when ctx ends; they continue then.
// It does not wait for the end of sagas in code, which may take days. The error names the sagas that could not be
// resumed.
func (e *Engine) Recover(ctx context.Context) (int, error) {
	return e.driver.Recover(ctx, func(life context.Context, log *machine.Log, d sagalog.Definition) (*Run, *Saga, error) {
		if d.Type == sagalog.Code {
			return e.code.Resume(life, log, d)
		}
		return e.states.Resume(life, log, d)
	})
}
