package txn

import (
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// This file handles XA branches whose PREPARE has failed.
//
// Seata's Java client prepares an XA branch when its connection is closed, and Spring ignores errors at that point. So
// the application requests a commit although the branch's work is lost. Only the coordinator learns of the failure.
//
// Seata 2.7 reports the status PhaseOnePrepareFailed. That report decides the rollback immediately, and the status is
// never stored. So a Java coordinator on the same store can neither commit the transaction nor read a
// status that it does not know.
//
// Earlier clients report PhaseOneFailed, which they also use for a deliberate local
// rollback. By default, the commit then goes ahead with a warning. With
// RollbackOnXAFailure, it becomes a rollback.

// unpreparedRollbacks holds the transitions that roll a transaction back because an XA branch was not prepared. They
// precede the other rows of the phase undecided.
var unpreparedRollbacks = []transition{
	{on: onReport, when: unpreparedAndIdle, do: []action{storeUnpreparedCause, finish(protocol.StatusRollbacked), replyNewStatus}},
	{on: onReport, when: unprepared, do: []action{become(protocol.StatusRollbacking), storeUnpreparedCause, dropUnprepared, orderRollback, replyNewStatus}},
	{on: onCommit, when: unpreparedAndIdle, do: []action{storeUnpreparedCause, finish(protocol.StatusRollbacked), replyNewStatus}},
	{on: onCommit, when: unprepared, do: []action{become(protocol.StatusRollbacking), storeUnpreparedCause, dropUnprepared, orderRollback, deferReply}},
}

var (
	unprepared = &condition{"a branch could not be prepared", func(st *step) bool { return st.unpreparedBranch() != nil }}

	unpreparedAndIdle = &condition{"a branch could not be prepared and no other needs a request", func(st *step) bool {
		b := st.unpreparedBranch()
		return b != nil && needsNoRequests(st.state, isIdleOrFailed(b))
	}}
)

var (
	storeUnpreparedCause = action{name: "store the cause", run: func(st *step) {
		g := st.global()
		g.Labels = g.Labels.With(storage.LabelCause, protocol.Truncate(describeUnprepared(st.unpreparedBranch()), protocol.MaxCause))
	}}
	dropUnprepared = action{name: dropIdle.name, run: func(st *step) { st.drop(isIdleOrFailed(st.unpreparedBranch())) }}

	// parkUnprepared handles a failed PREPARE that is reported after the decision to commit. That happens if the
	// application requested the commit without waiting for the branch.
	parkUnprepared = action{name: "become CommitFailed and store the reason", targetStatus: failureOf, run: func(st *step) {
		st.round.evidence = describeUnprepared(st.unpreparedBranch()) + ", but the commit was already decided: redo its work, then retry to commit the other branches"
		park.run(st)
	}}
	warnOfFailedXA = action{isEffect: true, name: "warn of a failed XA branch of a Seata client", run: func(st *step) {
		for i := range st.state.Branches {
			if b := &st.state.Branches[i]; mayBeUnprepared(b) {
				h := st.hazard(ext.HazardFailedXA, fmt.Sprintf("committed without XA branch %d %s, which had failed", b.ID, originPhrase(b.ClientID, b.ResourceID)))
				h.Service = b.Service()
				h.Branch = b.ID
				st.emit(h)
				return
			}
		}
	}}
)

// unpreparedBranch returns a branch whose failure rules out a commit, or nil.
func (st *step) unpreparedBranch() *storage.Branch {
	if e, ok := st.event.(Report); ok {
		b := st.state.Branch(e.BranchID)
		if b != nil && b.Type == protocol.TypeXA && e.Status == protocol.BranchPhaseOnePrepareFailed {
			return b
		}
		return nil
	}
	commit, _ := st.event.(Commit)
	strict := st.RollbackOnXAFailure || commit.RollbackOnXAFailure
	for i := range st.state.Branches {
		b := &st.state.Branches[i]
		// Seata's coordinator stores PhaseOnePrepareFailed, and so did earlier releases.
		if b.Status == protocol.BranchPhaseOnePrepareFailed || (strict && mayBeUnprepared(b)) {
			return b
		}
	}
	return nil
}

// mayBeUnprepared reports whether an XA branch has failed, possibly without its application noticing. Branches of
// Qiao's Go SDK are excluded, because its Commit returns the error of PREPARE.
func mayBeUnprepared(b *storage.Branch) bool {
	return b.Type == protocol.TypeXA && b.Status == protocol.BranchPhaseOneFailed && !byGoSDK(b)
}

// isIdleOrFailed returns a predicate that matches the failed branch, and every branch that needs no phase-two request.
func isIdleOrFailed(failed *storage.Branch) func(*storage.Branch) bool {
	return func(b *storage.Branch) bool { return b.ID == failed.ID || nothingToDo(b) }
}

// describeUnprepared describes the failed PREPARE of b, for a rollback cause or an operator.
func describeUnprepared(b *storage.Branch) string {
	return fmt.Sprintf("XA branch %d of %s on %s was not prepared", b.ID, b.ClientID, protocol.HideCredentials(b.ResourceID))
}
