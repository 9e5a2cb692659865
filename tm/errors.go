package tm

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/protocol"
)

// Errors of a transaction manager. Match them with errors.Is; one error may
// match several.
var (
	// ErrTimedOut means that the transaction outlived its time-out and is rolled back.
	ErrTimedOut = errors.New("the global transaction timed out")
	// ErrRolledBack means that a commit was requested, but the coordinator had decided to roll back.
	ErrRolledBack = errors.New("the global transaction is rolled back")
	// ErrRollbackOnly means that a participant prevented the commit, so the transaction was rolled back. The
	// participant's reason is wrapped as well.
	ErrRollbackOnly = errors.New("a participant allows only rollback")
	// ErrHeuristic means that the transaction did not end as decided, in whole or in part: a branch failed
	// permanently in phase two, an operator stopped it, or the coordinator's store has lost branches. Changes may
	// remain, whatever else the error matches. It needs an operator, and the message says where to look.
	ErrHeuristic = errors.New("the global transaction did not end as decided")
	// ErrCommitted means that Tx.Rollback was called after Tx.Commit had succeeded, as happens with a deferred
	// Rollback. The call did nothing, and nothing is wrong. The error also matches ErrHeuristic, like the error of
	// every rollback that comes too late.
	ErrCommitted = errors.New("the global transaction has already committed")
	// ErrNotFound means that the coordinator never knew the transaction, or has forgotten it.
	ErrNotFound = errors.New("the coordinator does not know the global transaction")
	// ErrOutcomeUnknown means that the transaction may have committed or rolled back. Do not run it again until
	// Manager.Wait has returned its outcome. If the error also matches ErrNotFound, the coordinator does not know the
	// outcome either, and only the services' data show it.
	ErrOutcomeUnknown = errors.New("the outcome of the global transaction is unknown")
	// ErrGlobalOutcomeUnknown is an alias of ErrOutcomeUnknown, whose name distinguishes it from
	// datasource.ErrLocalOutcomeUnknown.
	ErrGlobalOutcomeUnknown = ErrOutcomeUnknown
	// ErrUnavailable means that no coordinator responded, or that the coordinator's store failed. The error is an
	// *Unavailable. An error from Run matches it only if the transaction has certainly not committed.
	ErrUnavailable = protocol.ErrUnavailable
	// ErrLockConflict means that a participant, in any service, needed a row that another global transaction has
	// locked. The transaction is rolled back, and can be run again. If transactions were waiting for each other, the
	// error also matches ErrDeadlock. Package rm exports the same two errors.
	ErrLockConflict = protocol.ErrLockConflict
	ErrDeadlock     = protocol.ErrDeadlock
	// ErrCannotValidate means that a transaction with Options.RepeatableRead has a query, a called service or a
	// coordinator that cannot give repeatable reads. A retry does not help. The message names the remedy.
	ErrCannotValidate = protocol.ErrCannotValidate
	// ErrMismatch means that the branches of a checked transaction (see client.CheckedCommits) did not match the work of its
	// successful calls: a call was repeated, or it failed after it had written. The transaction is rolled back. A retry
	// helps only if the fault was temporary. If a service writes and then returns an error on purpose, call it with
	// AcceptErrors.
	ErrMismatch = errors.New("its branches differ from the work that its caller knows of")
	// ErrBranchMismatch is an alias of ErrMismatch, whose name distinguishes it from datasource.ErrContextMismatch.
	ErrBranchMismatch = ErrMismatch
	// ErrHiddenError means that a reply had a success status, although a Java handler threw an exception or a Go
	// handler's Run failed after a write. The commit then rolls back, and Options.Retries does not retry it. Check the
	// reply and return an error, or make the call with AcceptErrors.
	ErrHiddenError = errors.New("a called service has hidden an error")
	// ErrPropagation means that Run was called inside a transaction with the Propagation Never, or outside of one with
	// Mandatory. The function was not run.
	ErrPropagation = errors.New("the propagation forbids it")
	// ErrProtected means that the Guard refused to let the transaction begin. Nothing was run, and the caller may retry
	// later.
	ErrProtected = errors.New("refused by the guard of global transactions")
	// ErrRefused means that the coordinator refused the request for another reason.
	ErrRefused = errors.New("the coordinator refused")
)

// Unavailable is the error of a request that no coordinator answered, or that none could carry out because its store
// failed or was full. It matches [ErrUnavailable]. tm.Unavailable and rm.Unavailable are the same type, with these
// fields:
//
//   - Op names the request, such as "begin", "commit" or "register branch".
//   - SafeToRetry is true if the request was certainly not carried out. If it is false, only the reply may have been
//     lost.
//   - Cause is the underlying error.
type Unavailable = protocol.Unavailable

// Outcome is the error returned when a commit or rollback request ends with an unexpected status, for example a commit
// of a transaction that has been rolled back.
type Outcome struct {
	XID string
	// Asked is "commit" or "rollback".
	Asked string
	// Status is the status that the coordinator returned.
	Status protocol.GlobalStatus
	// kinds are the sentinels that the error matches.
	kinds []error
	// lost says why changes may remain that the coordinator does not know. It is nil if the coordinator knows them all.
	lost error
}

func (e *Outcome) Error() string {
	text := fmt.Sprintf("%s of %s: %v (status %s)", e.Asked, e.XID, e.kinds[0], e.Status)
	if e.lost != nil {
		text += fmt.Sprintf(": %s; %s", errdoc.Strip(e.lost.Error()), lostRemedy)
	} else if errors.Is(e, ErrHeuristic) && !errors.Is(e, ErrCommitted) {
		text += "; a Qiao server tells why, and what to do: qiao tx show " + e.XID
	}
	if entry, ok := errorDocs.Find(e); ok {
		return entry.Text(text)
	}
	return text
}

// Unwrap returns the sentinels that describe the outcome.
func (e *Outcome) Unwrap() []error { return e.kinds }

// commitOutcome converts the status in a commit response to an error. It returns nil if the transaction has committed
// or is committing. Java's transaction manager treats several other statuses as success, but they are errors here.
func commitOutcome(x string, status protocol.GlobalStatus) error {
	var kinds []error
	switch status {
	case protocol.StatusCommitted, protocol.StatusAsyncCommitting,
		protocol.StatusCommitting, protocol.StatusCommitRetrying:
		return nil
	case protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying,
		protocol.StatusTimeoutRollbacked:
		kinds = []error{ErrTimedOut, ErrRolledBack}
	case protocol.StatusTimeoutRollbackFailed:
		kinds = []error{ErrTimedOut, ErrHeuristic}
	case protocol.StatusRollbacking, protocol.StatusRollbackRetrying, protocol.StatusRollbacked:
		kinds = []error{ErrRolledBack}
	case protocol.StatusRollbackFailed, protocol.StatusRollbackRetryTimeout,
		protocol.StatusStopRollbackOrRollbackRetry, protocol.StatusCommitFailed,
		protocol.StatusCommitRetryTimeout, protocol.StatusStopCommitOrCommitRetry:
		kinds = []error{ErrHeuristic}
	case protocol.StatusFinished: // see Coordinator.Commit
		kinds = []error{ErrRolledBack, ErrNotFound}
	default:
		kinds = []error{ErrOutcomeUnknown}
	}
	return &Outcome{XID: x, Asked: "commit", Status: status, kinds: kinds}
}

// forgottenOutcome returns the error for a commit of a transaction that the coordinator does not know, but may have
// committed after an earlier request.
func forgottenOutcome(x string) error {
	return &Outcome{XID: x, Asked: "commit", Status: protocol.StatusFinished, kinds: []error{ErrNotFound, ErrOutcomeUnknown}}
}

// rollbackOutcome converts the status in a rollback response to an error. It returns nil if the transaction has rolled
// back or is rolling back.
//
// commitSent is true if a commit request may have been carried out. It matters when the coordinator does not know the
// transaction: without a commit request the transaction has not committed, but with one its outcome is unknown. Only
// Tx.verifyRollback can tell whether the rollback covers every branch.
func rollbackOutcome(x string, status protocol.GlobalStatus, commitSent bool) error {
	var kinds []error
	switch status {
	case protocol.StatusFinished:
		if !commitSent {
			return nil
		}
		kinds = []error{ErrNotFound, ErrOutcomeUnknown}
	case protocol.StatusRollbacked, protocol.StatusRollbacking, protocol.StatusRollbackRetrying,
		protocol.StatusTimeoutRollbacked, protocol.StatusTimeoutRollbacking,
		protocol.StatusTimeoutRollbackRetrying:
		return nil
	case protocol.StatusRollbackFailed, protocol.StatusTimeoutRollbackFailed,
		protocol.StatusRollbackRetryTimeout, protocol.StatusStopRollbackOrRollbackRetry,
		protocol.StatusCommitted, protocol.StatusAsyncCommitting, protocol.StatusCommitting,
		protocol.StatusCommitRetrying, protocol.StatusCommitFailed,
		protocol.StatusCommitRetryTimeout, protocol.StatusStopCommitOrCommitRetry:
		kinds = []error{ErrHeuristic}
	default:
		kinds = []error{ErrOutcomeUnknown}
	}
	return &Outcome{XID: x, Asked: "rollback", Status: status, kinds: kinds}
}
