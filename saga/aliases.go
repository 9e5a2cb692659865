package saga

import (
	"context"

	"github.com/qiao-tx/qiao/saga/code"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Config holds the settings of an [Engine]. Only Store is required. These are the fields that most programs use:
//
//   - Store is the log, from [sagalog.OpenSQL]. The engine does not close it.
//   - Coordinator makes each saga a global transaction. All engines of the application then need the same Store.
//   - Timeout limits a saga, from its start or from where it was resumed. Default 30 min.
//   - InvokeTimeout limits one call of a service. Default 5 min.
//   - Invokers call the remote services of state machines. The map's key is the ServiceType of a state.
//   - ErrorNames gives names to your error values. A state's Catch and Retry can use those names, and errors.Is finds
//     the values in a [StepError].
//   - MaxResult limits the result of a service, in bytes of JSON. Default 65,535.
//   - Tenant separates the sagas of several users of one Store. Default "000001", as in Seata.
//   - Logger receives errors and warnings that have no caller to return to. Default slog.Default.
//
// [driver.Config] describes every field.
type Config = driver.Config

// Coordinator is the engine's connection to the coordinator, for Config.Coordinator. Get it from client.Client.Saga, as
// in q.Client().Saga(). Only the engine calls its methods.
type Coordinator = driver.Coordinator

// Invoker calls the services of one ServiceType for state machines. Packages httpservice and grpcservice implement it.
// Its one method is called concurrently:
//
//	Invoke(ctx context.Context, r Request) (any, error)
//
// Invoke returns nil, or a result that encoding/json can encode. To choose the name by which states catch an error,
// return an [Exception].
type Invoker = driver.Invoker

// Request is the call that an [Invoker] is asked to make. The fields are:
//
//   - Service, Method, Type and ParameterTypes are copied from the state's definition.
//   - Input holds the evaluated arguments, as JSON values.
//   - Call is the [Call], with the idempotency key to pass on to the service.
type Request = driver.Request

// Call identifies one call of a step, or of its compensation. [FromContext] returns it. The fields are:
//
//   - Key is the idempotency key. It is the same in all repetitions of the call, also after a crash, and differs for
//     every other call.
//   - Compensates is, in a compensation, the Key of the call to undo. Otherwise it is empty.
//   - Instance is the ID of the saga, or of the nested state machine. State is the name of the state or step.
//   - XID is the ID of the global transaction. It is empty without a coordinator.
//   - Attempt counts the attempts, from 1.
type Call = driver.Call

// ScriptRunner runs the script of a ScriptTask state, and returns its result. Put it into Config.Scripts under the
// state's ScriptType. It is a function:
//
//	func(ctx context.Context, source string, variables map[string]any) (any, error)
type ScriptRunner = driver.ScriptRunner

// Exception is an error that a state machine's Catch and Retry can name. Return a *Exception from a service or an
// [Invoker]. The fields are:
//
//   - Class is the error's name, and Also lists further names, such as base classes. Every error also has the names
//     java.lang.Throwable and java.lang.Exception.
//   - Message is the error's text, and Cause is the error that it wraps.
//   - NotSent means that the service was not reached, so it has certainly done nothing.
//   - NoAnswer means that no reply came, so the service may have done its work.
type Exception = driver.Exception

// Saga is the state of one saga. The fields are:
//
//   - ID identifies the saga, Machine names its definition, and BusinessKey is the key that it was started with.
//   - Running is true until the saga has ended.
//   - Status is the outcome of the steps, such as "SU" (succeeded), "FA" (failed) or "UN" (unknown). Package
//     saga/machine has the constants.
//   - Compensation is the outcome of undoing the steps. It is empty if there was nothing to undo.
//   - Failure is the error that ended the saga, or nil.
//   - Variables holds the saga's variables at its end, or so far.
//   - States lists the logged runs of its states, in the order of their start. Do not change them.
type Saga = driver.Saga

// StartOptions has one field, BusinessKey. If it is set, a second start with the same key fails with sagalog.ErrExists,
// so a start can be retried safely.
type StartOptions = driver.StartOptions

// Run is a state machine that [Engine.StartAsync] has started. Its field ID is the saga's ID. Its method Wait(ctx)
// returns the [Saga] once it has ended. If ctx ends first, the saga continues.
type Run = driver.Run

// Context is the first argument of a saga's function. Pass it to [Step], [Await] and [Flow.Call]. Do not use it inside
// a step or a goroutine. It has these methods:
//
//   - ID() returns the saga's ID, which is its XID if the engine has a coordinator.
//   - Now() returns the time of the saga's last event, such as the end of a step. Use it instead of time.Now, because
//     it returns the same time when the function runs again after a crash.
//   - Sleep(d) and Until(t) are timers that survive a restart.
//   - Group() returns a [Group], which runs steps concurrently.
//   - Version(change, oldest, newest) lets you change the code of running sagas. It returns newest to a saga that
//     reaches the call for the first time, and 0 to a saga that had passed that place before the change. A saga whose
//     version is below oldest is refused with [ErrChanged].
type Context = code.Context

// Group runs parts of a saga concurrently. Get it from the Group method of a [Context]. It has these methods:
//
//   - Go(f) adds a function, which gets its own Context. The functions take turns, so they may share variables. Only
//     their steps, timers, waits and nested sagas run at the same time.
//   - Wait() waits for all functions, and returns their errors, joined in the order of the calls to Go.
type Group = code.Group

// StepError is the error of a failed step or nested saga. Its field Name is the step's name, and its method Failure()
// returns the error as it was logged.
//
// A StepError is restored from the log, so it does not wrap the original error. errors.Is matches only the error values
// in Config.ErrorNames.
type StepError = code.StepError

// ChangedError says where a saga's code no longer matches its log. It wraps [ErrChanged]. The fields are:
//
//   - Saga is the saga's ID. Flow and Version name its code.
//   - Logged is the action that the log has, and Found is the action that the code has reached instead.
//   - Reason describes a logged value that the code now reads differently, or an undo function that is gone.
type ChangedError = code.ChangedError

// SignalOptions has one field, Key. If it is set, a saga gets only one signal of that name and key, so [Engine.Signal]
// can be retried safely.
type SignalOptions = code.SignalOptions

// RetryPolicy says how [StepWithRetry] repeats a call. The zero value makes five attempts within about 15 seconds. The
// fields are:
//
//   - MaxAttempts is the number of attempts, including the first. Default 5. The saga's timeout also ends the retries.
//   - FirstDelay is the delay after the first failure. It doubles after each further failure. Default 1 s.
//   - MaxDelay limits the delay. Default 1 min, or FirstDelay if that is longer.
type RetryPolicy = code.RetryPolicy

// Case is one of the signals that [AwaitAny] waits for. It has no fields or methods for you to use. Create it with
// [On], as in saga.On("paid", &payment).
type Case = code.Case

// UnreadSignal is a signal that no saga has received. The fields are:
//
//   - Saga is the ID of the saga that it was sent to. It is empty if that saga has not started.
//   - BusinessKey is that saga's business key.
//   - Name is the signal's name, Payload is its value as JSON, and Sent is the time when it was sent.
type UnreadSignal = sagalog.Signal

// Filter selects the sagas that [Engine.List] returns. A saga must match every field that is set:
//
//   - State is a constant of package sagalog, such as [sagalog.StateUndoFailed].
//   - BusinessKey is the key that the saga was started with.
//   - Name is the name of a state machine, or of a saga in code without its version.
//   - InDoubt selects sagas whose [Summary] has StepsInDoubt, and UnreadSignals selects sagas with unread signals. Only
//     these two fields also select nested sagas.
type Filter = sagalog.Filter

// Summary describes a saga in the result of [Engine.List]. The fields are:
//
//   - ID and BusinessKey identify the saga. Name names its definition, such as "order@1" for a saga in code.
//   - State says how far the saga has come, such as [sagalog.StateRunning]. Started and Ended are its times.
//   - Failure is the message of the error that ended the saga.
//   - UndoFailure names the last compensation that has failed and has not succeeded since, with its error. Retrying is
//     true if the engines will retry it. A coordinator's retries are not shown.
//   - StepsInDoubt names the steps of a successful saga that failed with an unknown outcome, and were not undone.
//   - UnreadSignals lists the signals that were accepted for the saga, but that it never received.
type Summary = sagalog.Summary

// Errors of an Engine. Match them with errors.Is. An Engine also returns errors of the packages saga/sagalog and
// saga/machine.
var (
	// ErrRunning means that the saga is running, in this process or another, so the call has changed nothing.
	ErrRunning = driver.ErrRunning
	// ErrUndoRequested means that Compensate has stopped waiting, but its request is stored, and the saga will be
	// undone.
	ErrUndoRequested = sagalog.ErrUndoRequested
	// ErrClosed means that the engine is closing. Its unfinished sagas continue when an engine recovers them.
	ErrClosed = driver.ErrClosed
	// ErrInTransaction means that a saga was to be started or signalled inside a global transaction, whose rollback
	// would not undo that.
	ErrInTransaction = driver.ErrInTransaction
	// ErrNoService means that a state names a service that this engine does not have.
	ErrNoService = driver.ErrNoService
	// ErrFault means that the state machine has a mistake, such as an expression that cannot be evaluated. The saga has
	// ended.
	ErrFault = driver.ErrFault
)

// Errors of sagas in code.
var (
	// ErrChanged means that the code does not match the saga's log. The saga stops without being undone. For a saga in
	// code, the error is a *ChangedError.
	ErrChanged = driver.ErrChanged
	// ErrNotRegistered means that the saga's code, in the version that the saga started with, is not registered with
	// this engine.
	ErrNotRegistered = driver.ErrNotRegistered
	// ErrNoSignal means that Await has timed out.
	ErrNoSignal = code.ErrNoSignal
	// ErrEnded means that the saga has ended or is being undone, so it cannot receive the signal.
	ErrEnded = code.ErrEnded
)

// FromContext returns the [Call] for which a step, compensation or service function is running. The Call holds the
// idempotency key. The second result is false if ctx does not belong to a call.
func FromContext(ctx context.Context) (Call, bool) { return driver.FromContext(ctx) }
