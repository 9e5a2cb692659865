package txn

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// condition chooses between the rows for one event.
type condition struct {
	name  string
	holds func(*step) bool
}

var (
	timeUp = &condition{"the time-out has passed", func(st *step) bool {
		return st.now >= st.s.Global.Deadline()
	}}
	// An earlier release that has adopted a write of Java's schedules a long time-out at the largest that it knows.
	dueEarly = &condition{"the transaction is due before its time-out", func(st *step) bool {
		g := &st.s.Global
		return g.DueAt != 0 && g.DueAt <= st.now
	}}
	idle = &condition{"no branch needs a request", func(st *step) bool {
		return noOrders(st.s, nothingToDo)
	}}
	idleToCommit = &condition{"no branch needs a request to commit", func(st *step) bool {
		return noOrders(st.s, nothingToCommit)
	}}
	timeUpAndIdle = &condition{"the time-out has passed and no branch needs a request", func(st *step) bool {
		return timeUp.holds(st) && idle.holds(st)
	}}
	asynchronous = &condition{"all branches commit asynchronously", func(st *step) bool {
		for i := range st.s.Branches {
			if b := &st.s.Branches[i]; !isAsynchronous(b) && !nothingToCommit(b) {
				return false
			}
		}
		return !IsSaga(st.s)
	}}
	due = &condition{"the next attempt is due", func(st *step) bool {
		g := &st.s.Global
		return st.event.(Tick).Forced || g.DueAt != 0 && g.DueAt <= st.now
	}}
	dueAndEmpty = &condition{"the next attempt is due and no branch is left", func(st *step) bool {
		return due.holds(st) && len(st.s.Branches) == 0 && !IsSaga(st.s)
	}}
	foreign = &condition{"the next attempt is due because another program wrote the status", func(st *step) bool {
		g := &st.s.Global
		return g.DueAt != 0 && g.DueAt <= st.now
	}}

	// noStep keeps others out after a decision or the time-out. The application of a saga goes on with it then, and registers further steps
	// (SagaCore.globalSessionStatusCheck).
	noStep = &condition{"the branch is no step of a saga", func(st *step) bool {
		e := st.event.(*Register)
		return e.Type != protocol.TypeSaga && !e.Claim || !IsSaga(st.s)
	}}
	timeUpForBranches = &condition{"the time-out has passed, and the branch is no step of a saga", func(st *step) bool {
		return timeUp.holds(st) && noStep.holds(st)
	}}
	repeated = &condition{"the branch id or the request key is already registered", func(st *step) bool {
		return st.registered() != nil
	}}
	malformed = &condition{"the registration is malformed", func(st *step) bool {
		return st.event.(*Register).check() != nil
	}}
	atMaxBranches = &condition{"the transaction has as many branches as it may", func(st *step) bool {
		return len(st.s.Branches) >= st.MaxBranches
	}}
	sharesLate = &condition{"phase one shares data that the ordered rollback would not know", func(st *step) bool {
		return st.event.(Report).Shares
	}}
	sharesAfterRollback = &condition{"phase one shares data, and a rollback was ordered", func(st *step) bool {
		return sharesLate.holds(st) && !Commits(st.s)
	}}
	unknownBranch = &condition{"the branch does not exist", func(st *step) bool {
		return st.s.Branch(st.event.(Report).BranchID) == nil
	}}

	answersToRollback = &condition{"the answers are to rollback requests", func(st *step) bool {
		return st.event.(*Answers).Rollback
	}}
	answersToCommit = &condition{"the answers are to commit requests", func(st *step) bool {
		return !st.event.(*Answers).Rollback
	}}
	nothingNew = &condition{"the answers change nothing", func(st *step) bool {
		d := &st.digest
		return len(d.done) == 0 && !d.failed && !d.hopeless && !d.sagaDone
	}}
	hopeless = &condition{"a branch can never carry out its request", func(st *step) bool { return st.digest.hopeless }}
	failed   = &condition{"a branch needs the request again", func(st *step) bool { return st.digest.failed }}
	allDone  = &condition{"no branch is left", func(st *step) bool {
		return st.digest.sagaDone || st.digest.rest == 0 && !IsSaga(st.s)
	}}
	someOutstanding = &condition{"asynchronous answers are outstanding", func(st *step) bool {
		return st.s.Global.Status == protocol.StatusAsyncCommitting
	}}
	asynchronousLeft = &condition{"only asynchronous branches are left", func(st *step) bool {
		return st.digest.sync == 0
	}}

	sagaCompensated = &condition{"the saga was compensated", func(st *step) bool {
		return st.digest.saga == protocol.BranchPhaseTwoRollbacked
	}}
	sagaCompensating = &condition{"the saga has to be compensated", func(st *step) bool {
		return st.digest.saga == protocol.BranchPhaseTwoRollbackFailedRetryable
	}}
	sagaNeverBegan = &condition{"the saga did not begin", func(st *step) bool {
		return st.digest.saga == protocol.BranchPhaseOneFailed
	}}
	sagaForwarding = &condition{"the saga has to be continued", func(st *step) bool {
		return st.digest.saga == protocol.BranchPhaseTwoCommitFailedRetryable
	}}

	notSaga          = &condition{"the transaction is not a saga", func(st *step) bool { return !IsSaga(st.s) }}
	reportsCommitted = reported("Committed", protocol.StatusCommitted)
	// Java ends a saga that is reported Finished as rolled back.
	reportsRollbacked    = reported("Rollbacked or Finished", protocol.StatusRollbacked, protocol.StatusFinished)
	reportsRollbackRetry = reported("RollbackRetrying, TimeoutRollbackRetrying or UnKnown",
		protocol.StatusRollbackRetrying, protocol.StatusTimeoutRollbackRetrying, protocol.StatusUnKnown)
	reportsCommitRetry = reported("CommitRetrying", protocol.StatusCommitRetrying)
	// A step that was under way when somebody had the saga rolled back ends like this. An engine undoes the saga when
	// the phase-two request arrives.
	reportsTooLate = &condition{"the saga is being undone, and the reported status is Committed or CommitRetrying", func(st *step) bool {
		return rollsBackOnRequest(st.s) && (reportsCommitted.holds(st) || reportsCommitRetry.holds(st))
	}}
	// The engine may not have got the phase-two request yet. After a failed compensation it has, and a further step is
	// one that the application has asked for.
	stepTooLate = &condition{"the saga is being undone, and no compensation has failed", func(st *step) bool {
		failed := func(b storage.Branch) bool { return b.Status == protocol.BranchPhaseTwoRollbackFailedRetryable }
		return st.event.(*Register).Type == protocol.TypeSaga && rollsBackOnRequest(st.s) && !slices.ContainsFunc(st.s.Branches, failed)
	}}
	reportsFailure = reported("CommitFailed, RollbackFailed or TimeoutRollbackFailed", phases[parked]...)
)

// rollsBackOnRequest reports whether a transaction rolls back for another reason than its time-out.
func rollsBackOnRequest(s *storage.State) bool {
	status := s.Global.Status
	return status == protocol.StatusRollbacking || status == protocol.StatusRollbackRetrying || status == protocol.StatusRollbackFailed && IsStopped(s)
}

func reported(name string, statuses ...protocol.GlobalStatus) *condition {
	return &condition{"the reported status is " + name, func(st *step) bool {
		for _, s := range statuses {
			if st.event.(SagaReport).Status == s {
				return true
			}
		}
		return false
	}}
}

// noOrders reports whether phase two of the transaction would be empty.
func noOrders(s *storage.State, nothing func(*storage.Branch) bool) bool {
	if IsSaga(s) {
		return false
	}
	for i := range s.Branches {
		if !nothing(&s.Branches[i]) {
			return false
		}
	}
	return true
}

// registered is the branch that the registration has added already: an earlier copy of it,
// or this very one, when the store lost its answer and then found that another node went on.
func (st *step) registered() *storage.Branch {
	e := st.event.(*Register)
	key := e.Key()
	for i := range st.s.Branches {
		b := &st.s.Branches[i]
		if b.ID == e.ID || key != "" && requestKeyOf(b) == key {
			return b
		}
	}
	return nil
}

// maxApplicationData is Java's limit in bytes (server.applicationDataLimit).
const maxApplicationData = 64_000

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
