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

// Engine runs state machines. It may be used concurrently.
type Engine struct {
	*driver.Driver

	mu        sync.Mutex
	functions map[string]map[string]*function
	programs  map[string]*program // by definition id
	newest    map[string]*program // by name
}

// program is a definition that can be run.
type program struct {
	*machine.Program
	id string
}

// New returns an Engine.
func New(d *driver.Driver) *Engine {
	return &Engine{Driver: d, functions: map[string]map[string]*function{}, programs: map[string]*program{}, newest: map[string]*program{}}
}

// Define reads a state machine and keeps it in the store.
func (e *Engine) Define(ctx context.Context, text []byte) (*statelang.Machine, error) {
	m, err := statelang.Parse(text)
	if err != nil {
		return nil, err
	}
	compiled, err := machine.Compile(m)
	if err == nil {
		err = e.checkNameLengths(m)
	}
	if err != nil {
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
	e.cache(&program{Program: compiled, id: d.ID}, true)
	return m, nil
}

// checkNameLengths returns an error if a name in a machine is too long for the log: a saga would be stuck at that
// state.
func (e *Engine) checkNameLengths(m *statelang.Machine) error {
	store, ok := e.Store.(sagalog.Checker)
	if !ok || !m.Persist {
		return nil
	}
	for _, name := range m.Order {
		s := m.States[name]
		row := &machine.Row{Name: name, ServiceMethod: s.ServiceMethod, Type: string(s.Type)}
		if s.Loop != nil {
			row.Name += "-loop-999999"
		}
		if err := store.Check(&machine.Batch{Begun: []*machine.Row{row}}); err != nil && s.Persist {
			return fmt.Errorf("saga: state machine %q: state %s: %w", m.Name, name, err)
		}
	}
	return nil
}

func (e *Engine) cache(p *program, newest bool) *program {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.programs[p.id] = p
	if newest {
		e.newest[p.Machine.Name] = p
	}
	return p
}

// defined returns the machine of a name that this process starts, or nil if it has not read one.
func (e *Engine) defined(name string) *program {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.newest[name]
}

// named returns the machine of a name as Define left it, or as the store has it.
func (e *Engine) named(ctx context.Context, name string) (*program, error) {
	if p := e.defined(name); p != nil {
		return p, nil
	}
	d, err := e.Store.Newest(ctx, e.Tenant, name)
	if errors.Is(err, sagalog.ErrNotFound) {
		return nil, fmt.Errorf("saga: state machine %q: %w; Define it first", name, sagalog.ErrNotFound)
	}
	if err != nil {
		return nil, driver.OutageOf(fmt.Errorf("saga: %w", err))
	}
	return e.compiled(d, true)
}

// compiled returns the program of a definition.
func (e *Engine) compiled(d sagalog.Definition, newest bool) (*program, error) {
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

// Shown returns a saga as its log has it.
func (e *Engine) Shown(log *machine.Log, d sagalog.Definition) (*driver.Saga, error) {
	x, err := e.reload(log, d)
	if err != nil {
		return nil, err
	}
	return outcome(x), nil
}

func (e *Engine) reload(log *machine.Log, d sagalog.Definition) (*machine.Execution, error) {
	p, err := e.compiled(d, false)
	if err != nil {
		return nil, err
	}
	return machine.Reload(p.Program, e.settings(), log)
}

func outcome(x *machine.Execution) *driver.Saga {
	i := x.Instance
	variables := maps.Clone(x.Variables())
	delete(variables, machine.VarElements)
	return &driver.Saga{ID: i.ID, Machine: x.Machine().Name, BusinessKey: i.BusinessKey, Status: i.Status, Compensation: i.Compensation,
		Failure: i.Failure, Variables: variables, States: x.Rows, Running: i.Live}
}

// Start begins a saga; its first row is in the log when it returns.
func (e *Engine) Start(ctx context.Context, name string, params map[string]any, o driver.StartOptions) (*driver.Run, error) {
	p, err := e.named(ctx, name)
	if err != nil {
		return nil, err
	}
	fail := func(err error) error { return fmt.Errorf("saga: start %s: %w", name, err) }
	if err := e.checkServices(p.Machine); err != nil {
		return nil, fail(err)
	}
	variables, err := plainParams(params)
	if err != nil {
		return nil, fail(err)
	}
	persist := p.Machine.Persist
	id, life, err := e.Begin(txlabel.Key.With(ctx, o.BusinessKey), p.Machine.Name, persist, e.Timeout)
	if err != nil {
		return nil, fail(err)
	}
	inst := &machine.Instance{ID: id, MachineID: p.id, Tenant: e.Tenant, BusinessKey: o.BusinessKey, StartParams: variables}
	t := e.newRunner(machine.New(p.Program, e.settings(), inst))
	step := t.x.Begin(time.Now())
	e.recordFields(inst, p.Machine)
	starting, started := driver.WhileStarting(life, ctx)
	defer started()
	t.assignIDs(starting, &step)
	t.AddNotices(&step.Batch, e.Timeout)
	err = e.First(starting, &step.Batch, persist)
	if errors.Is(err, sagalog.ErrUnanswered) {
		t.launch(life, step, err)
		return nil, fail(fmt.Errorf("saga %s goes on if it has begun: %w", id, err))
	}
	if err != nil {
		return nil, fail(err)
	}
	t.Tell(starting, &step.Batch, e.Timeout, t.branch)
	return t.launch(life, step, nil), nil
}

// settings are what machines need to know of the engine.
func (e *Engine) settings() machine.Settings {
	s := machine.Settings{Timeout: e.Timeout, RetryUpdate: e.RetryUpdate, CompensateUpdate: e.CompensateUpdate,
		NewID: func(string) string { return sagalog.NewID(time.Now()) }}
	if store, ok := e.Store.(sagalog.Local); ok {
		s.Location = store.Location()
	}
	_, s.FiniteOnly = e.Store.(sagalog.Checker)
	return s
}

// Able returns an error if this process cannot run a definition.
func (e *Engine) Able(ctx context.Context, d sagalog.Definition) error {
	p, err := e.compiled(d, false)
	if err != nil {
		return err
	}
	return e.checkMachine(ctx, p.Machine, map[string]bool{})
}

// checkMachine is checkServices for a machine and those nested in it, except the ones in seen.
func (e *Engine) checkMachine(ctx context.Context, m *statelang.Machine, seen map[string]bool) error {
	all := []error{e.checkServices(m)}
	for _, s := range m.States {
		if s.Type == statelang.SubStateMachine {
			all = append(all, e.checkNested(ctx, s, seen))
		}
	}
	return errors.Join(all...)
}

func (e *Engine) checkNested(ctx context.Context, s *statelang.State, seen map[string]bool) error {
	if seen[s.StateMachineName] {
		return nil
	}
	seen[s.StateMachineName] = true
	p, err := e.named(ctx, s.StateMachineName)
	if errors.Is(err, sagalog.ErrNotFound) { // the state fails, whoever runs it
		return nil
	}
	if err == nil {
		err = e.checkMachine(ctx, p.Machine, seen)
	}
	if err != nil {
		return fmt.Errorf("state %s: %w", s.Name, err)
	}
	return nil
}

// checkResumable is checkServices for an execution's machine and the nested ones that were running. Without its
// functions one of those would fail, though it may have done its work.
func (e *Engine) checkResumable(ctx context.Context, x *machine.Execution) error {
	all := []error{e.checkServices(x.Machine())}
	seen := map[string]bool{}
	for _, r := range x.Rows {
		if r.Type == statelang.SubStateMachine && (!r.Finished() || r.Compensation == machine.Running) {
			name, _ := r.State()
			all = append(all, e.checkNested(ctx, x.Machine().States[name], seen))
		}
	}
	return errors.Join(all...)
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

// functionOf returns the function that a state calls, nil if it calls none, or an error if this process cannot run it.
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

const springBean = "SpringBean"
