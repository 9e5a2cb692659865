package txn

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// This file defines the conditions of the state machine's transition table
// (table.go). A step is the handling of one event, and each condition is used only
// with the kind of event that it asserts. A request or order is a phase-two request
// to a resource manager, and an answer is its response. st.round summarizes the
// answers to one round of such requests. DueAt is the time of the transaction's next
// timeout or retry.
//
// A saga gets one request for the whole transaction, and its application answers
// with a status that describes the whole saga. Its branches are also called steps.

// condition is a predicate that selects among the rows of the transition table for the same event.
type condition struct {
	// name describes the condition in STATES.md.
	name  string
	holds func(*step) bool
}

// These conditions select among the rows in table.go. They are grouped by event: requests for a decision and ticks,
// then registrations and reports, then the responses of phase two, and finally the responses and reports of sagas.
var (
	timeUp = &condition{"the time-out has passed", func(st *step) bool {
		return st.now >= st.state.Global.Deadline()
	}}
	// dueEarly can hold on a shared store. An earlier release may have stored the transaction with its long timeout
	// capped at the largest value that it supported. The transaction is then due before its real deadline.
	dueEarly = &condition{"the transaction is due before its time-out", (*step).dueTimeHasCome}
	idle     = &condition{"no branch needs a request", func(st *step) bool {
		return needsNoRequests(st.state, nothingToDo)
	}}
	idleToCommit = &condition{"no branch needs a request to commit", func(st *step) bool {
		return needsNoRequests(st.state, nothingToCommit)
	}}
	timeUpAndIdle = &condition{"the time-out has passed and no branch needs a request", func(st *step) bool {
		return timeUp.holds(st) && idle.holds(st)
	}}
	// The caller of a commit need not wait for asynchronous branches. AT branches
	// are asynchronous.
	allAsynchronous = &condition{"all branches commit asynchronously", func(st *step) bool {
		for i := range st.state.Branches {
			if b := &st.state.Branches[i]; !isAsynchronous(b) && !nothingToCommit(b) {
				return false
			}
		}
		return !IsSaga(st.state)
	}}
	due = &condition{"the next attempt is due", func(st *step) bool {
		return st.event.(Tick).Forced || st.dueTimeHasCome()
	}}
	dueAndEmpty = &condition{"the next attempt is due and no branch is left", func(st *step) bool {
		return due.holds(st) && len(st.state.Branches) == 0 && !IsSaga(st.state)
	}}
	dueWithForeignStatus = &condition{"the next attempt is due because another program wrote the status", (*step).dueTimeHasCome}

	// notSagaStep selects the registrations that are refused after the decision or the timeout. A saga's steps are
	// exempt, because its application continues the saga at that point and registers further steps (Java:
	// SagaCore.globalSessionStatusCheck).
	notSagaStep = &condition{"the branch is no step of a saga", func(st *step) bool {
		e := st.event.(*Register)
		// A claim is a branch without work, which records the first delivery of a request.
		stepOrClaim := e.Type == protocol.TypeSaga || e.Claim
		return !stepOrClaim || !IsSaga(st.state)
	}}
	timeUpForBranches = &condition{"the time-out has passed, and the branch is no step of a saga", func(st *step) bool {
		return timeUp.holds(st) && notSagaStep.holds(st)
	}}
	alreadyRegistered = &condition{"the branch id or the request key is already registered", func(st *step) bool {
		return st.existingBranch() != nil
	}}
	malformed = &condition{"the registration is malformed", func(st *step) bool {
		return st.event.(*Register).check() != nil
	}}
	actionInsideTry = &condition{"an action joins a transaction that runs inside a try", func(st *step) bool {
		return isAction(st.event.(*Register).Type) && st.state.Global.Labels.Get(storage.LabelNoActions) != ""
	}}
	atMaxBranches = &condition{"the transaction has as many branches as it may", func(st *step) bool {
		return len(st.state.Branches) >= st.MaxBranches
	}}
	// The report carries data that phase two needs, which a rollback request that
	// has already left would lack.
	sharesData = &condition{"phase one shares data that the ordered rollback would not know", func(st *step) bool {
		return st.event.(Report).Shares
	}}
	sharesAfterRollback = &condition{"phase one shares data, and a rollback was ordered", func(st *step) bool {
		return sharesData.holds(st) && !Commits(st.state)
	}}
	unknownBranch = &condition{"the branch does not exist", func(st *step) bool {
		return st.state.Branch(st.event.(Report).BranchID) == nil
	}}

	answersToRollback = &condition{"the answers are to rollback requests", func(st *step) bool {
		return st.event.(*Answers).Rollback
	}}
	answersToCommit = &condition{"the answers are to commit requests", func(st *step) bool {
		return !st.event.(*Answers).Rollback
	}}
	nothingNew = &condition{"the answers change nothing", func(st *step) bool {
		d := &st.round
		return len(d.done) == 0 && !d.needsRetry && !d.failedPermanently && !d.sagaDone
	}}
	failedPermanently = &condition{"a branch can never carry out its request", func(st *step) bool { return st.round.failedPermanently }}
	needsRetry        = &condition{"a branch needs the request again", func(st *step) bool { return st.round.needsRetry }}
	allDone           = &condition{"no branch is left", func(st *step) bool {
		return st.round.sagaDone || (st.round.remaining == 0 && !IsSaga(st.state))
	}}
	asyncAnswersOutstanding = &condition{"asynchronous answers are outstanding", func(st *step) bool {
		return st.state.Global.Status == protocol.StatusAsyncCommitting
	}}
	onlyAsynchronousLeft = &condition{"only asynchronous branches are left", func(st *step) bool {
		return st.round.remainingSync == 0
	}}

	sagaCompensated = &condition{"the saga was compensated", func(st *step) bool {
		return st.round.sagaStatus == protocol.BranchPhaseTwoRollbacked
	}}
	sagaCompensating = &condition{"the saga has to be compensated", func(st *step) bool {
		return st.round.sagaStatus == protocol.BranchPhaseTwoRollbackFailedRetryable
	}}
	sagaNeverBegan = &condition{"the saga did not begin", func(st *step) bool {
		return st.round.sagaStatus == protocol.BranchPhaseOneFailed
	}}
	sagaForwarding = &condition{"the saga has to be continued", func(st *step) bool {
		return st.round.sagaStatus == protocol.BranchPhaseTwoCommitFailedRetryable
	}}

	notSaga          = &condition{"the transaction is not a saga", func(st *step) bool { return !IsSaga(st.state) }}
	reportsCommitted = sagaReportsStatus("Committed", protocol.StatusCommitted)
	// Java's coordinator treats a saga that is reported as Finished as rolled back.
	reportsRollbacked    = sagaReportsStatus("Rollbacked or Finished", protocol.StatusRollbacked, protocol.StatusFinished)
	reportsRollbackRetry = sagaReportsStatus("RollbackRetrying, TimeoutRollbackRetrying or UnKnown",
		protocol.StatusRollbackRetrying, protocol.StatusTimeoutRollbackRetrying, protocol.StatusUnKnown)
	reportsCommitRetry = sagaReportsStatus("CommitRetrying", protocol.StatusCommitRetrying)
	// reportsTooLate holds if a step was still running when the saga's rollback was requested, and the engine then
	// reports forward progress. The report is ignored. An engine compensates the saga when the phase-two request
	// arrives.
	reportsTooLate = &condition{"the saga is being undone, and the reported status is Committed or CommitRetrying", func(st *step) bool {
		return rollsBackOnRequest(st.state) && (reportsCommitted.holds(st) || reportsCommitRetry.holds(st))
	}}
	// stepTooLate refuses a new step of a saga that is being rolled back, because the engine may not have received the
	// phase-two request yet. If a compensation has failed, the engine has received the request. A new step is then
	// allowed, because the application has asked for it deliberately.
	stepTooLate = &condition{"the saga is being undone, and no compensation has failed", func(st *step) bool {
		if st.event.(*Register).Type != protocol.TypeSaga || !rollsBackOnRequest(st.state) {
			return false
		}
		compensationFailed := func(b storage.Branch) bool { return b.Status == protocol.BranchPhaseTwoRollbackFailedRetryable }
		return !slices.ContainsFunc(st.state.Branches, compensationFailed)
	}}
	reportsFailure = sagaReportsStatus("CommitFailed, RollbackFailed or TimeoutRollbackFailed", statusesByPhase[parked]...)
)

// dueTimeHasCome reports whether the transaction has a due time, and that time has been reached.
func (st *step) dueTimeHasCome() bool {
	g := &st.state.Global
	return g.DueAt != 0 && g.DueAt <= st.now
}

// rollsBackOnRequest reports whether a transaction is rolling back for a reason other than its timeout.
func rollsBackOnRequest(s *storage.State) bool {
	switch s.Global.Status {
	case protocol.StatusRollbacking, protocol.StatusRollbackRetrying:
		return true
	case protocol.StatusRollbackFailed:
		return IsStopped(s)
	}
	return false
}

// sagaReportsStatus returns a condition that holds if a SagaReport carries one of the given statuses.
func sagaReportsStatus(name string, statuses ...protocol.GlobalStatus) *condition {
	return &condition{"the reported status is " + name, func(st *step) bool {
		return slices.Contains(statuses, st.event.(SagaReport).Status)
	}}
}

// needsNoRequests reports whether phase two needs no request at all, because canSkip returns true for every branch. A
// saga always needs a request.
func needsNoRequests(s *storage.State, canSkip func(*storage.Branch) bool) bool {
	if IsSaga(s) {
		return false
	}
	for i := range s.Branches {
		if !canSkip(&s.Branches[i]) {
			return false
		}
	}
	return true
}

// existingBranch returns the branch that this Register event has already added, or nil.
//
// The request key, an idempotency key, matches if the client has repeated its
// request. The branch id matches if the coordinator processes the same event again.
// That happens when the store's response to the write was lost, and the coordinator
// then found that another node had changed the transaction.
func (st *step) existingBranch() *storage.Branch {
	e := st.event.(*Register)
	key := e.Key()
	for i := range st.state.Branches {
		b := &st.state.Branches[i]
		if b.ID == e.ID || (key != "" && requestKeyOf(b) == key) {
			return b
		}
	}
	return nil
}

// maxApplicationData is Java's limit in bytes (server.applicationDataLimit).
const maxApplicationData = 64_000

// check returns an error if the registration has an unknown branch type, too much application data, or invalid rows to
// lock.
func (e *Register) check() error {
	m, ok := modeOf(e.Type)
	if !ok {
		return fmt.Errorf("branch type %s is not known; known are AT, TCC, SAGA, XA", e.Type)
	}
	if len(e.ApplicationData) > maxApplicationData {
		return fmt.Errorf("application data has %d bytes, at most %d are kept: store large arguments yourself and pass a reference",
			len(e.ApplicationData), maxApplicationData)
	}
	if m.locks {
		return storage.CheckRows(e.ResourceID, e.LockKey)
	}
	return nil
}
