package code

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// Context is the first argument of a saga's function. Only that function may use it, not its steps or goroutines; each
// branch of a Group has its own.
type Context struct{ s *coroutine }

// ID is the saga's id, its XID under a coordinator.
func (c *Context) ID() string { return c.s.run.inst.ID }

// Now is the time of the last thing that happened in the saga, such as the end of a
// step. A replay gives the same.
func (c *Context) Now() time.Time {
	c.s.checkCurrent()
	return c.s.run.now
}

// command is something that a function waits for.
type command struct {
	place history.Place
	// waiting is the coroutine that issued it; for a version, all that have asked.
	waiting []*coroutine
	row     *machine.Row
	// input goes into the row.
	input any
	// result is the type that the function reads the result as; nil for timers and versions.
	result reflect.Type
	// suspect: its signal is the reason for run.suspect, and has to be in later runs, too.
	suspect bool
	// do makes the call of a step or of a nested saga.
	do func(ctx context.Context) completion
	// undo takes the call back, or is nil.
	undo func(ctx context.Context) error
	// due is when a timer or a wait ends.
	due time.Time
	// awaited are the signals that can end a wait. signal is the name of the one that did, or of the only one.
	awaited []Case
	signal  string
	// retry is nil for a step that is not retried.
	retry *retryState
	// value is the immediate result of a command that does not wait.
	value    string
	launched bool
	// repeats: the call had begun before this run, and may have done its work then.
	repeats bool
}

// completion is the outcome of a command.
type completion struct {
	command *command
	value   string
	failure *machine.Failure
	status  machine.Status
	// signal is the row of the one that was delivered.
	signal *machine.Row
	// permanent means that the step's error forbids a retry.
	permanent bool
	// fatal is an error of the engine, not of the step: the run stops where it is.
	fatal error
}

// do waits for a command and returns its row.
func (c *Context) do(cmd *command) *machine.Row {
	cmd.waiting = []*coroutine{c.s}
	c.s.run.issued = append(c.s.run.issued, cmd)
	c.s.park()
	return cmd.row
}

func (c *Context) place(kind history.Kind, name string) history.Place {
	c.s.checkCurrent()
	checkName(name)
	return history.Place{Path: history.ShortPath(c.s.next()), Kind: kind, Name: name}
}

// maxName bounds the name of a step or a signal, in bytes.
const maxName = 100

func checkName(name string) {
	if name == "" || len(name) > maxName {
		panic(fmt.Sprintf("saga: the name %q: want 1 to %d bytes", name, maxName))
	}
}

// value reads the result of a row.
func value[T any](c *Context, r *machine.Row) (T, error) {
	var v T
	if r.Failure != nil {
		return v, &StepError{Name: r.Name, failure: r.Failure, names: c.s.run.ErrorNames}
	}
	if err := c.s.run.Unmarshal([]byte(history.Value(r)), &v); err != nil {
		return v, fmt.Errorf("%s: its result: %w", r.Name, err)
	}
	return v, nil
}

// StepError is the error of a step, or of a nested saga, as the log has it: the same when it happens and in a replay.
// So it does not wrap the error that the step returned; errors.Is knows the values of Config.ErrorNames.
type StepError struct {
	// Name is the step's.
	Name    string
	failure *machine.Failure
	names   map[string]error
}

func (e *StepError) Error() string { return e.Name + ": " + e.failure.Message }

// Failure is the error as the log has it: the names that it goes by, its message.
func (e *StepError) Failure() machine.Failure { return *e.failure }

// Is recognises the values of Config.ErrorNames.
func (e *StepError) Is(target error) bool {
	for name, known := range e.names {
		if known == target && e.failure.Matches(name) {
			return true
		}
	}
	return false
}

// notDone marks an error of a step that has certainly done nothing.
type notDone struct{ error }

func (e notDone) Unwrap() error { return e.error }

// NotDone is saga.NotDone.
func NotDone(err error) error {
	if err == nil {
		return nil
	}
	return notDone{err}
}

// halt marks an error that ends a saga without undoing it.
type halt struct{ error }

func (e halt) Unwrap() error { return e.error }

// Halt is saga.Halt.
func Halt(err error) error {
	if err == nil {
		return nil
	}
	return halt{err}
}

// Step is saga.Step.
func Step[T any](c *Context, name string, do func(ctx context.Context) (T, error), undo func(ctx context.Context, result T) error) (T, error) {
	return step(c, name, nil, do, undo)
}

func step[T any](c *Context, name string, retry *retryState, do func(ctx context.Context) (T, error), undo func(ctx context.Context, result T) error) (T, error) {
	cmd := &command{place: c.place(history.Step, name), result: reflect.TypeFor[T](), retry: retry}
	run := c.s.run
	cmd.do = func(ctx context.Context) completion {
		if undo != nil {
			ctx = run.Compensated(ctx)
		}
		var text string
		call := driver.CallOf(run.inst.ID, name, cmd.row.ID, false)
		if retry != nil {
			call.Attempt += retry.failed
		}
		unencodable := false
		err := run.Guard(ctx, call, "step "+name, func(ctx context.Context) error {
			v, err := do(ctx)
			if err != nil {
				return err
			}
			text, err = JSON(v)
			unencodable = err != nil
			return err
		})
		if err == nil {
			return completion{value: text, status: machine.Succeeded}
		}
		f := run.FailureOf(err)
		end := completion{failure: f, status: machine.Unknown, permanent: unencodable || errors.As(err, new(permanent))}
		if !cmd.repeats && (errors.As(err, new(notDone)) || driver.SaysNotSent(err)) {
			end.status = machine.Failed
		}
		return end
	}
	if undo != nil {
		cmd.undo = func(ctx context.Context) error {
			var v T
			if cmd.row.Status == machine.Succeeded {
				if err := run.Unmarshal([]byte(history.Value(cmd.row)), &v); err != nil {
					return fmt.Errorf("the result that is to be undone: %w", err)
				}
			}
			return undo(ctx, v)
		}
	}
	return value[T](c, c.do(cmd))
}

// Sleep waits for a time, also over restarts.
func (c *Context) Sleep(d time.Duration) { c.Until(c.Now().Add(d)) }

// Until waits until a time, also over restarts.
func (c *Context) Until(t time.Time) {
	if now := c.Now(); t.Before(now) { // also the zero time, which would be no time to wait for
		t = now
	}
	cmd := &command{place: c.place(history.Timer, "sleep"), due: t}
	cmd.input = map[string]any{"until": t.UTC().Format(time.RFC3339Nano)}
	c.do(cmd)
}

// Call runs the saga of a key as a nested one and returns its result.
func Call[Out any](c *Context, key string, in any) (Out, error) {
	cmd := &command{place: c.place(history.Child, key), result: reflect.TypeFor[Out]()}
	text, err := JSON(in)
	if err != nil {
		var none Out
		return none, err
	}
	run := c.s.run
	cmd.input = map[string]any{codeIn: text}
	cmd.do = func(ctx context.Context) completion { return run.runInner(ctx, cmd, key, text) }
	cmd.undo = func(ctx context.Context) error { return run.undoInner(ctx, cmd, key) }
	return value[Out](c, c.do(cmd))
}

// JSON writes a value for the log.
func JSON(v any) (string, error) {
	text, err := exactjson.Marshal(v)
	if err != nil {
		return "", fmt.Errorf("a value that cannot be logged: %w", err)
	}
	return string(text), nil
}

// Version returns which version of a change a saga goes with, so that code can change while its sagas run:
//
//	if c.Version("gift", 0, 1) >= 1 {
//		… // what is new
//	}
//
// A saga that passes the place for the first time goes with the newest version, one
// that had passed it before the change with 0; the answer stays. oldest is the oldest
// that the code still can do: a saga that goes with an older one is refused with
// ErrChanged.
func (c *Context) Version(change string, oldest, newest int) int {
	c.s.checkCurrent()
	if change == "" || len(change) > 100 || oldest < 0 || oldest > newest {
		panic(fmt.Sprintf("saga: Version(%q, %d, %d): want a name of 1 to 100 bytes and 0 ≤ oldest ≤ newest", change, oldest, newest))
	}
	r := c.s.run
	n, known := r.versions[change]
	path := "version " + change
	switch {
	case known:
	case r.all[path] != nil && r.open[path] == nil: // it was delivered to a branch that has not run since
		n, _ = value[int](c, r.all[path].row)
	case r.h.Has(path) || !r.h.Behind() && !r.undoing:
		cmd := &command{place: history.Place{Path: path, Kind: history.Version, Name: change}, value: fmt.Sprint(newest)}
		n, _ = value[int](c, c.do(cmd))
	}
	r.versions[change] = n
	if n < oldest || n > newest {
		if r.undoing && !r.h.Has(path) { // the request to undo came before this, or the function will not reach all that the log has
			c.s.park()
		}
		r.refuse(history.Place{Path: path, Kind: history.Version, Name: fmt.Sprintf("%d of %q", n, change)},
			history.Place{Path: path, Kind: history.Version, Name: fmt.Sprintf("%d to %d of %q", oldest, newest, change)})
		c.s.park() // and never comes back
	}
	return n
}

// pathOfUndo marks the rows that undo others.
const pathOfUndo = "undo "
