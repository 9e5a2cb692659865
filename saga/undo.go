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

// Compensate undoes what a saga did, the last state first, also after it has succeeded. params replace variables. A saga
// that was undone is returned as it is.
//
// Check the result's Compensation, because a failed compensation is no error. It is retried later if the engine has a
// coordinator or preset 2. Before you repair it in another way, call [Engine.StopRetries].
//
// Without params it also stops a saga that is running, in any process. If that process has not undone it after ten
// seconds, or ctx ends first, the error wraps [ErrUndoRequested]: the saga starts no further step, and will be undone.
// [ErrRunning] means the opposite: this call has undone nothing, and will not. There is one exception, for programs of
// release 0.5.0: without preset 2 or Config.CompensateOnce, the error after the ten seconds wraps both.
func (e *Engine) Compensate(ctx context.Context, id string, params map[string]any) (*Saga, error) {
	log, d, err := e.driver.Load(ctx, id)
	if err != nil {
		return nil, err
	}
	if len(params) > 0 || e.driver.CompensateOnce {
		return e.undoHere(ctx, id, d, params, driver.Always)
	}
	s, err := e.undo(ctx, log, d, machine.UndoRequested)
	if !errors.Is(err, ErrUndoRequested) {
		return s, err
	}
	requested := err
	wait, stop := context.WithTimeout(ctx, undoWait)
	defer stop()
	for e.driver.AwaitEnd(wait, id) == nil {
		s, err = e.Get(ctx, id)
		if err == nil && (s.Running || s.Compensation == "") { // it has ended before its run met the request
			s, err = e.carryOut(ctx, id, d, machine.UndoRequested)
		}
		if isLogged(s, err) {
			return s, err
		}
		if !errors.Is(err, ErrRunning) && !errors.Is(err, sagalog.ErrTaken) {
			return nil, errors.Join(undoPending{requested}, err)
		}
	}
	if ctx.Err() == nil && !e.driver.SettlesSagas() { // release 0.5.0 documents both errors for this case
		return nil, requested
	}
	return nil, errors.Join(undoPending{requested}, context.Cause(ctx))
}

// undoPending is the error of Compensate for a request that is stored. It hides the ErrRunning in the error that it holds,
// because callers take that to mean that the saga will not be undone.
type undoPending struct{ error }

func (e undoPending) Is(target error) bool { return target != ErrRunning && errors.Is(e.error, target) }

func (e undoPending) As(target any) bool { return errors.As(e.error, target) }

// StopRetries stops the engines from retrying a saga's failed compensation, for example before you refund by hand. It
// waits for an attempt that is in progress, and reports whether any retries were scheduled. [Engine.List] shows such
// sagas as Retrying. A later Compensate that fails starts the retries again. The undo of a step in doubt belongs to
// the saga that has the step, which may be a nested one.
//
// While the saga is an open global transaction, the coordinator retries instead. The error then wraps
// sagalog.ErrCoordinatorRetries.
func (e *Engine) StopRetries(ctx context.Context, id string) (stopped bool, err error) {
	store, ok := e.driver.Store.(sagalog.RetryStopper)
	if ok {
		return store.StopRetries(ctx, id)
	}
	if _, retries := e.driver.Store.(sagalog.NoticeBoard); retries {
		return false, fmt.Errorf("saga: a %T cannot stop retries; it must implement sagalog.RetryStopper", e.driver.Store)
	}
	_, err = e.driver.Instance(ctx, id)
	return false, err
}

// undo undoes a saga, or leaves that to its run. The error then wraps ErrUndoRequested, and also ErrRunning, which tells a
// coordinator that nothing has failed.
func (e *Engine) undo(ctx context.Context, log *machine.Log, d sagalog.Definition, kind machine.NoticeKind) (*Saga, error) {
	const attempts, pause = 20, 50 * time.Millisecond
	for attempt := 1; ; attempt++ {
		s, err := e.tryUndo(ctx, log, d, kind)
		// Another caller is restarting a saga that had ended. The log takes a request once it has that restart.
		overtaken := s == nil && !log.Instance.Live && (errors.Is(err, ErrRunning) || errors.Is(err, sagalog.ErrTaken))
		if !overtaken || attempt == attempts || !driver.Sleep(ctx, pause) {
			return s, err
		}
		log, _, err = e.driver.Load(ctx, log.Instance.ID)
		if err != nil {
			return nil, err
		}
	}
}

func (e *Engine) tryUndo(ctx context.Context, log *machine.Log, d sagalog.Definition, kind machine.NoticeKind) (*Saga, error) {
	id := log.Instance.ID
	requested, err := e.requestUndo(ctx, log, d, kind)
	if err != nil {
		return nil, fmt.Errorf("saga %s: store the request to undo it: %w", id, err)
	}
	if !requested {
		return e.undoHere(ctx, id, d, nil, driver.MayUndo(kind))
	}
	s, err := e.carryOut(ctx, id, d, kind)
	switch {
	case isLogged(s, err):
		return s, err
	case errors.Is(err, ErrRunning):
		return nil, fmt.Errorf("%w; %w", err, ErrUndoRequested)
	}
	return nil, fmt.Errorf("%w; %w: %w", err, ErrRunning, ErrUndoRequested)
}

// requestUndo stores the request to undo a saga if that is running and may be stopped, and reports whether it did.
func (e *Engine) requestUndo(ctx context.Context, log *machine.Log, d sagalog.Definition, kind machine.NoticeKind) (bool, error) {
	switch {
	case !log.Instance.Live:
		return false, nil
	case kind == machine.TimedOut && (d.Type != sagalog.Code || e.code.Able(d) != nil):
		// A state machine ends by its own time limit, and may still succeed. Only a saga's code knows its deadline.
		return false, nil
	case d.Type != sagalog.Code:
		// One that cannot be undone is better finished than stopped half-way.
		if undoable, err := e.states.Undoable(log, d); err != nil || !undoable {
			return false, err
		}
	}
	return e.driver.RequestUndo(ctx, log.Instance, kind)
}

// carryOut is undoHere for a stored request, which it then removes.
func (e *Engine) carryOut(ctx context.Context, id string, d sagalog.Definition, kind machine.NoticeKind) (*Saga, error) {
	s, err := e.undoHere(ctx, id, d, nil, driver.MayUndo(kind))
	if isLogged(s, err) {
		e.driver.RemoveUndoRequest(ctx, id)
	}
	return s, err
}

// undoHere undoes a saga in this process, unless another one runs it.
func (e *Engine) undoHere(ctx context.Context, id string, d sagalog.Definition, params map[string]any, may driver.Undoable) (*Saga, error) {
	switch {
	case d.Type != sagalog.Code:
		return e.states.Compensate(ctx, id, params, may)
	case len(params) > 0:
		return nil, noParameters(id)
	}
	return e.code.Compensate(ctx, id, may)
}

// seataTimeout is the longest time-out that every coordinator can hold.
const seataTimeout = math.MaxInt32 * time.Millisecond

// checkDeadline returns an error if a coordinator's time-out has come early, because it could not hold the saga's.
func (e *Engine) checkDeadline(i *machine.Instance, d sagalog.Definition) error {
	timeout := e.driver.Timeout
	if d.Type == sagalog.Code {
		timeout = e.code.TimeoutOf(d)
	}
	if deadline := i.Started.Add(timeout); i.Live && timeout > seataTimeout && time.Now().Before(deadline) {
		return fmt.Errorf("saga %s: %w, and has time until %s", i.ID, ErrRunning, deadline.Format(time.RFC3339))
	}
	return nil
}
