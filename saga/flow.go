package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/saga/code"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Flow is a saga that is written as a Go function. Make it with Code, and give it to
// Engine.Register in each process that starts such sagas or may recover them.
type Flow[In, Out any] struct {
	// Timeout limits the duration of a saga, counted from its start or from when it was resumed. A saga that has not
	// ended by then is undone, so Timeout must be longer than the saga's timers and waits. Zero means Config.Timeout.
	// Set it before Register.
	Timeout time.Duration
	// OnUnreadSignal is called for each signal that was accepted for a saga, if the saga ended without receiving it. An
	// example is a payment that arrives just after the wait for it has expired, and has to be refunded. A signal also
	// counts as unread if the saga received it, and then failed before any step had done work. If Compensate or the timeout
	// stops the saga, only steps with an undo count.
	//
	// The function is called at least once, in any process that has registered the flow, and is retried until it
	// returns nil. It may also be called for a signal whose sender got ErrEnded. So it must be idempotent. If a saga's calls
	// take more than a second, those for other sagas run beside them.
	//
	// A nested flow without OnUnreadSignal and HandBack uses those of its outer flow. Without any handler, the signal stays in
	// the log for an operator: see [Engine.Settle]. Set it before Register.
	OnUnreadSignal func(ctx context.Context, s UnreadSignal) error
	// HandBack names the signals, such as "paid", that go to OnUnreadSignal whenever the saga is undone after it has
	// received them, unless a step with an undo began after them. The signals that it does not name, such as "cancel", need
	// no refund.
	//
	// If HandBack is nil and a step without an undo has run after a signal, that step may have refunded the signal. It then
	// stays in the log for an operator, in Summary.UncoveredSignals. Set it before Register.
	HandBack []string
	// InheritSignals makes a nested flow receive the signals of its outermost saga even where they may be meant for another
	// saga: if the flow calls Context.ID, runs twice at the same time, or waits for the same name as another saga. The first
	// wait then gets the signal. Set it before Register.
	InheritSignals bool
	name, version  string
	fn             func(c *Context, in In) (Out, error)
}

// Code returns a Flow that runs fn as a saga.
//
// After a crash, the engine replays the saga: it runs fn again from the start, and completed steps return their logged
// results without being called. So fn must be deterministic. It may depend only on its input, and on the results of the
// Context's methods and of this package's functions. Put everything else inside steps, including reading the clock,
// random numbers and goroutines.
//
// A saga keeps the version that it started with. In, Out and the results of steps are stored as JSON. A value that
// would not come back equal, such as one with an unexported field, is refused.
func Code[In, Out any](name, version string, fn func(c *Context, in In) (Out, error)) *Flow[In, Out] {
	return &Flow[In, Out]{name: name, version: version, fn: fn}
}

// Registrable is a saga in code that [Engine.Register] accepts. Every *Flow implements it, whatever its type
// parameters.
type Registrable interface{ program() *code.Program }

func (f *Flow[In, Out]) program() *code.Program {
	run := func(c *Context, in any) (string, error) {
		out, err := f.fn(c, *in.(*In))
		if err != nil {
			return "", err
		}
		return code.JSON(out)
	}
	return &code.Program{Name: f.name, Version: f.version, Timeout: f.Timeout, Input: reflect.TypeFor[In](), Output: reflect.TypeFor[Out](), Run: run,
		OnUnreadSignal: f.OnUnreadSignal, HandBack: slices.Clone(f.HandBack), InheritSignals: f.InheritSignals}
}

// Step runs one step of a saga. It calls do at least once, and returns its result. The result is logged together with
// the saga's next call or its end, so a crash may repeat do even after Step has returned.
//
// If the saga later fails or is rolled back, undo is called with the step's result. Steps are undone in reverse order.
// undo may be nil.
//
// If do returns an error, Step returns it as a *StepError, and the step is "in doubt": it may or may not have done its
// work. Its undo is then called with the zero value, and must succeed even if nothing was done. If do has certainly
// done nothing, wrap its error with NotDone. If the saga's function handles the error and the saga succeeds, the engine
// undoes the step at the saga's end. If the step has no undo, the engine logs a warning.
//
// Do not retry a step in a loop, because each iteration has a different idempotency key. Use [StepWithRetry].
//
// Inside do and undo, FromContext returns the idempotency key, with which a service can recognize repeated calls. The
// step's name appears in the log, and as a branch of the global transaction.
func Step[T any](c *Context, name string, do func(ctx context.Context) (T, error), undo func(ctx context.Context, result T) error) (T, error) {
	return code.Step(c, name, do, undo)
}

// StepWithRetry is like [Step], but retries do after an error. All attempts have the same idempotency key, and the
// saga's function sees only the outcome of the last attempt. The number of attempts and the time of the next attempt
// are logged, so they survive a restart. An error that is wrapped with [Permanent] ends the retries.
//
// If the last attempt fails, the step is in doubt, unless every attempt returned an error wrapped with [NotDone]. The
// step is also in doubt if the saga restarted between two attempts, or is undone during a backoff.
func StepWithRetry[T any](c *Context, name string, policy RetryPolicy, do func(ctx context.Context) (T, error), undo func(ctx context.Context, result T) error) (T, error) {
	return code.StepWithRetry(c, name, policy, do, undo)
}

// Permanent wraps an error to stop the retries of [StepWithRetry]. For a refusal that has changed nothing, such as a
// declined card, return Permanent(NotDone(err)).
func Permanent(err error) error { return code.Permanent(err) }

// Await waits for a signal with the given name, sent by Engine.Signal, and returns its payload. The signal may have
// been sent before the call. Each signal is delivered once, in the order of arrival.
//
// Await fails with ErrNoSignal when the timeout has passed. A timeout of zero means no limit, and a negative timeout
// expires at once. A signal that was sent after the timeout expired is left for a later Await, even if no node was
// running the saga at that time.
func Await[T any](c *Context, name string, timeout time.Duration) (T, error) {
	return code.Await[T](c, name, timeout)
}

// AwaitAny is like [Await], but waits for the first of several signals. It decodes that signal's payload into the
// variable of its case, and returns the signal's name. The other signals are left for a later wait.
//
//	var payment Payment
//	var reason string
//	name, err := saga.AwaitAny(c, 30*time.Minute, saga.On("paid", &payment), saga.On("cancel", &reason))
func AwaitAny(c *Context, timeout time.Duration, cases ...Case) (string, error) {
	return code.AwaitAny(c, timeout, cases...)
}

// On returns a case for [AwaitAny] that accepts the named signal, and decodes its value into payload.
func On[T any](name string, payload *T) Case { return code.On(name, payload) }

// Call runs f as a nested saga and returns its result. If it fails it is undone, and the error is a *StepError. It is
// also undone if the outer saga fails later.
func (f *Flow[In, Out]) Call(c *Context, in In) (Out, error) {
	return code.Call[Out](c, f.name+"@"+f.version, in)
}

// NotDone wraps the error of a step that has certainly done nothing, and so needs no undo. After any other error, the
// step is in doubt and will be undone. NotDone has no effect if the call is being repeated after a crash, because the
// interrupted call may have done its work.
func NotDone(err error) error { return code.NotDone(err) }

// Halt wraps the error that a saga's function returns, so that the saga ends with the status UN (unknown) and nothing
// is undone. [Engine.Forward] then retries the step that failed last, and continues the saga. A coordinator calls
// Forward periodically. If the function has run another step in reaction to that failure, the saga cannot continue and
// can only be undone.
func Halt(err error) error { return code.Halt(err) }

// Started is a handle for waiting on a saga that has been started. The saga may already have ended.
type Started[Out any] struct {
	// ID is the saga's ID. With a coordinator, it is the XID.
	ID string
	// Existed is true if [Flow.StartOnce] found an existing saga instead of starting a new one.
	Existed bool
	// run is the saga's run in this process. If it is nil, Wait waits for the saga in whichever process runs it.
	run    *Run
	engine *Engine
}

// Wait waits until the saga has ended, and returns its result. If the saga has failed, the error is a *FailedError. If
// ctx ends first, the saga continues.
func (s *Started[Out]) Wait(ctx context.Context) (Out, error) {
	if s.run == nil {
		saga, err := s.engine.awaitEnd(ctx, s.ID)
		return decodeResult[Out](s.engine, saga, err)
	}
	saga, err := s.run.Wait(ctx)
	return decodeResult[Out](s.engine, saga, err)
}

// decodeResult converts the outcome of waiting for a saga to the saga's result. It passes err through, and returns a
// *FailedError if the saga has not succeeded or was undone.
func decodeResult[Out any](e *Engine, s *Saga, err error) (Out, error) {
	var out Out
	if err != nil {
		return out, err
	}
	if s.Status != machine.Succeeded || s.Compensation != "" {
		return out, &FailedError{Saga: s}
	}
	err = e.code.Result(s, &out)
	return out, err
}

// Start starts a saga, and returns when it is in the log. With a BusinessKey it is safe to retry after an error.
// Inside a global transaction, the error is [ErrInTransaction].
func (f *Flow[In, Out]) Start(ctx context.Context, e *Engine, in In, o StartOptions) (*Started[Out], error) {
	text, err := code.JSON(in)
	if err != nil {
		return nil, fmt.Errorf("saga: start %s: %w", f.name, err)
	}
	r, err := e.code.Start(ctx, f.name+"@"+f.version, text, o)
	if err != nil {
		return nil, err
	}
	return &Started[Out]{ID: r.ID, run: r, engine: e}, nil
}

// StartOnce starts a saga with the given business key. If a saga with that key already exists, StartOnce returns it and
// ignores in. Use StartOnce when a request may be repeated, possibly to a different replica. The result's Wait method
// works across processes, as [Flow.Wait] does.
//
// The error wraps sagalog.ErrExists if the key belongs to a saga with another name.
func (f *Flow[In, Out]) StartOnce(ctx context.Context, e *Engine, businessKey string, in In) (*Started[Out], error) {
	if businessKey == "" {
		return nil, fmt.Errorf("saga: start %s once: the business key is empty", f.name)
	}
	started, err := f.Start(ctx, e, in, StartOptions{BusinessKey: businessKey})
	if err == nil {
		return &Started[Out]{ID: started.ID, engine: e}, nil // Leave run out, so that Wait also follows the saga to another process.
	}
	if !errors.Is(err, sagalog.ErrExists) {
		return nil, err
	}
	s, readErr := e.ByBusinessKey(ctx, businessKey)
	if readErr != nil {
		return nil, fmt.Errorf("saga: start %s once: read the saga that has the key: %w", f.name, readErr)
	}
	if !strings.HasPrefix(s.Machine, f.name+"@") {
		return nil, fmt.Errorf("%w; the key belongs to the saga %s of %s", err, s.ID, s.Machine)
	}
	return &Started[Out]{ID: s.ID, Existed: true, engine: e}, nil
}

// Run starts a saga and waits for its result. It is a shorthand for Start followed by Wait.
func (f *Flow[In, Out]) Run(ctx context.Context, e *Engine, in In, o StartOptions) (Out, error) {
	s, err := f.Start(ctx, e, in, o)
	if err != nil {
		var none Out
		return none, err
	}
	return s.Wait(ctx)
}

// Result returns the result of a saga that was started earlier, by any process. If this process is running the saga,
// Result waits for it to end. If another process is running it, Result returns ErrRunning; use [Flow.Wait] to wait in
// that case too.
func (f *Flow[In, Out]) Result(ctx context.Context, e *Engine, id string) (Out, error) {
	saga, err := e.Wait(ctx, id)
	return decodeResult[Out](e, saga, err)
}

// Wait returns the result of a saga once it has ended, whichever process runs it. It notices an end in another process
// within a quarter of a second. If ctx ends first, the saga continues.
func (f *Flow[In, Out]) Wait(ctx context.Context, e *Engine, id string) (Out, error) {
	return (&Started[Out]{ID: id, engine: e}).Wait(ctx)
}

// FailedError is the error of a saga that has failed, halted or been undone.
type FailedError struct{ Saga *Saga }

func (e *FailedError) Error() string {
	s := e.Saga
	text := fmt.Sprintf("saga %s of %s", s.ID, s.Machine)
	if s.Status == machine.Unknown && s.Compensation == "" {
		text += " has halted"
	} else if s.Status != machine.Succeeded {
		text += " has failed"
	}
	if s.Failure != nil {
		text += ": " + s.Failure.Message
	}
	switch s.Compensation {
	case machine.Succeeded:
		text += "; it was undone"
	case machine.Failed, machine.Unknown:
		text += "; " + cmp.Or(driver.NotUndone(s.States), "it could not be undone") + "; Engine.Compensate tries again"
	}
	return text
}
