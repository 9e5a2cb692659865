package txn

import (
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// Seata's Java client prepares an XA branch when its connection is closed, where Spring ignores errors. So the
// application asks for a commit although the branch's work is lost, and only the coordinator knows.
//
// Seata 2.7 reports PhaseOnePrepareFailed. That decides the rollback at once and is never stored, so an
// older node or Java coordinator on the same store can neither commit nor meet an unknown status. Earlier clients report
// PhaseOneFailed, as they also do for a deliberate local rollback: see Machine.RollbackOnXAFailure.

// unpreparedRollbacks precede the other rows of an undecided transaction.
var unpreparedRollbacks = []transition{
	{on: onReport, when: unpreparedAndIdle, do: []action{blameUnprepared, finish(protocol.StatusRollbacked), replyAfter}},
	{on: onReport, when: unprepared, do: []action{become(protocol.StatusRollbacking), blameUnprepared, dropUnprepared, orderRollback, replyAfter}},
	{on: onCommit, when: unpreparedAndIdle, do: []action{blameUnprepared, finish(protocol.StatusRollbacked), replyAfter}},
	{on: onCommit, when: unprepared, do: []action{become(protocol.StatusRollbacking), blameUnprepared, dropUnprepared, orderRollback, wait}},
}

var (
	unprepared = &condition{"a branch could not be prepared", func(st *step) bool { return st.unprepared() != nil }}

	unpreparedAndIdle = &condition{"a branch could not be prepared and no other needs a request", func(st *step) bool {
		b := st.unprepared()
		return b != nil && noOrders(st.s, idleOr(b))
	}}
)

var (
	blameUnprepared = action{name: "store the cause", run: func(st *step) {
		g := st.global()
		g.Labels = g.Labels.With(storage.LabelCause, protocol.Truncate(notPrepared(st.unprepared()), protocol.MaxCause))
	}}
	dropUnprepared = action{name: dropIdle.name, run: func(st *step) { st.drop(idleOr(st.unprepared())) }}

	// parkUnprepared is for an application that has asked for the commit without waiting for the branch.
	parkUnprepared = action{name: "become CommitFailed and store the reason", to: failureOf, run: func(st *step) {
		st.digest.evidence = notPrepared(st.unprepared()) + ", but the commit was already decided: redo its work, then retry to commit the other branches"
		park.run(st)
	}}
	warnOfFailedXA = action{effect: true, name: "warn of a failed XA branch of a Seata client", run: func(st *step) {
		for i := range st.s.Branches {
			if b := &st.s.Branches[i]; mayBeUnprepared(b) {
				h := st.hazard(ext.HazardFailedXA, fmt.Sprintf("committed without XA branch %d %s, which had failed", b.ID, origin(b.ClientID, b.ResourceID)))
				h.Service = b.Service()
				h.Branch = b.ID
				st.emit(h)
				return
			}
		}
	}}
)

// unprepared returns a branch whose failure rules out a commit, or nil.
func (st *step) unprepared() *storage.Branch {
	if e, ok := st.event.(Report); ok {
		if b := st.s.Branch(e.BranchID); b != nil && b.Type == protocol.TypeXA && e.Status == protocol.BranchPhaseOnePrepareFailed {
			return b
		}
		return nil
	}
	commit, _ := st.event.(Commit)
	strict := st.RollbackOnXAFailure || commit.RollbackOnXAFailure
	for i := range st.s.Branches {
		// Other programs and older nodes store the status as it is reported.
		if b := &st.s.Branches[i]; b.Status == protocol.BranchPhaseOnePrepareFailed || strict && mayBeUnprepared(b) {
			return b
		}
	}
	return nil
}

// mayBeUnprepared reports whether an XA branch has failed, perhaps without its application's knowledge. The Go SDK
// returns the error of PREPARE from Commit.
func mayBeUnprepared(b *storage.Branch) bool {
	return b.Type == protocol.TypeXA && b.Status == protocol.BranchPhaseOneFailed && !byGoSDK(b)
}

func idleOr(failed *storage.Branch) func(*storage.Branch) bool {
	return func(b *storage.Branch) bool { return b.ID == failed.ID || nothingToDo(b) }
}

func notPrepared(b *storage.Branch) string {
	return fmt.Sprintf("XA branch %d of %s on %s was not prepared", b.ID, b.ClientID, protocol.HideCredentials(b.ResourceID))
}
