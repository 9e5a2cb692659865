package txn

import (
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Lost tells observers that a database has lost a branch of a committed transaction.
type Lost struct {
	BranchID                int64
	ResourceID, BusinessKey string
	// Service, Call and Table are those of ext.Hazard.
	Service, Call, Table string
}

func (Lost) effect() {}

// lostBranch ends the cause of the hazard. The history stores it, so it must not change.
const lostBranch = "has lost its branch %d since it acknowledged phase one"

// ReportsLoss reports whether the cause of a hazard is the loss of the branch.
func ReportsLoss(cause string, branch int64) bool {
	return strings.HasSuffix(cause, fmt.Sprintf(lostBranch, branch))
}

// Hazard is the report of the loss.
func (l Lost) Hazard(xid string) ext.Hazard {
	cause := fmt.Sprintf("the transaction (business key %q) has committed, but %s "+lostBranch,
		l.BusinessKey, protocol.HideCredentials(l.ResourceID), l.BranchID)
	return ext.Hazard{
		Kind: ext.HazardLostBranch, XID: xid, Cause: cause,
		BusinessKey: l.BusinessKey, Service: l.Service, Call: l.Call, Table: l.Table, Branch: l.BranchID,
	}
}

// firstRound returns Send.First for the requests of this step.
func (st *step) firstRound() int64 {
	if st.event.kind() == onCommit || st.soleAnswers() != nil {
		return st.after().Global.DueAt
	}
	return 0
}

// soleAnswers returns the event's answers if their requests were sent only once. A repetition, by any node, would have
// stored another due time first.
func (st *step) soleAnswers() []Answer {
	if e, ok := st.event.(*Answers); ok && !e.Rollback && e.First != 0 && e.First == st.s.Global.DueAt {
		return e.Answers
	}
	return nil
}

// reportLost reports the branches that were missing although nobody can have finished them.
func (st *step) reportLost() {
	for _, a := range st.soleAnswers() {
		if a.Status != protocol.BranchPhaseTwoCommitted || a.Reason != ext.Missing {
			continue
		}
		if b := st.s.Branch(a.BranchID); b != nil {
			st.emit(Lost{
				BranchID: b.ID, ResourceID: b.ResourceID, BusinessKey: st.s.Global.BusinessKey(),
				Service: b.Service(), Call: CallOf(st.s.Global.Labels, b), Table: tableNames(b.LockKey),
			})
		}
	}
}
