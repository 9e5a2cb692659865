package states

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// Engine runs state machines. It holds the compiled definitions and the Go functions that are registered as services.
// The embedded Driver provides the log, recovery and the connection to the coordinator. An Engine is safe for
// concurrent use.
type Engine struct {
	*driver.Driver

	mu sync.Mutex
	// functions holds the registered functions by service name and method name.
	functions map[string]map[string]*function
	programs  map[string]*program // by definition id
	newest    map[string]*program // by name
}

// program is a compiled state machine, with the id of its definition in the log.
type program struct {
	*machine.Program
	id string
}

// New returns an Engine that uses the given driver, and has no machines or services yet.
func New(d *driver.Driver) *Engine {
	return &Engine{
		Driver:    d,
		functions: map[string]map[string]*function{},
		programs:  map[string]*program{},
		newest:    map[string]*program{},
	}
}

// Define parses and compiles a state machine, and saves its definition in the store. Sagas that this engine later
// starts under the machine's name use this definition.
func (e *Engine) Define(ctx context.Context, text []byte) (*statelang.Machine, error) {
	m, err := statelang.Parse(text)
	if err != nil {
		return nil, err
	}
	compiled, err := machine.Compile(m)
	if err != nil {
		return nil, err
	}
	if err := e.checkNameLengths(m); err != nil {
		return nil, err
	}
	d, err := e.Store.Define(ctx, sagalog.Definition{
		ID: sagalog.NewID(time.Now()), Name: m.Name, Tenant: e.Tenant, App: e.Application, Comment: m.Comment,
		Version: m.Version, RecoverStrategy: string(m.RecoverStrategy), Content: m.Content, Created: time.Now().Truncate(time.Millisecond),
	})
	if err != nil {
		return nil, err
	}
	for _, w := range m.Warnings {
		e.Logger.Warn("saga: a state machine may have a mistake", "machine", m.Name, "warning", w.String())
	}
	e.cache(&program{Program: compiled, id: d.ID}, true /* newest */)
	return m, nil
}

// checkNameLengths returns an error if the name of a state or of its method is too long for the log. A saga would
// otherwise get stuck when it reaches that state.
func (e *Engine) checkNameLengths(m *statelang.Machine) error {
	store, ok := e.Store.(sagalog.Checker)
	if !ok || !m.Persist {
		return nil
	}
	for _, name := range m.Order {
		s := m.States[name]
		row := &machine.Row{Name: name, ServiceMethod: s.ServiceMethod, Type: string(s.Type)}
		if s.Loop != nil {
			row.Name += "-loop-999999" // The name of a loop's row ends with the element's index.
		}
		if err := store.Check(&machine.Batch{Begun: []*machine.Row{row}}); err != nil && s.Persist {
			return fmt.Errorf("saga: state machine %q: state %s: %w", m.Name, name, err)
		}
	}
	return nil
}

// cache stores p by its id and returns it. If newest is true, new sagas of that name use p.
func (e *Engine) cache(p *program, newest bool) *program {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.programs[p.id] = p
	if newest {
		e.newest[p.Machine.Name] = p
	}
	return p
}

// cachedProgram returns the cached program that this process uses for new sagas of the given name, or nil if there is none.
func (e *Engine) cachedProgram(name string) *program {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.newest[name]
}

// programByName returns the program for new sagas of the given name. If it is not cached, the newest definition is
// loaded from the store.
func (e *Engine) programByName(ctx context.Context, name string) (*program, error) {
	if p := e.cachedProgram(name); p != nil {
		return p, nil
	}
	d, err := e.Store.Newest(ctx, e.Tenant, name)
	if errors.Is(err, sagalog.ErrNotFound) {
		return nil, fmt.Errorf("saga: state machine %q: %w; Define it first", name, sagalog.ErrNotFound)
	}
	if err != nil {
		return nil, driver.OutageOf(fmt.Errorf("saga: %w", err))
	}
	return e.programOf(d, true /* newest */)
}

// programOf returns the program for a stored definition, compiling and caching it if necessary.
func (e *Engine) programOf(d sagalog.Definition, newest bool) (*program, error) {
	e.mu.Lock()
	p := e.programs[d.ID]
	e.mu.Unlock()
	if p != nil {
		return p, nil
	}
	if d.Type == sagalog.Code {
		return nil, fmt.Errorf("saga: %s is a saga in code: start it with Flow.Start", d.Name)
	}
	m, err := statelang.ParseStored(d.Content)
	if err != nil {
		return nil, fmt.Errorf("saga: definition %s of %q: %w", d.ID, d.Name, err)
	}
	compiled, err := machine.Compile(m)
	if err != nil {
		return nil, fmt.Errorf("saga: definition %s of %q: %w", d.ID, d.Name, err)
	}
	return e.cache(&program{Program: compiled, id: d.ID}, newest), nil
}

// Shown rebuilds a saga's current state from its log, in the form that is returned to applications.
func (e *Engine) Shown(log *machine.Log, d sagalog.Definition) (*driver.Saga, error) {
	x, err := e.reload(log, d)
	if err != nil {
		return nil, err
	}
	return sagaOf(x), nil
}

// reload rebuilds an execution from its log.
func (e *Engine) reload(log *machine.Log, d sagalog.Definition) (*machine.Execution, error) {
	p, err := e.programOf(d, false /* newest */)
	if err != nil {
		return nil, err
	}
	return machine.Reload(p.Program, e.settings(), log)
}

// sagaOf converts an execution to the form that is returned to applications.
func sagaOf(x *machine.Execution) *driver.Saga {
	i := x.Instance
	variables := maps.Clone(x.Variables())
	delete(variables, machine.VarElements) // This variable is the engine's own record of loops.
	return &driver.Saga{
		ID:           i.ID,
		Machine:      x.Machine().Name,
		BusinessKey:  i.BusinessKey,
		Status:       i.Status,
		Compensation: i.Compensation,
		Failure:      i.Failure,
		Variables:    variables,
		States:       x.Rows,
		Running:      i.Live,
	}
}

// Start begins a saga, and runs it in the background. When Start returns without an error, the saga's first row is in
// the log.
func (e *Engine) Start(ctx context.Context, name string, params map[string]any, o driver.StartOptions) (*driver.Run, error) {
	p, err := e.programByName(ctx, name)
	if err != nil {
		return nil, err
	}
	wrapError := func(err error) error { return fmt.Errorf("saga: start %s: %w", name, err) }
	if err := e.checkServices(p.Machine); err != nil {
		return nil, wrapError(err)
	}
	variables, err := plainParams(params)
	if err != nil {
		return nil, wrapError(err)
	}

	// Choose the saga's id. With a coordinator, this also begins the global transaction.
	persist := p.Machine.Persist
	id, runCtx, err := e.Begin(txlabel.Key.With(ctx, o.BusinessKey), p.Machine.Name, persist, e.Timeout)
	if err != nil {
		return nil, wrapError(err)
	}
	inst := &machine.Instance{ID: id, MachineID: p.id, Tenant: e.Tenant, BusinessKey: o.BusinessKey, StartParams: variables}
	t := e.newRunner(machine.New(p.Program, e.settings(), inst))
	step := t.execution.Begin(time.Now())
	// Record the fields of the services' Go types, so that a later version of the
	// application can detect renames.
	e.recordFields(inst, p.Machine)

	// Write the first step, and then run the saga in the background.
	startCtx, finishStarting := driver.WhileStarting(runCtx, ctx)
	defer finishStarting()
	t.assignIDs(startCtx, &step)
	t.AddNotices(&step.Batch, e.Timeout)
	err = e.First(startCtx, &step.Batch, persist)
	// It is unknown whether the first step was written. launch checks the log, and
	// runs the saga only if it is there.
	if errors.Is(err, sagalog.ErrUnanswered) {
		t.launch(runCtx, step, err)
		return nil, wrapError(fmt.Errorf("saga %s goes on if it has begun: %w", id, err))
	}
	if err != nil {
		return nil, wrapError(err)
	}
	t.Tell(startCtx, &step.Batch, e.Timeout, t.branchRow) // Report the written step to the coordinator, if there is one.
	return t.launch(runCtx, step, nil), nil
}

// settings returns the engine's settings that package machine needs.
func (e *Engine) settings() machine.Settings {
	s := machine.Settings{
		Timeout:          e.Timeout,
		RetryUpdate:      e.RetryUpdate,
		CompensateUpdate: e.CompensateUpdate,
		NewID:            func(string) string { return sagalog.NewID(time.Now()) },
	}
	if store, ok := e.Store.(sagalog.Local); ok {
		s.Location = store.Location()
	}
	// A store that checks its values, such as the SQL store, writes JSON, which has
	// no infinite numbers.
	_, s.FiniteOnly = e.Store.(sagalog.Checker)
	return s
}

// Able returns an error if this process cannot run a definition, for example because one of its services is not
// registered.
func (e *Engine) Able(ctx context.Context, d sagalog.Definition) error {
	p, err := e.programOf(d, false /* newest */)
	if err != nil {
		return err
	}
	return e.checkMachine(ctx, p.Machine, map[string]bool{})
}

// checkMachine runs checkServices on a machine and on all machines nested in it. It skips the machines whose names are
// in seen.
func (e *Engine) checkMachine(ctx context.Context, m *statelang.Machine, seen map[string]bool) error {
	errs := []error{e.checkServices(m)}
	for _, s := range m.States {
		if s.Type == statelang.SubStateMachine {
			errs = append(errs, e.checkNested(ctx, s, seen))
		}
	}
	return errors.Join(errs...)
}

// checkNested runs checkMachine on the machine that the SubStateMachine state s runs, unless its name is in seen.
func (e *Engine) checkNested(ctx context.Context, s *statelang.State, seen map[string]bool) error {
	if seen[s.StateMachineName] {
		return nil
	}
	seen[s.StateMachineName] = true
	p, err := e.programByName(ctx, s.StateMachineName)
	if errors.Is(err, sagalog.ErrNotFound) { // The state would fail on every node, so this is no reason to refuse the saga.
		return nil
	}
	if err != nil {
		return fmt.Errorf("state %s: %w", s.Name, err)
	}
	if err := e.checkMachine(ctx, p.Machine, seen); err != nil {
		return fmt.Errorf("state %s: %w", s.Name, err)
	}
	return nil
}

// checkResumable runs checkServices on an execution's machine, and on the nested machines that were running when it
// stopped. If its functions were missing, a nested machine would fail although it may already have done its work.
func (e *Engine) checkResumable(ctx context.Context, x *machine.Execution) error {
	errs := []error{e.checkServices(x.Machine())}
	seen := map[string]bool{}
	for _, r := range x.Rows {
		if r.Type == statelang.SubStateMachine && (!r.Finished() || r.Compensation == machine.Running) {
			name, _ := r.State()
			errs = append(errs, e.checkNested(ctx, x.Machine().States[name], seen))
		}
	}
	return errors.Join(errs...)
}

// checkServices returns an error if a function that a machine calls is missing.
func (e *Engine) checkServices(m *statelang.Machine) error {
	var missing []error
	for _, name := range m.Order {
		if _, err := e.functionOf(m.States[name]); err != nil {
			missing = append(missing, fmt.Errorf("state %s: %w", name, err))
		}
	}
	return errors.Join(missing...)
}

// functionOf returns the Go function that a state calls, or nil if the state calls none. It returns an error if this
// process cannot run the state.
func (e *Engine) functionOf(s *statelang.State) (*function, error) {
	switch {
	case s.Type == statelang.ScriptTask && s.ScriptType != machine.Groovy && e.Scripts[s.ScriptType] == nil:
		return nil, fmt.Errorf("no runner for scripts of the type %q; add it to Config.Scripts", s.ScriptType)
	case s.Type != statelang.ServiceTask || e.Invokers[s.ServiceType] != nil:
		return nil, nil
	case s.ServiceType != "" && s.ServiceType != springBean:
		return nil, fmt.Errorf("%w: no Invoker for the ServiceType %q; add it to Config.Invokers", driver.ErrNoService, s.ServiceType)
	}
	return e.function(s.ServiceName, s.ServiceMethod)
}

// springBean is Seata's default ServiceType. Here it selects a registered Go function.
const springBean = "SpringBean"
