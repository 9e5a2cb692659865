package saga

import (
	"context"

	"github.com/qiao-tx/qiao/saga/code"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Config configures an [Engine]. Only Store, the log, is required. Coordinator makes sagas global transactions, Timeout
// bounds a saga (default 30 min), InvokeTimeout one call (5 min), and Invokers call remote services. [driver.Config]
// has all fields.
type Config = driver.Config

// Coordinator is the engine's connection to the transaction coordinator. The method Saga of a client.Client returns
// one.
type Coordinator = driver.Coordinator

// Invoker calls the services of one ServiceType for state machines. Its one method, Invoke(ctx, Request) (any, error),
// is called concurrently. Packages httpservice and grpcservice implement it.
type Invoker = driver.Invoker

// Request is what an [Invoker] gets: the state's Service and Method, the evaluated Input, and the [Call]. See
// [driver.Request].
type Request = driver.Request

// Call identifies a call to its service. Key is the idempotency key, which all repetitions share; in a compensation,
// Compensates is the Key of the call to undo. See [FromContext] and [driver.Call].
type Call = driver.Call

// ScriptRunner runs a script with variables and returns its result.
type ScriptRunner = driver.ScriptRunner

// Exception is an error with a Class, which a state machine's Catch and Retry can name. Set NotSent if the service has
// certainly done nothing. See [driver.Exception].
type Exception = driver.Exception

// Saga is the state of one saga. Status is the outcome of its steps, Compensation that of undoing them (empty if
// nothing was undone), and Failure the error that ended it. It also has its ID, its Variables and the logged States.
// See [driver.Saga].
type Saga = driver.Saga

// StartOptions has one field, BusinessKey. If it is set, a second start with the same key fails with sagalog.ErrExists,
// so a start can be retried safely.
type StartOptions = driver.StartOptions

// Run is a started state machine. It has the saga's ID, and Wait(ctx), which returns the [Saga] when it has ended.
type Run = driver.Run

// Context is the first argument of a saga's function. Pass it to [Step], [Await] and [Flow.Call]. Its methods are ID,
// Now, the durable timers Sleep and Until, Group, and Version for changing the code of running sagas. Do not use it in
// a step or a goroutine. See [code.Context].
type Context = code.Context

// Group runs parts of a saga concurrently. Get one from the [Context], add functions with Go, and call Wait. Each
// function has its own Context. See [code.Group].
type Group = code.Group

// StepError is the error of the step or nested saga with its Name. It is restored from the log, so it does not wrap the
// original error: errors.Is matches only the values of Config.ErrorNames.
type StepError = code.StepError

// ChangedError says where a saga's code departs from its log: the log has the action Logged and the code the action
// Found, or Reason describes a changed value. It wraps [ErrChanged].
type ChangedError = code.ChangedError

// SignalOptions has one field, Key. If it is set, a saga gets only one signal of that name and key, so [Engine.Signal]
// can be retried safely.
type SignalOptions = code.SignalOptions

// RetryPolicy says how [StepWithRetry] repeats a call: at most MaxAttempts times (default 5), with a delay that begins at
// FirstDelay (1 s) and doubles up to MaxDelay (1 min). See [code.RetryPolicy].
type RetryPolicy = code.RetryPolicy

// Case is one of the signals that [AwaitAny] waits for. [On] makes it.
type Case = code.Case

// UnreadSignal is a signal that no saga has received. It has the id of its Saga, the saga's BusinessKey, its own Name, its
// Payload as JSON, and the time when it was Sent.
type UnreadSignal = sagalog.Signal

// Filter selects the sagas of [Engine.List] by State, BusinessKey and Name, or those with a step InDoubt or with
// UnreadSignals. The states are constants of package sagalog. See [sagalog.Filter].
type Filter = sagalog.Filter

// Summary describes a saga in a list: its ID, Name, BusinessKey and State, and anything that needs attention. See
// [sagalog.Summary].
type Summary = sagalog.Summary

// Errors of an Engine. Match them with errors.Is; those of saga/sagalog and
// saga/machine come through as well.
var (
	// ErrRunning: the saga is running, here or in another process, so the call has changed nothing. [Engine.Compensate]
	// describes one exception.
	ErrRunning = driver.ErrRunning
	// ErrUndoRequested: Compensate has stopped waiting, but its request is stored, and the saga will be undone.
	ErrUndoRequested = sagalog.ErrUndoRequested
	// ErrClosed: the engine is closing. Its unfinished sagas continue when an engine recovers them.
	ErrClosed = driver.ErrClosed
	// ErrNoService: a state names a service that this engine does not have.
	ErrNoService = driver.ErrNoService
	// ErrFault: the state machine has a mistake, such as an expression that cannot be evaluated. The saga has ended.
	ErrFault = driver.ErrFault
)

// Errors of sagas in code.
var (
	// ErrChanged: the code does not match the saga's log. The saga stays where it is. For a saga in code the error is a
	// *ChangedError.
	ErrChanged = driver.ErrChanged
	// ErrNotRegistered: this engine does not have the code of the saga, or not in
	// its version.
	ErrNotRegistered = driver.ErrNotRegistered
	// ErrNoSignal: Await has timed out.
	ErrNoSignal = code.ErrNoSignal
	// ErrEnded: the saga has ended or is being undone, so a signal to it reaches nobody.
	ErrEnded = code.ErrEnded
)

// FromContext returns the Call that a service function serves.
func FromContext(ctx context.Context) (Call, bool) { return driver.FromContext(ctx) }
