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

// Context is the first argument of a saga's function. Only that function may use it: steps and goroutines must not.
// Each branch of a Group gets a separate Context.
type Context struct{ co *coroutine }

// ID returns the saga's ID. With a coordinator, it is the XID.
func (c *Context) ID() string {
	c.co.run.knowsID.Store(true)
	return c.co.run.inst.ID
}

// Now returns the time of the saga's last event, such as the end of a step. Unlike time.Now, it returns the same time
// in a replay.
func (c *Context) Now() time.Time {
	c.co.checkCurrent()
	return c.co.run.now
}

// command is an action that the saga's function has requested and waits for: a step, a nested saga, a timer, a wait for
// signals, or a version lookup. A coroutine issues the command and yields. The run then matches the command to a row of
// the log, or writes a new row, and resumes the coroutine when that row has a result.
type command struct {
	// place identifies the command by its path, kind and name, which are the same in every replay.
	place history.Place
	// waiting lists the coroutines to resume when the command ends. Normally that is only the coroutine that issued it,
	// but several can wait for the same version lookup.
	waiting []*coroutine
	row     *machine.Row
	// input is logged as the input of the command's row.
	input any
	// result is the type into which the function decodes the result. It is nil for timers and version lookups.
	result reflect.Type
	// causedSuspicion is true if this command's signal seems to have a renamed
	// field, but the log cannot prove that (see run.suspectedChange). The fields of
	// the current type are then not logged with the result, so that later runs have
	// the same suspicion.
	causedSuspicion bool
	// call makes the call of a step or of a nested saga.
	call func(ctx context.Context) completion
	// undo is the call's compensation, or nil if it has none.
	undo func(ctx context.Context) error
	// due is when a timer fires or a wait times out. It is zero if there is no such time.
	due time.Time
	// awaited lists the signals that can end a wait.
	awaited []Case
	// signal is the name of the signal that ended the wait. Until then it is the name of the first awaited signal.
	signal string
	// retry is nil for a step that is not retried.
	retry *retryState
	// value is the result, as JSON, of a version lookup, which completes immediately.
	value string
	// launched is true once call has been started. It is reset when a retry is scheduled.
	launched bool
	// hasTwin is true if the command calls a nested saga while another command calls the same flow.
	hasTwin bool
	// mayHaveRun is true if the call may already have done its work, in an earlier run or in an attempt with an unknown
	// outcome. A later failure then cannot prove that nothing was done.
	mayHaveRun bool
}

// completion is the outcome of a command.
type completion struct {
	command *command
	value   string
	failure *machine.Failure
	status  machine.Status
	// signal is the row of the signal that ended a wait, or nil.
	signal *machine.Row
	// permanent means that the step's error forbids a retry.
	permanent bool
	// fatal is an error of the engine and not of the step. It stops the run without ending or undoing the saga.
	fatal error
}

// issueAndWait issues cmd, yields until it has ended, and returns its row.
func (c *Context) issueAndWait(cmd *command) *machine.Row {
	cmd.waiting = []*coroutine{c.co}
	c.co.run.issued = append(c.co.run.issued, cmd)
	c.co.park()
	return cmd.row
}

// nextPlace returns the identity of the coroutine's next command, and advances the coroutine's command counter.
func (c *Context) nextPlace(kind history.Kind, name string) history.Place {
	c.co.checkCurrent()
	checkName(name)
	return history.Place{Path: history.ShortPath(c.co.nextPath()), Kind: kind, Name: name}
}

// maxNameLength bounds the name of a step or a signal, in bytes.
const maxNameLength = 100

func checkName(name string) {
	if name == "" || len(name) > maxNameLength {
		panic(fmt.Sprintf("saga: the name %q: want 1 to %d bytes", name, maxNameLength))
	}
}

// decodeResult decodes the result of a finished row. If the row has failed, it returns a *StepError.
func decodeResult[T any](c *Context, r *machine.Row) (T, error) {
	var v T
	if r.Failure != nil {
		return v, &StepError{Name: r.Name, failure: r.Failure, names: c.co.run.ErrorNames}
	}
	if err := exactjson.Unmarshal([]byte(history.Value(r)), &v); err != nil {
		return v, fmt.Errorf("%s: its result: %w", r.Name, err)
	}
	return v, nil
}

// StepError is the error of a failed step or nested saga. It is built from the logged failure, so that the function
// sees the same error in the original run and in a replay. Therefore it does not wrap the error that the step returned.
// errors.Is matches only the error values in Config.ErrorNames.
type StepError struct {
	// Name is the name of the step or nested saga.
	Name    string
	failure *machine.Failure
	names   map[string]error
}

func (e *StepError) Error() string { return e.Name + ": " + e.failure.Message }

// Failure returns the error as it was logged, with its names and its message.
func (e *StepError) Failure() machine.Failure { return *e.failure }

// Is reports whether target is a value in Config.ErrorNames whose name matches the logged failure.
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

// NotDone implements saga.NotDone.
func NotDone(err error) error {
	if err == nil {
		return nil
	}
	return notDone{err}
}

// halt marks an error that ends a saga without undoing it.
type halt struct{ error }

func (e halt) Unwrap() error { return e.error }

// Halt implements saga.Halt.
func Halt(err error) error {
	if err == nil {
		return nil
	}
	return halt{err}
}

// Step implements saga.Step.
func Step[T any](c *Context, name string, do func(ctx context.Context) (T, error), undo func(ctx context.Context, result T) error) (T, error) {
	return runStep(c, name, nil, do, undo)
}

// runStep implements Step and StepWithRetry. retry is nil for a step that is not retried.
func runStep[T any](c *Context, name string, retry *retryState, do func(ctx context.Context) (T, error), undo func(ctx context.Context, result T) error) (T, error) {
	cmd := &command{place: c.nextPlace(history.Step, name), result: reflect.TypeFor[T](), retry: retry}
	run := c.co.run
	// returned is the result of do in this run. If the log cannot take it, the step fails, and the undo gets it from here.
	var returned T
	cmd.call = func(ctx context.Context) completion {
		if undo != nil {
			ctx = run.Compensated(ctx) // Only a step with an undo may call services that rely on a compensation.
		}
		var text string
		call := driver.CallOf(run.inst.ID, name, cmd.row.ID, false /* undoes */)
		if retry != nil {
			call.Attempt += retry.failedAttempts
		}
		var v T
		unencodable := false
		err := run.Guard(ctx, call, "step "+name, func(ctx context.Context) (err error) { // Guard adds a timeout, and catches panics.
			if err := exactjson.CheckType(cmd.result); err != nil {
				return Permanent(NotDone(err))
			}
			v, err = do(ctx)
			if err != nil {
				return err
			}
			text, err = JSON(v)
			unencodable = err != nil
			return err
		})
		if err == nil || unencodable {
			returned = v
		}
		if err == nil {
			return completion{value: text, status: machine.Succeeded}
		}

		end := completion{failure: run.FailureOf(err), status: machine.Unknown}
		end.permanent = unencodable || errors.As(err, new(permanent))
		// The step has certainly failed only if it did nothing, and no earlier call may have done its work.
		if !cmd.mayHaveRun && (errors.As(err, new(notDone)) || driver.SaysNotSent(err)) {
			end.status = machine.Failed
		}
		return end
	}
	if undo != nil {
		cmd.undo = func(ctx context.Context) error {
			if cmd.row.Status != machine.Succeeded {
				return undo(ctx, returned)
			}
			var v T
			if err := exactjson.Unmarshal([]byte(history.Value(cmd.row)), &v); err != nil {
				return fmt.Errorf("the result that is to be undone: %w", err)
			}
			return undo(ctx, v)
		}
	}
	return decodeResult[T](c, c.issueAndWait(cmd))
}

// Sleep pauses the saga for the duration d. The timer is logged, so it survives a restart.
func (c *Context) Sleep(d time.Duration) { c.Until(c.Now().Add(d)) }

// Until pauses the saga until the time t. The timer is logged, so it survives a restart.
func (c *Context) Until(t time.Time) {
	if now := c.Now(); t.Before(now) { // This also replaces the zero time, which in command.due would mean "never".
		t = now
	}
	cmd := &command{place: c.nextPlace(history.Timer, "sleep"), due: t}
	cmd.input = map[string]any{"until": t.UTC().Format(time.RFC3339Nano)}
	c.issueAndWait(cmd)
}

// Call runs the program with the given key (name@version) as a nested saga, and returns its result.
func Call[Out, In any](c *Context, key string, in In) (Out, error) {
	cmd := &command{place: c.nextPlace(history.Child, key), result: reflect.TypeFor[Out]()}
	text, err := JSON(in)
	if err != nil {
		var none Out
		return none, err
	}
	run := c.co.run
	cmd.input = map[string]any{codeIn: text}
	cmd.call = func(ctx context.Context) completion { return run.runNested(ctx, cmd, key, text) }
	cmd.undo = func(ctx context.Context) error { return run.undoNestedSaga(ctx, cmd, key) }
	return decodeResult[Out](c, c.issueAndWait(cmd))
}

// JSON encodes a value for the log. It fails unless the value would come back equal.
func JSON[T any](v T) (string, error) {
	text, err := exactjson.Encode(v)
	return string(text), err
}

// Version lets you change a saga's code while sagas are running. It returns the version of the named change that this
// saga must follow:
//
//	if c.Version("gift", 0, 1) >= 1 {
//		… // the new code
//	}
//
// A saga that reaches the call for the first time gets newest. A saga that had already passed this point before the
// call was added gets 0. After that, the saga always gets the same version, also in replays.
//
// oldest is the oldest version that the code still supports. A saga whose version is outside the range from oldest to
// newest stops with ErrChanged.
func (c *Context) Version(change string, oldest, newest int) int {
	c.co.checkCurrent()
	if change == "" || len(change) > 100 || oldest < 0 || oldest > newest {
		panic(fmt.Sprintf("saga: Version(%q, %d, %d): want a name of 1 to 100 bytes and 0 ≤ oldest ≤ newest", change, oldest, newest))
	}
	r := c.co.run
	version, cached := r.versions[change]
	path := "version " + change
	lookupFinished := r.allCommands[path] != nil && r.openCommands[path] == nil
	isLive := !r.history.Behind() && !r.undoing // the replay is over, and the saga is going forward
	// If no case applies, the log has no row for this lookup, and the saga gets version 0.
	switch {
	case cached:
	case lookupFinished:
		// Another branch's lookup has finished, but that branch has not yet run to store the result in r.versions.
		version, _ = decodeResult[int](c, r.allCommands[path].row)
	case r.history.Has(path) || isLive:
		cmd := &command{place: history.Place{Path: path, Kind: history.Version, Name: change}, value: fmt.Sprint(newest)}
		version, _ = decodeResult[int](c, c.issueAndWait(cmd))
	}
	r.versions[change] = version

	if version < oldest || version > newest {
		if r.undoing && !r.history.Has(path) {
			// Do not report changed code here. Either the saga was interrupted for an undo before it reached this call,
			// or the replay will report that the function does not reach the rest of the log.
			c.co.park() // never returns, like the park below
		}
		logged := history.Place{Path: path, Kind: history.Version, Name: fmt.Sprintf("%d of %q", version, change)}
		supported := history.Place{Path: path, Kind: history.Version, Name: fmt.Sprintf("%d to %d of %q", oldest, newest, change)}
		r.recordMismatch(logged, supported)
		c.co.park() // never returns: the run unwinds the coroutine
	}
	return version
}

// pathOfUndo is the prefix of the path of a compensation's row. The path of the compensated step follows it.
const pathOfUndo = "undo "
