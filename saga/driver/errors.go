package driver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/neterr"
	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/saga/expression"
	"github.com/qiao-tx/qiao/saga/javaerror"
	"github.com/qiao-tx/qiao/saga/machine"
)

// Errors of a saga engine. Match them with errors.Is. An engine also returns the errors of saga/sagalog and
// saga/machine.
var (
	// ErrRunning means that the saga is already running, in this process or in another.
	ErrRunning = phasetwo.ErrSagaRunning
	// ErrClosed means that the engine is closing. Its unfinished sagas continue when an engine recovers them.
	ErrClosed = errors.New("the saga engine is closed")
	// ErrInTransaction means that a saga was to be started or signalled inside a global transaction, whose rollback
	// would not undo that.
	ErrInTransaction = errors.New("a rollback of the global transaction would not undo it")
	// ErrNoService means that a state names a service that this engine does not have.
	ErrNoService = errors.New("no such service")
	// ErrFault means that the state machine has a mistake, such as an expression that cannot be evaluated. The saga has
	// ended.
	ErrFault = errors.New("the state machine has a mistake")
	// ErrChanged means that the code does not match the saga's log. The saga stays at its current step. For a saga in
	// code, the error is a *ChangedError.
	ErrChanged = errors.New("the code of the saga has changed")
	// ErrNotRegistered means that this engine does not have the saga's code, or does not have the version that the saga
	// needs.
	ErrNotRegistered = errors.New("the saga's code is not registered")
)

// Exception is an error with a class name, like a Java exception. A service or Invoker returns it to control which
// Catch, Retry and Status rules of a state machine match.
type Exception struct {
	// Class is the name that Catch, Retry and $Exception{…} use. Also lists further names, such as a base class. In
	// addition, every error matches java.lang.Throwable and java.lang.Exception.
	Class   string
	Also    []string
	Message string
	// NotSent means that the service was not reached, so it did nothing. NoAnswer means that no response arrived, so
	// the service may have done its work.
	NotSent, NoAnswer bool
	Cause             error
}

func (e *Exception) Error() string {
	if e.Message == "" && e.Cause != nil {
		return e.Cause.Error()
	}
	return e.Message
}

func (e *Exception) Unwrap() error { return e.Cause }

// The Java classes under which Go errors appear to a state machine.
const (
	runtimeException = "java.lang.RuntimeException"
	socketTimeout    = "java.net.SocketTimeoutException"
	connectException = "java.net.ConnectException"
	ioException      = "java.io.IOException"
)

// FailureOf converts the error of a service to the form that is logged and that state machines match. The class names
// come from an Exception or a script's exception in the error's chain, from Config.ErrorNames, and from the kind of
// network error, in that order. RuntimeException and the name of the Go type are always added.
func (d *Driver) FailureOf(err error) *machine.Failure {
	f := &machine.Failure{Message: errdoc.Strip(err.Error())}
	var failure *machine.Failure
	var exception *Exception
	var thrown *expression.Thrown
	switch {
	case errors.As(err, &failure):
		return failure
	case errors.As(err, &exception):
		f.Class = exception.Class
		f.Also = append(f.Also, exception.Also...)
		switch {
		case exception.NotSent:
			f.Network = machine.NotSent
		case exception.NoAnswer:
			f.Network = machine.NoAnswer
		}
	case errors.As(err, &thrown):
		f.Class, f.Message = thrown.Class, thrown.Message
		f.Also = append(f.Also, "java.lang."+thrown.Class)
	}
	for name, target := range d.ErrorNames {
		if errors.Is(err, target) {
			f.Also = append(f.Also, name)
		}
	}
	if f.Network == machine.NoNetwork {
		addNetworkClasses(f, err)
	}

	// Without a class of its own, the failure takes the first name. The other names go into Also, without duplicates.
	names := append(f.Also, runtimeException, fmt.Sprintf("%T", errdoc.Bare(err)))
	if f.Class == "" {
		f.Class = names[0]
	}
	f.Also = nil
	for _, name := range names {
		if name != f.Class && !slices.Contains(f.Also, name) {
			f.Also = append(f.Also, name)
		}
	}
	return javaerror.Fit(f, maxFailureBytes)
}

// SaysNotSent reports whether err is an Exception with NotSent set. Only that flag proves that a local function did
// nothing. A plain connection error does not, because the function may have done some work before it tried to connect.
func SaysNotSent(err error) bool {
	var e *Exception
	return errors.As(err, &e) && e.NotSent
}

// maxFailureBytes is the maximum size of an encoded error in the log, in bytes. It is a little less than the capacity of
// Seata's columns on MySQL. The message is meant for people, so it is truncated to fit.
const maxFailureBytes = 60_000

// addNetworkClasses sets f.Network and adds the matching Java class names to f, if err is a network error or a timeout.
func addNetworkClasses(f *machine.Failure, err error) {
	var dial *net.OpError
	var timeout net.Error
	switch {
	case neterr.Refused(err), errors.As(err, &dial) && dial.Op == "dial":
		f.Network = machine.NotSent
		f.Also = append(f.Also, connectException, ioException)
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		f.Network = machine.NoAnswer
		f.Also = append(f.Also, socketTimeout, ioException)
	case neterr.Broken(err):
		f.Network = machine.NoAnswer
		f.Also = append(f.Also, ioException)
	}
}

// NotUndone describes the most recent failed compensation among the rows, as in "charge could not be undone: connection
// refused". It returns "" if no compensation has failed.
func NotUndone(rows []*machine.Row) string {
	name, failure := lastFailedCompensation(rows)
	if failure == nil {
		return ""
	}
	return name + " could not be undone: " + failure.Message
}

// lastFailedCompensation finds the most recent failed compensation. It returns the name of the step that was to be undone, and the
// compensation's error.
func lastFailedCompensation(rows []*machine.Row) (name string, failure *machine.Failure) {
	for _, row := range slices.Backward(rows) {
		if row.IsCompensation() && row.Status != machine.Succeeded && row.Failure != nil {
			// In a state machine this is the name of the compensating state, so look for the row that it undoes.
			name := row.Name
			for _, undone := range rows {
				if undone.ID == row.CompensatedFor {
					name = undone.Name
				}
			}
			return name, row.Failure
		}
	}
	return "", nil
}
