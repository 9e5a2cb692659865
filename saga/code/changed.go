package code

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
)

// ErrNoSignal means that Await has timed out.
var ErrNoSignal = errors.New("no signal has arrived")

// ChangedError reports that a saga's code no longer matches its log, and says where
// they differ. After a restart, the engine runs the saga's function again, and
// compares its actions (steps, timers and waits) with the logged actions. They
// differ if a deployment has, for example, inserted or renamed a step.
type ChangedError struct {
	Saga, Flow, Version string
	// Logged is the action that the log has, and Found is the action that the code has reached instead.
	Logged, Found history.Place
	// Reason describes a logged value that the code decodes differently, or an undo function that was removed. If that
	// is the only difference, Logged and Found both name the affected action. They are empty if the value is the saga's
	// input or result.
	Reason string
}

func (e *ChangedError) Error() string {
	if e.Reason != "" && e.Logged == e.Found {
		return fmt.Sprintf("saga %s of %s, version %s: the code has changed: %s; run the code that it began with, "+
			"and register the new code as another version", e.Saga, e.Flow, e.Version, e.Reason)
	}
	difference := (&history.Difference{Logged: e.Logged, Found: e.Found}).Error()
	if e.Reason != "" {
		difference += " (" + e.Reason + ")"
	}
	return fmt.Sprintf("saga %s of %s, version %s: the code has changed: %v; run the code that it began with, register the new code as another version, or call Context.Version before the new code",
		e.Saga, e.Flow, e.Version, difference)
}

func (e *ChangedError) Unwrap() error { return driver.ErrChanged }

// toChangedError converts a *history.Difference to a *ChangedError. It returns other errors, and nil, unchanged.
func (r *run) toChangedError(err error) error {
	var d *history.Difference
	if errors.As(err, &d) {
		return &ChangedError{Saga: r.inst.ID, Flow: r.program.Name, Version: r.program.Version, Logged: d.Logged, Found: d.Found,
			Reason: r.changeHint}
	}
	return err
}

// recordMismatch records a mismatch that a coroutine has found. The run stops with a ChangedError once the coroutines have
// yielded.
func (r *run) recordMismatch(logged, found history.Place) {
	r.mismatchErr = r.toChangedError(&history.Difference{Logged: logged, Found: found})
}

// changedAt returns a ChangedError for an action that the code still reaches, but whose value or undo has changed. The
// formatted text becomes its Reason.
func (r *run) changedAt(at history.Place, format string, args ...any) *ChangedError {
	return &ChangedError{Saga: r.inst.ID, Flow: r.program.Name, Version: r.program.Version, Logged: at, Found: at,
		Reason: fmt.Sprintf(format, args...)}
}

func (r *run) undoRemovedError(cmd *command) *ChangedError {
	return r.changedAt(cmd.place, "%v had an undo, which is nil now", cmd.place)
}

// warn logs a mismatch between code and log that does not stop the saga. A run warns only once for each action name.
func (r *run) warn(e *ChangedError) {
	if !r.warned[e.Logged.Name] {
		r.warned[e.Logged.Name] = true
		r.Logger.Warn("saga: the code does not match the log", "saga", e.Saga, "flow", r.program.Key(), "reason", e.Reason)
	}
}
