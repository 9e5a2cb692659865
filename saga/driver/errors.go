package driver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/saga/expression"
	"github.com/qiao-tx/qiao/saga/javaerror"
	"github.com/qiao-tx/qiao/saga/machine"
)

// Errors of an Engine. Match them with errors.Is; those of saga/sagalog and
// saga/machine come through as well.
var (
	// ErrRunning: the instance is running, here or in another process.
	ErrRunning = phasetwo.ErrSagaRunning
	// ErrClosed: the engine is closing. Its unfinished sagas continue when an engine recovers them.
	ErrClosed = errors.New("the saga engine is closed")
	// ErrNoService: a state names a service that this engine does not have.
	ErrNoService = errors.New("no such service")
	// ErrFault: the state machine has a mistake, such as an expression that cannot be evaluated. The saga has ended.
	ErrFault = errors.New("the state machine has a mistake")
	// ErrChanged: the code does not match the saga's log. The saga stays where it is. For a saga in code the error is a
	// *ChangedError.
	ErrChanged = errors.New("the code of the saga has changed")
	// ErrNotRegistered: this engine does not have the code of the saga, or not in
	// its version.
	ErrNotRegistered = errors.New("the saga's code is not registered")
)

// Exception is an error that state machines know by its class.
type Exception struct {
	// Class is the name that Catch, Retry and $Exception{…} use; Also are further
	// ones, such as a base class. Every error goes by java.lang.Throwable and
	// java.lang.Exception.
	Class   string
	Also    []string
	Message string
	// NotSent: the service was not reached, so it did nothing. NoAnswer: it may
	// have done its work.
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

// Classes that errors of Go go by.
const (
	runtimeException = "java.lang.RuntimeException"
	socketTimeout    = "java.net.SocketTimeoutException"
	connectException = "java.net.ConnectException"
	ioException      = "java.io.IOException"
)

// FailureOf classifies an error of a service.
func (d *Driver) FailureOf(err error) *machine.Failure {
	f := &machine.Failure{Message: errdoc.Strip(err.Error())}
	var known *machine.Failure
	var exception *Exception
	var thrown *expression.Thrown
	switch {
	case errors.As(err, &known):
		return known
	case errors.As(err, &exception):
		f.Class, f.Also = exception.Class, append(f.Also, exception.Also...)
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
		networkClasses(f, err)
	}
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
	return javaerror.Fit(f, maxFailure)
}

// SaysNotSent reports whether err is an Exception with NotSent. Nothing else proves that a local function did nothing:
// it may have done some work before a connection of its own failed.
func SaysNotSent(err error) bool {
	var e *Exception
	return errors.As(err, &e) && e.NotSent
}

// maxFailure bounds an error in the log, in bytes: a little less than Seata's columns
// take on MySQL. People read its text, so it is cut.
const maxFailure = 60_000

func networkClasses(f *machine.Failure, err error) {
	var dial *net.OpError
	var timeout net.Error
	switch {
	case errors.Is(err, syscall.ECONNREFUSED), errors.As(err, &dial) && dial.Op == "dial":
		f.Network = machine.NotSent
		f.Also = append(f.Also, connectException, ioException)
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		f.Network = machine.NoAnswer
		f.Also = append(f.Also, socketTimeout, ioException)
	case errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		f.Network = machine.NoAnswer
		f.Also = append(f.Also, ioException)
	}
}

// NotUndone names the run that could not be undone last, and says why; empty if there is none.
func NotUndone(rows []*machine.Row) string {
	name, why := notUndone(rows)
	if why == nil {
		return ""
	}
	return name + " could not be undone: " + why.Message
}

func notUndone(rows []*machine.Row) (name string, why *machine.Failure) {
	for _, row := range slices.Backward(rows) {
		if row.IsCompensation() && row.Status != machine.Succeeded && row.Failure != nil {
			name := row.Name // in a state machine that of the compensation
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
