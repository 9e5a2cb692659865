package saga

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// resource is the rm.Resource through which the coordinator drives sagas. A commit request continues the saga, and a
// rollback request compensates it, as in org.apache.seata.saga.rm.SagaResourceManager.
//
// A request normally has the branch ID protocol.WholeSaga. Any other branch ID also means that an operator has done or
// undone that branch's step by hand.
type resource struct{ e *Engine }

func (r resource) ID() string {
	application, group := r.e.driver.Coordinator.Identity()
	return application + "#" + group
}

func (r resource) BranchType() protocol.BranchType { return protocol.TypeSaga }

// Closed implements rm.Closable, so that another engine in this process can take over the phase-two requests after
// Close.
func (r resource) Closed() bool { return r.e.driver.Closed() }

// Commit continues the saga, and returns a branch status that describes how the saga
// has actually ended. A saga has two outcomes: Status is the outcome of its steps,
// and Compensation is the outcome of undoing them, or "" if that has not begun.
func (r resource) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	_, d, err := r.e.driver.Load(ctx, b.XID)
	if errors.Is(err, sagalog.ErrNotFound) { // the saga never began
		return protocol.BranchPhaseTwoCommitted, nil
	}
	if err != nil {
		return protocol.BranchPhaseTwoCommitFailedRetryable, err
	}

	// If an operator has done a step by hand, the step's result follows the first line of the application data.
	_, result, _ := strings.Cut(b.ApplicationData, "\n")
	var saga *Saga
	switch {
	case b.ID == protocol.WholeSaga:
		saga, err = r.forward(ctx, b.XID, d)
	case d.Type == sagalog.Code:
		saga, err = r.e.code.ForwardExcept(ctx, b.XID, strconv.FormatInt(b.ID, 10), result)
	case result != "":
		err = fmt.Errorf("saga %s: %w: a state of a state machine is resolved without a result", b.XID, machine.ErrDenied)
	default: // an operator has done the step of this branch by hand
		saga, err = r.e.states.ForwardExcept(ctx, b.XID, strconv.FormatInt(b.ID, 10))
	}

	switch {
	case !isLogged(saga, err):
		return protocol.BranchPhaseTwoCommitFailedRetryable, err
	case saga.Compensation == machine.Succeeded:
		return protocol.BranchPhaseTwoRollbacked, nil
	case saga.Compensation != "":
		return protocol.BranchPhaseTwoRollbackFailedRetryable, failureReason(nil, saga)
	case saga.Status == machine.Succeeded:
		return protocol.BranchPhaseTwoCommitted, nil
	case saga.Status == machine.Failed:
		return protocol.BranchPhaseOneFailed, nil
	}
	return protocol.BranchPhaseTwoCommitFailedRetryable, failureReason(err, saga)
}

// forward continues a saga, unless its rollback has already begun. In that case the coordinator has missed a report,
// and learns of the rollback from the response.
func (r resource) forward(ctx context.Context, id string, d sagalog.Definition) (saga *Saga, err error) {
	if d.Type == sagalog.Code {
		saga, err = r.e.code.Commit(ctx, id)
	} else {
		saga, err = r.e.states.Commit(ctx, id)
	}
	if err != nil && ctx.Err() != nil && r.e.driver.Life(id) != nil {
		// The request has ended while the saga is still running. That is not a failure.
		err = fmt.Errorf("%w: %w", ErrRunning, err)
	}
	return saga, err
}

// Rollback compensates the saga. After a timeout, a saga whose recover strategy is Forward is not compensated: the
// status CommitFailedRetryable makes the coordinator request a commit instead.
func (r resource) Rollback(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	log, d, err := r.e.driver.Load(ctx, b.XID)
	if errors.Is(err, sagalog.ErrNotFound) {
		return protocol.BranchPhaseTwoRollbacked, nil
	}
	if err != nil {
		return protocol.BranchPhaseTwoRollbackFailedRetryable, err
	}

	// In a rollback request, the application data is the status of the global transaction.
	timedOut := b.ApplicationData == protocol.StatusTimeoutRollbacking.String() ||
		b.ApplicationData == protocol.StatusTimeoutRollbackRetrying.String()
	kind := machine.UndoRequested
	if timedOut && b.ID == protocol.WholeSaga {
		if d.RecoverStrategy == string(statelang.Forward) {
			return protocol.BranchPhaseTwoCommitFailedRetryable, nil
		}
		if err := r.e.checkDeadline(log.Instance, d); err != nil { // The coordinator's timeout may be shorter than the saga's.
			return protocol.BranchPhaseTwoRollbackFailedRetryable, err
		}
		kind = machine.TimedOut
	}

	var saga *Saga
	resolvedStep := strconv.FormatInt(b.ID, 10) // the step that an operator has undone by hand, unless the ID is WholeSaga
	switch {
	case b.ID == protocol.WholeSaga:
		saga, err = r.e.undo(ctx, log, d, kind)
	case d.Type == sagalog.Code:
		saga, err = r.e.code.CompensateExcept(ctx, b.XID, resolvedStep)
	default:
		saga, err = r.e.states.CompensateExcept(ctx, b.XID, resolvedStep)
	}

	if !isLogged(saga, err) {
		return protocol.BranchPhaseTwoRollbackFailedRetryable, failureReason(err, saga)
	}
	switch {
	case saga.Compensation == machine.Succeeded:
		return protocol.BranchPhaseTwoRollbacked, nil
	case saga.Compensation == "" && saga.Status == machine.Succeeded:
		// The saga has succeeded. This status makes the coordinator request a commit, whose response reports the
		// success.
		return protocol.BranchPhaseTwoCommitFailedRetryable, nil
	case saga.Compensation == "" && !saga.Running && err == nil: // it has nothing to undo
		return protocol.BranchPhaseTwoRollbacked, nil
	}
	return protocol.BranchPhaseTwoRollbackFailedRetryable, failureReason(err, saga)
}

// isLogged reports whether the saga state that an operation returned is durable.
// That is so without an error, and after ErrFault, a mistake in a state machine that
// ends the saga. After other errors, the state of the stopped run may be ahead of
// the log. It must not be reported, because the coordinator stops sending requests
// once it is told that a saga has ended.
func isLogged(s *Saga, err error) bool {
	return s != nil && (err == nil || errors.Is(err, driver.ErrFault))
}

// failureReason returns err if it is not nil. Otherwise it returns the saga's failed compensation or its failure as an
// error, or nil if there is neither.
func failureReason(err error, s *Saga) error {
	if err != nil {
		return err
	}
	if s == nil {
		return nil
	}
	if text := driver.NotUndone(s.States); text != "" {
		return errors.New(text)
	}
	if s.Failure != nil {
		return errors.New(s.Failure.Message)
	}
	return nil
}
