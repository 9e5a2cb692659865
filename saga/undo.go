package saga

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// undoWait is how long Compensate waits for another run to undo a saga.
const undoWait = 10 * time.Second

// Compensate undoes the steps of a saga in reverse order, even if the saga has succeeded. The entries of params replace
// variables of a state machine. A saga that is already undone is returned unchanged.
//
// If a compensation fails, Compensate returns the saga together with a *FailedError. The
// compensation is retried later, so call [Engine.StopRetries] before you repair it in another way.
//
// Without params, Compensate also stops a saga that is running, in any process. It waits up to ten seconds, or until
// ctx ends, for that process to undo the saga. Two errors describe a saga that is not undone yet:
//
//   - [ErrUndoRequested] means that the request is stored. The saga starts no further step, and will be undone.
//   - [ErrRunning] means that this call has undone nothing, and will not cause an undo later.
func (e *Engine) Compensate(ctx context.Context, id string, params map[string]any) (*Saga, error) {
	s, err := e.compensate(ctx, id, params)
	if err == nil && s.Compensation != "" && s.Compensation != machine.Succeeded {
		return s, &FailedError{Saga: s}
	}
	return s, err
}

// compensate implements Compensate, but returns no error for a failed compensation.
func (e *Engine) compensate(ctx context.Context, id string, params map[string]any) (*Saga, error) {
	log, d, err := e.driver.Load(ctx, id)
	if err != nil {
		return nil, err
	}
	if len(params) > 0 {
		return e.undoLocally(ctx, id, d, params, driver.Always)
	}
	s, err := e.undo(ctx, log, d, machine.UndoRequested)
	if !errors.Is(err, ErrUndoRequested) {
		return s, err
	}

	// The request is stored. Wait for the saga's current run to end.
	requestedErr := err
	waitCtx, stop := context.WithTimeout(ctx, undoWait)
	defer stop()
	for e.driver.AwaitEnd(waitCtx, id) == nil {
		s, err = e.ensureUndone(ctx, id, d)
		if isLogged(s, err) {
			return s, err
		}
		if !errors.Is(err, ErrRunning) && !errors.Is(err, sagalog.ErrTaken) {
			return nil, errors.Join(undoPending{requestedErr}, err)
		}
	}
	return nil, errors.Join(undoPending{requestedErr}, context.Cause(ctx))
}

// ensureUndone returns the saga if its last run has ended with a compensation. Otherwise that run ended before it saw
// the undo request, so ensureUndone executes the request in this process.
func (e *Engine) ensureUndone(ctx context.Context, id string, d sagalog.Definition) (*Saga, error) {
	s, err := e.Get(ctx, id)
	if err != nil {
		return s, err
	}
	if s.Running || s.Compensation == "" {
		return e.executeUndoRequest(ctx, id, d, machine.UndoRequested)
	}
	return s, nil
}

// undoPending is the error that Compensate returns when its undo request is stored but not yet carried out. It hides
// the ErrRunning in the wrapped error, because callers take ErrRunning to mean that the saga will not be undone.
type undoPending struct{ error }

func (e undoPending) Is(target error) bool { return target != ErrRunning && errors.Is(e.error, target) }

func (e undoPending) As(target any) bool { return errors.As(e.error, target) }

// StopRetries stops all engines from retrying a saga's failed compensation, for example before you refund by hand. It
// waits for an attempt that is in progress, and reports whether any retries were scheduled. [Engine.List] shows sagas
// with scheduled retries as Retrying. If a later Compensate fails, the retries start again.
//
// To stop retrying the undo of a step in doubt (see [Step]), pass the ID of the saga that contains the step, which may
// be a nested saga.
//
// While the saga is an open global transaction, the coordinator does the retries instead. The error then wraps
// sagalog.ErrCoordinatorRetries.
func (e *Engine) StopRetries(ctx context.Context, id string) (stopped bool, err error) {
	store, ok := e.driver.Store.(sagalog.RetryStopper)
	if ok {
		return store.StopRetries(ctx, id)
	}
	if _, hasRetries := e.driver.Store.(sagalog.NoticeBoard); hasRetries {
		return false, fmt.Errorf("saga: a %T cannot stop retries; it must implement sagalog.RetryStopper", e.driver.Store)
	}
	// Retries are stored as notices, which are tasks in the log. A store without
	// notices never schedules retries, so only check that the saga exists.
	_, err = e.driver.Instance(ctx, id)
	return false, err
}

// undo compensates a saga, or stores a request for its current run to do so. In the
// second case the error wraps ErrUndoRequested. It also wraps ErrRunning, so that a
// coordinator's request is not treated as failed. kind says whether the cause is an
// explicit request or a timeout. A timeout does not undo a saga that has succeeded.
func (e *Engine) undo(ctx context.Context, log *machine.Log, d sagalog.Definition, kind machine.NoticeKind) (*Saga, error) {
	const (
		maxAttempts = 20
		retryDelay  = 50 * time.Millisecond
	)
	for attempt := 1; ; attempt++ {
		s, err := e.tryUndo(ctx, log, d, kind)
		// If the saga had ended but is now busy, another caller is restarting it. The log accepts an undo request only
		// once that restart is written, so reload and retry.
		busy := errors.Is(err, ErrRunning) || errors.Is(err, sagalog.ErrTaken)
		restartInProgress := s == nil && !log.Instance.Live && busy
		if !restartInProgress || attempt == maxAttempts {
			return s, err
		}
		if !driver.Sleep(ctx, retryDelay) {
			return s, err
		}
		log, _, err = e.driver.Load(ctx, log.Instance.ID)
		if err != nil {
			return nil, err
		}
	}
}

// tryUndo makes one attempt of undo. For a running saga it first stores the request, so that the request survives if
// the saga cannot be undone from this process.
func (e *Engine) tryUndo(ctx context.Context, log *machine.Log, d sagalog.Definition, kind machine.NoticeKind) (*Saga, error) {
	id := log.Instance.ID
	requested, err := e.requestUndo(ctx, log, d, kind)
	if err != nil {
		return nil, fmt.Errorf("saga %s: store the request to undo it: %w", id, err)
	}
	if !requested {
		return e.undoLocally(ctx, id, d, nil /* params */, driver.MayUndo(kind))
	}
	s, err := e.executeUndoRequest(ctx, id, d, kind)
	switch {
	case isLogged(s, err):
		return s, err
	case errors.Is(err, ErrRunning):
		return nil, fmt.Errorf("%w; %w", err, ErrUndoRequested)
	}
	return nil, fmt.Errorf("%w; %w: %w", err, ErrRunning, ErrUndoRequested)
}

// requestUndo stores a request to undo a saga, provided that the saga is running and may be interrupted. It reports
// whether it stored the request.
func (e *Engine) requestUndo(ctx context.Context, log *machine.Log, d sagalog.Definition, kind machine.NoticeKind) (bool, error) {
	switch {
	case !log.Instance.Live:
		return false, nil
	case kind == machine.TimedOut && (d.Type != sagalog.Code || e.code.Able(d) != nil):
		// A state machine enforces its own timeout, and may still succeed. For a saga in code, only a process that has
		// the code knows the deadline.
		return false, nil
	case d.Type != sagalog.Code:
		// If the state machine cannot be undone, it is better to let it finish than to stop it halfway.
		undoable, err := e.states.Undoable(log, d)
		if err != nil {
			return false, err
		}
		if !undoable {
			return false, nil
		}
	}
	return e.driver.RequestUndo(ctx, log.Instance, kind)
}

// executeUndoRequest executes a stored undo request with undoLocally, and removes the request once the outcome is in the log.
func (e *Engine) executeUndoRequest(ctx context.Context, id string, d sagalog.Definition, kind machine.NoticeKind) (*Saga, error) {
	s, err := e.undoLocally(ctx, id, d, nil /* params */, driver.MayUndo(kind))
	if isLogged(s, err) {
		e.driver.RemoveUndoRequest(ctx, id)
	}
	return s, err
}

// undoLocally compensates a saga in this process. It fails if another process is running the saga.
func (e *Engine) undoLocally(ctx context.Context, id string, d sagalog.Definition, params map[string]any, mayUndo driver.Undoable) (*Saga, error) {
	switch {
	case d.Type != sagalog.Code:
		return e.states.Compensate(ctx, id, params, mayUndo)
	case len(params) > 0:
		return nil, noParametersError(id)
	}
	return e.code.Compensate(ctx, id, mayUndo)
}

// seataTimeout is the longest timeout that every coordinator supports, about 24.8 days. Seata stores milliseconds in an
// int32.
const seataTimeout = math.MaxInt32 * time.Millisecond

// checkDeadline returns an error if the coordinator has timed a saga out before the saga's real deadline. That happens
// when the saga's timeout is longer than seataTimeout.
func (e *Engine) checkDeadline(i *machine.Instance, d sagalog.Definition) error {
	timeout := e.driver.Timeout
	if d.Type == sagalog.Code {
		timeout = e.code.TimeoutOf(d)
	}
	deadline := i.Started.Add(timeout)
	if i.Live && timeout > seataTimeout && time.Now().Before(deadline) {
		return fmt.Errorf("saga %s: %w, and has time until %s", i.ID, ErrRunning, deadline.Format(time.RFC3339))
	}
	return nil
}
