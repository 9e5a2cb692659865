package txn

import (
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// whileStopped holds the transitions that apply while an operator has stopped the retries. They record the responses to
// requests that were in flight at the stop, and the result of resolving a saga step.
//
// The operator may be repairing data by hand, so these events send no new requests. The retries resume only when the
// saga's application accepts the resolution of a step.
var whileStopped = []transition{
	{on: onAnswers, when: lateAndDone, do: []action{finishContinued, settle}},
	{on: onAnswers, when: stepAccepted, do: []action{proceed, storeReason, later, settle}},
	{on: onAnswers, when: late, do: []action{removeDone, storeReason, settle}},
	{on: onSagaReport, when: stoppedSagaTurns, do: []action{turnBack, replyAfter}},
	{on: onSagaReport, when: stoppedSagaFails, do: []action{reply}},
}

var (
	late = &condition{"the retries are stopped, and the answers are to requests as decided", func(st *step) bool {
		if !IsStopped(st.s) {
			return false
		}
		matchesDecision := st.event.(*Answers).Rollback != Commits(st.s)
		return matchesDecision && !nothingNew.holds(st)
	}}
	lateAndDone = &condition{"the retries are stopped, and no branch is left", func(st *step) bool {
		return late.holds(st) && allDone.holds(st)
	}}
	stepAccepted = &condition{"the retries are stopped, and the saga has reported a resolved step as done", func(st *step) bool {
		e := st.event.(*Answers)
		if !IsStopped(st.s) || !IsSaga(st.s) || len(e.Answers) != 1 {
			return false
		}
		b := st.s.Branch(e.Answers[0].BranchID) // Only a request that resolves a step has a step's branch id.
		return b != nil && !stepPending(b, !e.Rollback)
	}}
	stoppedSagaFails = &condition{"the retries are stopped, and the saga asks for a retry", func(st *step) bool {
		return IsStopped(st.s) && IsSaga(st.s) && (reportsCommitRetry.holds(st) || reportsRollbackRetry.holds(st))
	}}
	stoppedSagaTurns = &condition{"the retries are stopped, and the saga has begun to compensate", func(st *step) bool {
		return stoppedSagaFails.holds(st) && Commits(st.s) && reportsRollbackRetry.holds(st)
	}}
	resolvesStoppedStep = &condition{"asked to resolve a step of a stopped saga, whose application is connected", func(st *step) bool {
		return IsStopped(st.s) && resolvesStep.holds(st)
	}}
	resolvesWrongStep = &condition{"asked to resolve a step of a stopped saga that does not fail", func(st *step) bool {
		return resolvesStoppedStep.holds(st) && !stepPending(st.s.Branch(st.event.(Operate).Branch), Commits(st.s))
	}}
)

var (
	storeReason = action{name: "store the reason", run: func(st *step) {
		if st.digest.evidence != "" {
			st.global().Evidence = st.digest.evidence
		}
	}}
	// stayStopped rewrites the transaction's record unchanged, so that the step has a Batch that can hold the
	// operator's record.
	stayStopped = action{name: "stay stopped", run: func(st *step) { st.global() }}
	turnBack    = action{name: "become RollbackFailed, marked as stopped", to: always(protocol.StatusStopRollbackOrRollbackRetry), run: func(st *step) {
		g := st.global()
		g.Status = protocol.StatusRollbackFailed
		g.Attempts = min(g.Attempts, ^g.Attempts) // The negative form marks the transaction as stopped: see IsStopped.
	}}
	refuseStep = action{effect: true, name: "refuse: the step does not fail", run: func(st *step) {
		st.refuseAt(OtherStepFails, "resolve the step that fails",
			fmt.Sprintf("branch %d of saga %s is not a step that fails", st.event.(Operate).Branch, st.s.XID))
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
