package txn

import (
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// whileStopped records what comes of the requests that were in flight at the stop, and of a resolved step. The
// operator may be working by hand, so only an accepted resolution lets the retries go on.
var whileStopped = []transition{
	{on: onAnswers, when: lateAndDone, do: []action{finishContinued, settle}},
	{on: onAnswers, when: stepAccepted, do: []action{proceed, storeReason, later, settle}},
	{on: onAnswers, when: late, do: []action{removeDone, storeReason, settle}},
	{on: onSagaReport, when: stoppedSagaTurns, do: []action{turnBack, replyAfter}},
	{on: onSagaReport, when: stoppedSagaFails, do: []action{reply}},
}

var (
	late = &condition{"the retries are stopped, and the answers are to requests as decided", func(st *step) bool {
		return IsStopped(st.s) && st.event.(*Answers).Rollback != Commits(st.s) && !nothingNew.holds(st)
	}}
	lateAndDone = &condition{"the retries are stopped, and no branch is left", func(st *step) bool {
		return late.holds(st) && allDone.holds(st)
	}}
	stepAccepted = &condition{"the retries are stopped, and the saga has reported a resolved step as done", func(st *step) bool {
		e := st.event.(*Answers)
		if !IsStopped(st.s) || !IsSaga(st.s) || len(e.Answers) != 1 {
			return false
		}
		b := st.s.Branch(e.Answers[0].BranchID) // only the request of a resolution names a step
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
	stayStopped = action{name: "stay stopped", run: func(st *step) { st.global() }}
	turnBack    = action{name: "become RollbackFailed, marked as stopped", to: always(protocol.StatusStopRollbackOrRollbackRetry), run: func(st *step) {
		g := st.global()
		g.Status, g.Attempts = protocol.StatusRollbackFailed, min(g.Attempts, ^g.Attempts)
	}}
	refuseStep = action{effect: true, name: "refuse: the step does not fail", run: func(st *step) {
		st.refuseAt(OtherStepFails, "resolve the step that fails",
			fmt.Sprintf("branch %d of saga %s is not a step that fails", st.event.(Operate).Branch, st.s.XID))
	}}
)

// stepPending reports whether the saga has yet to report a step as done or, if it does not go forward, as undone.
func stepPending(b *storage.Branch, forward bool) bool {
	if forward {
		return b.Status == protocol.BranchRegistered || b.Status == protocol.BranchPhaseOneFailed
	}
	return b.Status != protocol.BranchPhaseTwoRollbacked
}

// Blocking returns the branch that an operator has to deal with first, or nil. There is only one at a time, because
// resolving it resumes the retries of the others. A saga is represented by a branch that stands for all its steps.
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
