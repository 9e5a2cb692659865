package code

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file lets a saga's function wait for signals: named messages from outside,
// such as "paid". The function issues a command for the wait, and is suspended. The
// saga's run logs the command as a row, and resumes the function when a signal has
// arrived or the wait has timed out.

// Case is one of the signals that AwaitAny waits for, with the variable that receives its payload.
type Case struct {
	name    string
	payload reflect.Type
	// receive decodes the result of the wait into the caller's variable.
	receive func(c *Context, wait *machine.Row) error
}

// On implements saga.On.
func On[T any](name string, payload *T) Case {
	return Case{name, reflect.TypeFor[T](), func(c *Context, wait *machine.Row) error {
		v, err := decodeResult[T](c, wait)
		if payload != nil {
			*payload = v
		}
		return err
	}}
}

// Await implements saga.Await.
func Await[T any](c *Context, name string, timeout time.Duration) (T, error) {
	var payload T
	_, err := AwaitAny(c, timeout, On(name, &payload))
	return payload, err
}

// AwaitAny implements saga.AwaitAny.
func AwaitAny(c *Context, timeout time.Duration, cases ...Case) (string, error) {
	var names []string
	for _, awaited := range cases {
		checkName(awaited.name)
		if slices.Contains(names, awaited.name) {
			panic(fmt.Sprintf("saga: AwaitAny has two cases for the signal %q", awaited.name))
		}
		names = append(names, awaited.name)
	}
	if len(cases) == 0 {
		panic("saga: AwaitAny needs at least one case")
	}

	name := clip.Ellipsis(strings.Join(names, " or "), maxNameLength)
	cmd := &command{place: c.nextPlace(history.Wait, name), awaited: cases}
	cmd.chooseSignal(names[0]) // the default until a signal arrives
	input := map[string]any{}
	for _, awaited := range cases {
		input[cmd.fieldsKey(awaited.name)] = fieldsOf(awaited.payload)
	}
	cmd.input = input
	if timeout != 0 {
		cmd.due = c.co.run.now.Add(timeout)
		input["until"] = cmd.due.UTC().Format(time.RFC3339Nano)
	}

	row := c.issueAndWait(cmd)
	if row.Status != machine.Succeeded {
		return "", fmt.Errorf("%s: %w within %v", name, ErrNoSignal, timeout)
	}
	received := cases[slices.Index(names, cmd.signal)]
	return cmd.signal, received.receive(c, row)
}

// chooseSignal selects the named signal as the result of a wait. It returns false if the wait does not accept that name.
func (cmd *command) chooseSignal(name string) bool {
	n := slices.IndexFunc(cmd.awaited, func(c Case) bool { return c.name == name })
	if n < 0 {
		return false
	}
	cmd.signal = name
	cmd.result = cmd.awaited[n].payload
	return true
}

// fieldsKey returns the key under which a wait's logged input lists the fields of
// the given signal's payload type. From that list, a later run can detect that a
// deployment has renamed a field.
func (cmd *command) fieldsKey(signal string) string {
	if len(cmd.awaited) == 1 {
		return keyFields
	}
	return keyFields + " of " + signal
}

// checkDeadline checks whether the saga would time out before a new wait or timer
// expires. The code that handles the expiry would then never run. checkDeadline
// returns an error if the wait is at least as long as the saga's whole timeout. In
// the other cases of a late expiry it logs a warning, once for each program and wait.
func (r *run) checkDeadline(cmd *command) error {
	if cmd.due.IsZero() {
		return nil
	}
	deadline := r.deadline
	coordinatorDeadline := r.inst.Started.Add(r.timeout)
	if r.XID != "" && coordinatorDeadline.Before(deadline) {
		// The coordinator counts the timeout from the saga's start, and a restart does not extend it.
		deadline = coordinatorDeadline
	}
	length := cmd.due.Sub(r.now)
	if length < r.timeout && cmd.due.Before(deadline) {
		return nil
	}
	if length >= r.timeout {
		return fmt.Errorf("it may wait for %v, but the saga times out after %v; set a longer Flow.Timeout", length, r.timeout)
	}
	waitKey := [2]string{r.program.Key(), cmd.place.Name}
	if _, warned := r.e.warnedWaits.LoadOrStore(waitKey, true); !warned {
		r.Logger.Warn("saga: a wait may outlast the saga's time-out, which would undo the saga before the wait expires; set a longer Flow.Timeout",
			"saga", r.inst.ID, "flow", r.program.Key(), "wait", cmd.place.Name, "length", length, "timeout", r.timeout)
	}
	return nil
}
