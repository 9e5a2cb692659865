package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/graph"
	"github.com/qiao-tx/qiao/saga/httpservice"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// sagaRunFlags holds the flags of "qiao saga run".
type sagaRunFlags struct {
	machineName string
	params      string // a JSON object
	businessKey string
	svgFile     string
	logFile     string
	stubs       []string // --stub, each as service.method=JSON
	fails       []string // --fail, each as service.method=Class or service.method=Class*times
	services    []string // --service, each as name=URL
	asJSON      bool
	timeout     time.Duration
}

func newSagaRunCommand() *cobra.Command {
	var f sagaRunFlags
	cmd := &cobra.Command{
		Use:   "run FILE...",
		Short: "Run a state machine with stub services, or real ones over HTTP",
		Long: `run executes the state machine in the first file, or the machine that --machine names.
The other files may hold machines that it calls. By default, each service is a stub
that returns its first input. These flags change a service's behaviour:

  --stub service.method=JSON          the result
  --fail service.method=Class         an error of that class, at every call
  --fail service.method=Class*2       at the first two calls
  --service name=URL                  POST URL/method with the input as JSON

run prints a line for each executed state: its status, name, service, time and output.
The exit code is 0 if the saga succeeded (status SU, nothing undone).`,
		Example: `  qiao saga run order.json --params '{"count": 2}'
  qiao saga run order.json --fail balance.reduce=NoMoney --svg order.svg
  qiao saga run order.json --service inventory=http://127.0.0.1:8080/inventory --log saga.db`,
		Args: requireSagaFiles,
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, args) },
	}
	flags := cmd.Flags()
	flags.StringVar(&f.machineName, "machine", "", "the `name` of the machine to run; default is that of the first file")
	flags.StringVar(&f.params, "params", "{}", "the parameters, a JSON `object`")
	flags.StringVar(&f.businessKey, "business-key", "", "the saga's business key")
	flags.StringArrayVar(&f.stubs, "stub", nil, "what a service answers: `service.method=JSON`; may be repeated")
	flags.StringArrayVar(&f.fails, "fail", nil, "which service fails: `service.method=Class[*times]`; may be repeated")
	flags.StringArrayVar(&f.services, "service", nil, "a service to call over HTTP: `name=URL`; may be repeated")
	flags.StringVar(&f.svgFile, "svg", "", "draw the saga's progress into this SVG `file`")
	flags.StringVar(&f.logFile, "log", "", "keep the saga log in this SQLite `file` (default: discard it)")
	flags.DurationVar(&f.timeout, "timeout", 5*time.Minute, "the timeout of each service call")
	flags.BoolVar(&f.asJSON, "json", false, "print the saga as one JSON object")
	return cmd
}

// run defines the state machines in files on a new saga engine, runs one saga, and prints its result.
func (f *sagaRunFlags) run(cmd *cobra.Command, files []string) (err error) {
	ctx := cmd.Context()
	services, err := f.newInvoker()
	if err != nil {
		return err
	}
	params, err := parseJSONObject("--params", f.params)
	if err != nil {
		return err
	}

	// The same invoker serves every service type that the machines use.
	var machines []*statelang.Machine
	invokersByType := map[string]saga.Invoker{"": services, "SpringBean": services}
	for _, name := range files {
		m, err := readMachine(name, cmd.InOrStdin())
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		machines = append(machines, m)
		for _, s := range m.States {
			invokersByType[s.ServiceType] = services
		}
	}

	store, closeLog, err := f.openLog(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeLog()) }()
	engine, err := saga.Open(ctx, saga.Config{Store: store, Invokers: invokersByType, InvokeTimeout: f.timeout, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, engine.Close(ctx))
	}()

	for i, m := range machines {
		if _, err := engine.Define(ctx, []byte(m.Content)); err != nil {
			return fmt.Errorf("%s: %w", files[i], err)
		}
	}
	if f.machineName == "" {
		f.machineName = machines[0].Name
	}
	s, err := engine.Start(ctx, f.machineName, params, saga.StartOptions{BusinessKey: f.businessKey})
	if s == nil {
		return err
	}
	return errors.Join(f.printSaga(cmd.OutOrStdout(), s), f.writeSVG(s, machines), sagaFailureError(s, err))
}

// sagaFailureError shortens the error of a saga that failed or was compensated, because the command has already printed the
// details.
func sagaFailureError(s *saga.Saga, err error) error {
	if !errors.As(err, new(*saga.FailedError)) {
		return err
	}
	status := string(s.Status)
	if s.Compensation != "" {
		status += ", compensation " + string(s.Compensation)
	}
	return fmt.Errorf("the saga ended with %s", status)
}

// openLog opens the saga log: the SQLite file given with --log, or else a log in memory. The returned function closes the
// log.
func (f *sagaRunFlags) openLog(ctx context.Context) (sagalog.Store, func() error, error) {
	if f.logFile == "" {
		return sagalog.NewMemory(), func() error { return nil }, nil
	}
	db, err := (&sagaDatabase{driver: "sqlite", dsn: f.logFile}).open()
	if err != nil {
		return nil, nil, err
	}
	if err := sagalog.CreateTables(ctx, db); err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	s, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: db, Node: "qiao saga run"})
	if err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	return s, func() error { return errors.Join(s.Close(), db.Close()) }, nil
}

// writeSVG writes the saga's progress to the file given with --svg, if any.
func (f *sagaRunFlags) writeSVG(s *saga.Saga, machines []*statelang.Machine) error {
	if f.svgFile == "" {
		return nil
	}
	for _, m := range machines {
		if m.Name == s.Machine {
			p := graph.Progress{ID: s.ID, Status: s.Status, Compensation: s.Compensation, Rows: s.States}
			return os.WriteFile(f.svgFile, graph.SVG(m, p), 0o644)
		}
	}
	return nil
}

// sagaOutput is the output of "qiao saga run --json".
type sagaOutput struct {
	ID           string            `json:"id"`
	Machine      string            `json:"machine"`
	Status       machine.Status    `json:"status"`
	Compensation machine.Status    `json:"compensation,omitempty"`
	Failure      string            `json:"failure,omitempty"`
	Variables    map[string]any    `json:"variables"`
	States       []sagaStateOutput `json:"states"`
}

// sagaStateOutput describes one executed state in sagaOutput.
type sagaStateOutput struct {
	ID             string         `json:"id"`
	Name           string         `json:"name"`
	Type           string         `json:"type"`
	Status         machine.Status `json:"status"`
	CompensatedFor string         `json:"compensatedFor,omitempty"`
	RetriedFor     string         `json:"retriedFor,omitempty"`
	Millis         int64          `json:"millis"`
	Input          any            `json:"input"`
	Output         any            `json:"output"`
	Failure        string         `json:"failure,omitempty"`
}

// printSaga prints the saga and its executed states, as JSON or as text.
func (f *sagaRunFlags) printSaga(out io.Writer, s *saga.Saga) error {
	output := sagaOutput{ID: s.ID, Machine: s.Machine, Status: s.Status, Compensation: s.Compensation, Variables: s.Variables, States: []sagaStateOutput{}}
	if s.Failure != nil {
		output.Failure = s.Failure.Error()
	}
	for _, r := range s.States {
		row := sagaStateOutput{ID: r.ID, Name: r.Name, Type: r.Type, Status: r.Status, CompensatedFor: r.CompensatedFor, RetriedFor: r.RetriedFor,
			Input: r.Input, Output: r.Output, Millis: max(r.Ended.Sub(r.Started).Milliseconds(), 0)}
		if r.Failure != nil {
			row.Failure = r.Failure.Error()
		}
		output.States = append(output.States, row)
	}

	if f.asJSON {
		text, err := exactjson.Marshal(output)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(out, "%s\n", text)
		return err
	}

	var b strings.Builder
	for i, row := range output.States {
		service := s.States[i].ServiceName
		if s.States[i].ServiceMethod != "" {
			service += "." + s.States[i].ServiceMethod
		}
		result := row.Failure
		if result == "" {
			text, _ := exactjson.Marshal(row.Output)
			result = string(text)
		}
		fmt.Fprintf(&b, "%-3s %-28s %-28s %5d ms  %.120s\n", row.Status, row.Name, service, row.Millis, result)
	}
	fmt.Fprintf(&b, "\n%s %s: status %s", output.Machine, output.ID, output.Status)
	if output.Compensation != "" {
		fmt.Fprintf(&b, ", compensation %s", output.Compensation)
	}
	if output.Failure != "" {
		fmt.Fprintf(&b, ": %s", output.Failure)
	}
	_, err := fmt.Fprintln(out, b.String())
	return err
}

// parseJSONObject parses text, the value of the named flag, as a JSON object.
func parseJSONObject(flag, text string) (map[string]any, error) {
	v, err := parseJSONValue(flag, text)
	if err != nil {
		return nil, err
	}
	m, ok := v.(map[string]any)
	if !ok {
		return nil, usageError{fmt.Errorf("%s %s: want a JSON object, {…}", flag, text)}
	}
	return m, nil
}

// parseJSONValue parses text, the value of the named flag, as a single JSON value. Numbers become json.Number.
func parseJSONValue(flag, text string) (v any, err error) {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&v); err != nil {
		return nil, usageError{fmt.Errorf("%s %s: this is no JSON: %w", flag, text, err)}
	}
	if d.More() {
		return nil, usageError{fmt.Errorf("%s %s: text after the end of the JSON value", flag, text)}
	}
	return v, nil
}

// stubServices is the saga.Invoker that serves all service calls of "qiao saga run". For each call it applies the first
// matching flag, in the order --fail, --stub, --service. A service whose name is a URL is also called over HTTP. Any
// other call returns its first input.
type stubServices struct {
	http *httpservice.Invoker
	// urls maps a service name to its URL.
	urls map[string]string
	// results maps "service.method" to its stubbed result.
	results map[string]any
	// mu guards the counters in failures.
	mu       sync.Mutex
	failures map[string]*stubFailure
}

// stubFailure is an error injected with --fail.
type stubFailure struct {
	class     string
	remaining int // calls still to fail; negative means all
}

// newInvoker builds the stub services from the flags --service, --stub and --fail.
func (f *sagaRunFlags) newInvoker() (*stubServices, error) {
	s := &stubServices{urls: map[string]string{}, results: map[string]any{}, failures: map[string]*stubFailure{}}
	for _, flag := range f.services {
		name, url, ok := strings.Cut(flag, "=")
		if !ok {
			return nil, usageError{fmt.Errorf("--service %s: want name=URL", flag)}
		}
		s.urls[name] = url
	}
	for _, flag := range f.stubs {
		name, text, ok := strings.Cut(flag, "=")
		if !ok {
			return nil, usageError{fmt.Errorf("--stub %s: want service.method=JSON", flag)}
		}
		v, err := parseJSONValue("--stub "+name, text)
		if err != nil {
			return nil, err
		}
		s.results[name] = v
	}
	for _, flag := range f.fails {
		name, class, ok := strings.Cut(flag, "=")
		if !ok || class == "" {
			return nil, usageError{fmt.Errorf("--fail %s: want service.method=Class, or service.method=Class*times", flag)}
		}
		failure := &stubFailure{class: class, remaining: -1}
		if before, times, counted := strings.Cut(class, "*"); counted {
			n, err := strconv.Atoi(times)
			if err != nil || n < 1 {
				return nil, usageError{fmt.Errorf("--fail %s: want a number of times from 1 after the *", flag)}
			}
			failure.class = before
			failure.remaining = n
		}
		s.failures[name] = failure
	}
	s.http = httpservice.New(httpservice.Config{Services: s.urls})
	return s, nil
}

// Invoke implements saga.Invoker.
func (s *stubServices) Invoke(ctx context.Context, r saga.Request) (any, error) {
	name := r.Service + "." + r.Method
	s.mu.Lock()
	failure := s.failures[name]
	shouldFail := failure != nil && failure.remaining != 0
	if shouldFail {
		failure.remaining--
	}
	s.mu.Unlock()

	if shouldFail {
		return nil, &saga.Exception{Class: failure.class, Message: "as --fail says"}
	}
	if v, ok := s.results[name]; ok {
		return v, nil
	}
	_, hasURL := s.urls[r.Service]
	nameIsURL := strings.HasPrefix(r.Service, "http://") || strings.HasPrefix(r.Service, "https://")
	if hasURL || nameIsURL {
		return s.http.Invoke(ctx, r)
	}
	if len(r.Input) == 0 {
		return nil, nil
	}
	return r.Input[0], nil
}
