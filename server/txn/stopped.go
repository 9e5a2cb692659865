package txn

import (
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// whileStopped holds the rows of the transition table that apply while an operator
// has stopped the retries of phase two. They record the responses (answers) to
// requests that were in flight at the stop, and the result of resolving a saga step.
// To resolve a step is to declare that the operator has done or undone it by hand.
//
// The operator may be repairing data by hand, so these events send no new requests. The retries resume only when the
// saga's application accepts the resolution of a step.
var whileStopped = []transition{
	{on: onAnswers, when: doneWhileStopped, do: []action{finishResumed, replyToWaiters}},
	{on: onAnswers, when: stepAccepted, do: []action{resumePhaseTwo, storeReason, scheduleRetry, replyToWaiters}},
	{on: onAnswers, when: responsesWhileStopped, do: []action{removeDone, storeReason, replyToWaiters}},
	{on: onSagaReport, when: stoppedSagaCompensates, do: []action{turnToRollback, replyNewStatus}},
	{on: onSagaReport, when: stoppedSagaAsksRetry, do: []action{reply}},
}

var (
	responsesWhileStopped = &condition{"the retries are stopped, and the answers are to requests as decided", func(st *step) bool {
		if !IsStopped(st.state) {
			return false
		}
		matchesDecision := st.event.(*Answers).Rollback != Commits(st.state) // rollback answers for a rollback, or commit answers for a commit
		return matchesDecision && !nothingNew.holds(st)
	}}
	doneWhileStopped = &condition{"the retries are stopped, and no branch is left", func(st *step) bool {
		return responsesWhileStopped.holds(st) && allDone.holds(st)
	}}
	stepAccepted = &condition{"the retries are stopped, and the saga has reported a resolved step as done", func(st *step) bool {
		e := st.event.(*Answers)
		if !IsStopped(st.state) || !IsSaga(st.state) || len(e.Answers) != 1 {
			return false
		}
		b := st.state.Branch(e.Answers[0].BranchID) // Only a request that resolves a step has a step's branch id.
		return b != nil && !stepPending(b, !e.Rollback /* forward */)
	}}
	stoppedSagaAsksRetry = &condition{"the retries are stopped, and the saga asks for a retry", func(st *step) bool {
		return IsStopped(st.state) && IsSaga(st.state) && (reportsCommitRetry.holds(st) || reportsRollbackRetry.holds(st))
	}}
	stoppedSagaCompensates = &condition{"the retries are stopped, and the saga has begun to compensate", func(st *step) bool {
		return stoppedSagaAsksRetry.holds(st) && Commits(st.state) && reportsRollbackRetry.holds(st)
	}}
	resolvesStoppedStep = &condition{"asked to resolve a step of a stopped saga, whose application is connected", func(st *step) bool {
		return IsStopped(st.state) && resolvesStep.holds(st)
	}}
	resolvesWrongStep = &condition{"asked to resolve a step of a stopped saga that does not fail", func(st *step) bool {
		return resolvesStoppedStep.holds(st) && !stepPending(st.state.Branch(st.event.(Operate).Branch), Commits(st.state))
	}}
)

var (
	storeReason = action{name: "store the reason", run: func(st *step) {
		if st.round.evidence != "" {
			st.global().Evidence = st.round.evidence
		}
	}}
	// stayStopped rewrites the transaction's record unchanged, so that there is a
	// write (a Batch) that can carry the audit record of the operator's action.
	stayStopped    = action{name: "stay stopped", run: func(st *step) { st.global() }}
	turnToRollback = action{name: "become RollbackFailed, marked as stopped", targetStatus: always(protocol.StatusStopRollbackOrRollbackRetry), run: func(st *step) {
		g := st.global()
		g.Status = protocol.StatusRollbackFailed
		g.Attempts = min(g.Attempts, ^g.Attempts) // Of the count and its complement, the negative one marks the transaction as stopped.
	}}
	refuseWrongStep = action{isEffect: true, name: "refuse: the step does not fail", run: func(st *step) {
		st.refuseWithObstacle(OtherStepFails, "resolve the step that fails",
			fmt.Sprintf("branch %d of saga %s is not a step that fails", st.event.(Operate).Branch, st.state.XID))
	}}
)

// stepPending reports whether a saga step is unfinished. If forward is true, that means the saga has not reported it as
// done. Otherwise it means the saga has not reported it as compensated.
func stepPending(b *storage.Branch, forward bool) bool {
	if forward {
		return b.Status == protocol.BranchRegistered || b.Status == protocol.BranchPhaseOneFailed
	}
	return b.Status != protocol.BranchPhaseTwoRollbacked
}

// Blocking returns the branch that an operator must deal with first, or nil. It returns only one branch, because
// resolving that branch resumes the retries of the others. For a saga, it returns a placeholder branch that represents
// all steps.
func Blocking(s *storage.State) *storage.Branch {
	if IsSaga(s) && !s.Finished() {
		return &storage.Branch{ID: protocol.WholeSaga, Type: protocol.TypeSaga}
	}
	for _, p := range Problems(s) {
		if b := s.Branch(p.Branch); b != nil {
			return b
		}
	}
	return nil
}
