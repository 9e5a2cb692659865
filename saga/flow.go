package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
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
	// Timeout bounds a saga from its start, or from where it was resumed: one that has not ended then is undone. It
	// must be longer than what the saga waits for. Zero means Config.Timeout. Set it before Register.
	Timeout time.Duration
	// OnUnreadSignal is called for each signal that was accepted for a saga, but that the saga has ended without receiving.
	// An example is a payment that arrives just after the wait for it has expired, and has to be refunded. A signal also
	// counts as unread if the saga has received it, but was stopped by Compensate or its time-out before another step with
	// an undo began.
	//
	// It is called at least once, in any process that has the flow, and again until it returns nil. It may also be called
	// for a signal whose sender got ErrEnded. So it must be idempotent. If it is nil, the engine logs a warning, and
	// [Engine.List] shows the signal. Set it before Register.
	OnUnreadSignal func(ctx context.Context, s UnreadSignal) error
	name, version  string
	fn             func(c *Context, in In) (Out, error)
}

// Code makes a function a saga. The function must be deterministic: what it does
// may depend only on its input and on what the Context and the functions of this
// package give it. All else, also the time, random numbers and goroutines, belongs
// into steps. Whatever crashes, the function is run again from its start and gets
// what the log has, until it comes to what was not done yet.
//
// A saga keeps the version that it began with. In and Out, and what steps return, go through JSON, in which whole
// numbers keep every digit.
func Code[In, Out any](name, version string, fn func(c *Context, in In) (Out, error)) *Flow[In, Out] {
	return &Flow[In, Out]{name: name, version: version, fn: fn}
}

// Registrable is a *Flow.
type Registrable interface{ program() *code.Program }

func (f *Flow[In, Out]) program() *code.Program {
	run := func(c *Context, in any) (string, error) {
		out, err := f.fn(c, *in.(*In))
		if err != nil {
			return "", err
		}
		return code.JSON(out)
	}
	return &code.Program{Name: f.name, Version: f.version, Timeout: f.Timeout, Input: reflect.TypeFor[In](), Run: run,
		OnUnreadSignal: f.OnUnreadSignal}
}

// Step calls do, at least once, and returns its result when that is in the log. Under preset 2 it returns earlier, and the
// result is logged together with the saga's next call or its end. If the saga fails later, or is rolled back, undo is called with the result: the last step first. undo may be nil.
//
// After an error the step is in doubt: the function gets the error as a *StepError,
// and undo is called with the zero value, and must succeed if nothing was done. Wrap
// the error with NotDone if that is certain. If the function handles the error and the saga succeeds, preset 2 undoes
// the step then; otherwise the engine logs a warning. Do not retry a step in a loop, because each pass has another
// idempotency key. Use [StepWithRetry].
//
// FromContext has the key by which services recognise repetitions. The name appears
// in the log, and as a branch of the transaction.
func Step[T any](c *Context, name string, do func(ctx context.Context) (T, error), undo func(ctx context.Context, result T) error) (T, error) {
	return code.Step(c, name, do, undo)
}

// StepWithRetry is [Step] for a call that is repeated after an error. All attempts have the same idempotency key, and
// the function sees only the outcome of the last. The count of attempts and the time of the next one are in the log, so
// they survive a restart. An error that is wrapped with [Permanent] ends the retries.
//
// If the step fails for good, it is in doubt unless every attempt has returned an error from [NotDone]. It is also in
// doubt if the saga has restarted between two attempts, or is undone during a back-off.
func StepWithRetry[T any](c *Context, name string, policy RetryPolicy, do func(ctx context.Context) (T, error), undo func(ctx context.Context, result T) error) (T, error) {
	return code.StepWithRetry(c, name, policy, do, undo)
}

// Permanent wraps an error of [StepWithRetry] that another attempt would not cure. For a refusal that has changed nothing,
// such as a declined card, return Permanent(NotDone(err)).
func Permanent(err error) error { return code.Permanent(err) }

// Await waits for a signal that Engine.Signal gives to the saga, which may have come
// before. Each is delivered once, in the order of their arrival. With a timeout it
// gives up after that time with ErrNoSignal, at once if it is negative; zero waits without end.
// A signal that was sent after that time is left for a later Await, also if no node ran the saga then.
func Await[T any](c *Context, name string, timeout time.Duration) (T, error) {
	return code.Await[T](c, name, timeout)
}

// AwaitAny is [Await] for the first of several signals. It decodes that signal's payload into the variable of its case,
// and returns its name. The other signals are left for a later wait.
//
//	var payment Payment
//	var reason string
//	name, err := saga.AwaitAny(c, 30*time.Minute, saga.On("paid", &payment), saga.On("cancel", &reason))
func AwaitAny(c *Context, timeout time.Duration, cases ...Case) (string, error) {
	return code.AwaitAny(c, timeout, cases...)
}

// On returns the case of [AwaitAny] for the signal with a name. payload is the variable that receives its value.
func On[T any](name string, payload *T) Case { return code.On(name, payload) }

// Call runs f as a nested saga and returns its result. If it fails it is undone, and the error is a *StepError. It is
// also undone if the outer saga fails later.
func (f *Flow[In, Out]) Call(c *Context, in In) (Out, error) {
	return code.Call[Out](c, f.name+"@"+f.version, in)
}

// NotDone wraps the error of a step that has certainly done nothing, and so needs no undo. After any other error the
// step is in doubt. So is a step that repeats a call interrupted by a crash, as that call may have done its work.
func NotDone(err error) error { return code.NotDone(err) }

// Halt wraps the error of a saga's function so that the saga ends in doubt (UN), and nothing is undone.
// [Engine.Forward], which a coordinator calls from time to time, retries the step that failed last and continues. If
// the function has run another step because of that failure, the saga can only be undone.
func Halt(err error) error { return code.Halt(err) }

// Started is a saga under way, or one that has ended.
type Started[Out any] struct {
	// ID is the saga's, its XID under a coordinator.
	ID string
	// Existed means that [Flow.StartOnce] has found the saga, instead of starting it.
	Existed bool
	// run is nil if Wait is to follow the saga to whichever process runs it.
	run    *Run
	engine *Engine
}

// Wait returns the result of a saga once it has ended: an error that is a *FailedError if it has failed. If ctx ends
// first, the saga continues.
func (s *Started[Out]) Wait(ctx context.Context) (Out, error) {
	if s.run == nil {
		saga, err := s.engine.awaitEnd(ctx, s.ID)
		return result[Out](s.engine, saga, err)
	}
	saga, err := s.run.Wait(ctx)
	return result[Out](s.engine, saga, err)
}

func result[Out any](e *Engine, s *Saga, err error) (Out, error) {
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

// StartOnce starts the saga with a business key, or returns it if it exists already. In that case in is ignored. Use it
// where a request may be repeated, and may reach another replica the second time. Wait of the result works as
// [Flow.Wait] does.
//
// The error wraps sagalog.ErrExists if the key belongs to a saga with another name.
func (f *Flow[In, Out]) StartOnce(ctx context.Context, e *Engine, businessKey string, in In) (*Started[Out], error) {
	if businessKey == "" {
		return nil, fmt.Errorf("saga: start %s once: the business key is empty", f.name)
	}
	started, err := f.Start(ctx, e, in, StartOptions{BusinessKey: businessKey})
	if err == nil {
		return &Started[Out]{ID: started.ID, engine: e}, nil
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

// Run begins a saga and waits for its result, as Start and Wait.
func (f *Flow[In, Out]) Run(ctx context.Context, e *Engine, in In, o StartOptions) (Out, error) {
	s, err := f.Start(ctx, e, in, o)
	if err != nil {
		var none Out
		return none, err
	}
	return s.Wait(ctx)
}

// Result waits for a saga that was begun earlier, also by another process, and
// returns what Wait would have. While another process runs it the error is ErrRunning; [Flow.Wait] waits then too.
func (f *Flow[In, Out]) Result(ctx context.Context, e *Engine, id string) (Out, error) {
	saga, err := e.Wait(ctx, id)
	return result[Out](e, saga, err)
}

// Wait returns the result of a saga once it has ended, whichever process runs it. It notices an end in another process
// within a quarter of a second. If ctx ends first, the saga continues.
func (f *Flow[In, Out]) Wait(ctx context.Context, e *Engine, id string) (Out, error) {
	return (&Started[Out]{ID: id, engine: e}).Wait(ctx)
}

// FailedError is the error of a saga in code that has failed, halted or been undone.
type FailedError struct{ Saga *Saga }

func (e *FailedError) Error() string {
	s := e.Saga
	text := fmt.Sprintf("saga %s of %s", s.ID, s.Machine)
	if s.Status == machine.Unknown {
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
	case machine.Failed:
		text += "; " + cmp.Or(driver.NotUndone(s.States), "it could not be undone") + "; Engine.Compensate tries again"
	}
	return text
}
