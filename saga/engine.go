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

// Engine runs sagas of both kinds: state machines in Seata's JSON language, and Go functions ("sagas in code"). It
// records their progress in a log, so that they can continue after a crash. It is safe for concurrent use.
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
		store.AdoptOnly(e.canRun) // Take over the sagas of dead nodes only if this process can run them.
	}
	if cfg.Coordinator != nil {
		if err := cfg.Coordinator.RegisterResource(ctx, resource{e}); err != nil {
			return nil, fmt.Errorf("saga: %w", err)
		}
	}
	d.WatchNotices(ctx, noticeHandler{e})
	return e, nil
}

// canRun reports whether this process can run sagas of the definition with the given ID. The definition must belong to
// the engine's tenant, and its code or services must be registered.
func (e *Engine) canRun(ctx context.Context, definitionID string) bool {
	if err := e.checkCanRun(ctx, definitionID); err != nil {
		e.driver.Logger.Debug("saga: this process cannot run a saga of a dead node, and leaves it to others", "definition", definitionID, "error", err)
		return false
	}
	return true
}

// checkCanRun returns the reason why this process cannot run sagas of the definition, or nil if it can.
func (e *Engine) checkCanRun(ctx context.Context, definitionID string) error {
	d, err := e.driver.Definition(ctx, definitionID)
	if err != nil {
		return err
	}
	if d.Tenant != e.driver.Tenant {
		return fmt.Errorf("it is of the tenant %s", d.Tenant)
	}
	if d.Type == sagalog.Code {
		return e.code.Able(d)
	}
	return e.states.Able(ctx, d)
}

// noticeHandler implements driver.Engines. The driver calls it to act on notices, which are tasks stored in the log,
// such as a request to undo a saga.
type noticeHandler struct{ e *Engine }

func (n noticeHandler) CanRun(ctx context.Context, definition string) bool {
	return n.e.canRun(ctx, definition)
}

func (n noticeHandler) Wake(id string) bool { return n.e.code.Wake(id) }

func (n noticeHandler) RetryUndo(ctx context.Context, log *machine.Log) error {
	instance := log.Instance
	d, err := n.e.driver.DefinitionOf(ctx, instance)
	if err != nil {
		return err
	}
	if instance.Compensation == "" { // The saga itself was not undone. Retry only the undo of steps that failed with an unknown outcome.
		return n.e.code.RetryInDoubt(ctx, instance)
	}
	// Retry the compensation only if the saga has not been updated since log was read.
	isUnchanged := func(i *machine.Instance) bool { return i.Updated.Equal(instance.Updated) }
	_, err = n.e.undoLocally(ctx, instance.ID, d, nil, isUnchanged)
	return err
}

func (n noticeHandler) CheckSignals(ctx context.Context, i *machine.Instance, notice machine.Notice) {
	n.e.code.CheckSignals(ctx, i, notice)
}

func (n noticeHandler) Undo(ctx context.Context, request machine.Notice) error {
	_, d, err := n.e.driver.Load(ctx, request.Instance)
	if err != nil {
		return err
	}
	_, err = n.e.executeUndoRequest(ctx, request.Instance, d, request.Kind)
	return err
}

// Close refuses new sagas and waits for the running sagas to end. It does not wait for sagas in code that are waiting
// for a timer or a signal. If ctx ends first, the remaining sagas are stopped, and an engine on the same log continues
// them later.
//
// Close returns within a second after ctx ends, even if a step ignores its context. It releases unfinished sagas that
// have no call in flight to other nodes. That needs the store, so close the engine before you close its store.
func (e *Engine) Close(ctx context.Context) error {
	err := e.driver.Close(ctx)
	e.code.ReportUnread(ctx)
	return err
}

// Define parses the definition of a state machine and stores it. A saga that has already started keeps the definition
// that it started with. If the text is invalid, the error is a *statelang.Error that lists every mistake.
func (e *Engine) Define(ctx context.Context, text []byte) (*statelang.Machine, error) {
	return e.states.Define(ctx, text)
}

// Func registers fn as a method of a service that state machines can call. fn gets its arguments from the state's
// Input, and its result goes to the state's Output. It may take a context as its first parameter, and return an error
// as its last result. Arguments and the result are converted with encoding/json, unless they already have plain JSON
// types.
func (e *Engine) Func(service, method string, fn any) error {
	return e.states.Func(service, method, fn)
}

// Service registers all exported methods of value as methods of the named service, as Func does. Each method is
// available under its Go name, such as "Reserve", and in Java's style with a lower-case first letter, "reserve".
func (e *Engine) Service(name string, value any) error { return e.states.Service(name, value) }

// Register adds sagas in code to the engine, and writes a definition named name@version to the store for each. Several
// versions of one name may be registered. Keep an old version registered until all its sagas have ended.
func (e *Engine) Register(ctx context.Context, flows ...Registrable) error {
	for _, f := range flows {
		if err := e.code.Register(ctx, f.program()); err != nil {
			return err
		}
	}
	return nil
}

// Start starts a state machine and waits for it to end. If ctx ends first, the saga continues.
//
// If the saga ends without success, Start returns it together with a *FailedError, or with ErrFault if the machine has a
// mistake. Any other error means that the saga did not begin, or that its outcome is not known yet. Inside a global
// transaction, the error is [ErrInTransaction].
func (e *Engine) Start(ctx context.Context, name string, params map[string]any, o StartOptions) (*Saga, error) {
	r, err := e.StartAsync(ctx, name, params, o)
	if err != nil {
		return nil, err
	}
	s, err := r.Wait(ctx)
	if err == nil && s.Compensation != "" {
		return s, &FailedError{Saga: s}
	}
	return requireSuccess(s, err)
}

// requireSuccess adds a *FailedError to the result of an operation if its saga has not succeeded, or was undone.
func requireSuccess(s *Saga, err error) (*Saga, error) {
	if err == nil && (s.Status != machine.Succeeded || s.Compensation == machine.Succeeded) {
		return s, &FailedError{Saga: s}
	}
	return s, err
}

// StartAsync starts a state machine, and returns as soon as the start is in the log. The Run's Wait returns the
// ended saga whatever its outcome, so check its Status and Compensation.
//
// If the error wraps sagalog.ErrUnanswered, the saga may have begun, and in that case it continues. A retry is then
// safe only with a BusinessKey. After any other error, the saga has not begun.
func (e *Engine) StartAsync(ctx context.Context, name string, params map[string]any, o StartOptions) (*Run, error) {
	return e.states.Start(ctx, name, params, o)
}

// Signal sends a signal to a saga in code, which may be running in any process. The saga receives it in its current or
// a later [Await]. The payload is encoded as JSON. When Signal returns nil, the signal is in the log, and is delivered
// once.
//
// The error is [ErrEnded] if the saga has ended or is being undone. A saga can also end after the signal was accepted,
// without ever waiting for it. The signal is then passed to [Flow.OnUnreadSignal]. If that handler is not set, it
// waits for [Engine.Settle]. Inside a global transaction, the error is [ErrInTransaction].
func (e *Engine) Signal(ctx context.Context, id, name string, payload any, o SignalOptions) error {
	return e.code.Signal(ctx, id, name, payload, o)
}

// SignalByKey is like [Engine.Signal], but identifies the saga by its business key. If the saga has not started yet,
// the signal is kept in the log until it does. A wrong key therefore causes no error. Use [Engine.EarlySignals] to list
// the signals that are still waiting.
func (e *Engine) SignalByKey(ctx context.Context, businessKey, name string, payload any, o SignalOptions) error {
	return e.code.SignalByKey(ctx, businessKey, name, payload, o)
}

// Get reads the current state of a saga from the log.
func (e *Engine) Get(ctx context.Context, id string) (*Saga, error) {
	log, d, err := e.driver.Load(ctx, id)
	if err != nil {
		return nil, err
	}
	return e.sagaFromLog(log, d)
}

// sagaFromLog builds the public state of a saga from its log, with the engine that its definition belongs to.
func (e *Engine) sagaFromLog(log *machine.Log, d sagalog.Definition) (*Saga, error) {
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
	return e.sagaFromLog(log, d)
}

// Wait waits until a saga has ended, and returns it. It waits only for a saga that this process is running. If another
// process is running the saga, Wait returns ErrRunning.
func (e *Engine) Wait(ctx context.Context, id string) (*Saga, error) {
	if err := e.driver.Ended(ctx, id); err != nil {
		return nil, err
	}
	s, err := e.Get(ctx, id)
	if err != nil {
		return s, err
	}
	if s.Running {
		return nil, e.driver.Explain(id, fmt.Errorf("saga %s: %w, in another process or in one that was stopped", id, ErrRunning))
	}
	return s, nil
}

// awaitEnd is like Wait, but also waits for a saga that runs in another process or moves between processes.
func (e *Engine) awaitEnd(ctx context.Context, id string) (*Saga, error) {
	_ = e.driver.Ended(ctx, id) // Ignore the error: a saga that has stopped here before its end continues in another process.
	for {
		s, err := e.Get(ctx, id)
		if err != nil {
			return s, err
		}
		if !s.Running {
			return s, nil
		}
		if err := e.driver.AwaitEnd(ctx, id); err != nil {
			return nil, err
		}
	}
}

// Forward continues a saga that has not succeeded, by running its failed state or step again. The entries of params
// replace variables of a state machine; a saga in code takes no params. A saga that has already succeeded is returned
// unchanged. If the saga fails again, Forward returns it together with a *FailedError.
func (e *Engine) Forward(ctx context.Context, id string, params map[string]any) (*Saga, error) {
	_, d, err := e.driver.Load(ctx, id)
	switch {
	case err != nil:
		return nil, err
	case d.Type != sagalog.Code:
		return requireSuccess(e.states.Forward(ctx, id, params, false /* skip */))
	case len(params) > 0:
		return nil, noParametersError(id)
	}
	return requireSuccess(e.code.Forward(ctx, id))
}

func noParametersError(id string) error {
	return fmt.Errorf("saga %s: a saga in code takes no parameters when it continues; send it a Signal", id)
}

// SkipAndForward is like Forward, but skips the failed state instead of running it again. The state gets the status SK
// in the log. Only state machines can skip a state.
func (e *Engine) SkipAndForward(ctx context.Context, id string, params map[string]any) (*Saga, error) {
	_, d, err := e.driver.Load(ctx, id)
	if err != nil {
		return nil, err
	}
	if d.Type == sagalog.Code {
		return nil, fmt.Errorf("saga %s: %w: a saga in code cannot skip a step", id, machine.ErrDenied)
	}
	return requireSuccess(e.states.Forward(ctx, id, params, true /* skip */))
}

// Recover resumes, in parallel, the sagas that this node was running when it stopped, and the sagas of dead nodes. From
// then on, the engine also takes over the sagas of nodes that die later. Call Recover once the engine has all its
// services and code.
//
// Recover returns the number of sagas when all state machines among them have ended. It does not wait for sagas in code
// to end, because they may take days. If ctx ends first, Recover returns and the sagas continue. The error names the
// sagas that could not be resumed.
func (e *Engine) Recover(ctx context.Context) (int, error) {
	return e.driver.Recover(ctx, func(life context.Context, log *machine.Log, d sagalog.Definition) (*Run, *Saga, error) {
		if d.Type == sagalog.Code {
			return e.code.Resume(life, log, d)
		}
		return e.states.Resume(life, log, d)
	})
}
