package txn

import (
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Lost notifies observers that a database has lost a branch of a committed transaction, for example in a failover.
//
// A resource manager reports the branch as missing when it gets the commit request. That proves a loss only if the
// request was sent for the first time. Otherwise an earlier copy of the request may have completed the branch.
type Lost struct {
	BranchID                int64
	ResourceID, BusinessKey string
	// Service, Call and Table have the same meaning as in ext.Hazard.
	Service, Call, Table string
}

func (Lost) effect() {}

// lostBranchFormat is the format of the end of the hazard's cause. It must not change, because the history stores the text
// and ReportsLoss matches it.
const lostBranchFormat = "has lost its branch %d since it acknowledged phase one"

// ReportsLoss reports whether a hazard's cause describes the loss of the given branch.
func ReportsLoss(cause string, branch int64) bool {
	return strings.HasSuffix(cause, fmt.Sprintf(lostBranchFormat, branch))
}

// Hazard converts the loss to a hazard report for transaction xid, a warning that
// the transaction may not be atomic.
func (l Lost) Hazard(xid string) ext.Hazard {
	cause := fmt.Sprintf("the transaction (business key %q) has committed, but %s "+lostBranchFormat,
		l.BusinessKey, protocol.HideCredentials(l.ResourceID), l.BranchID)
	return ext.Hazard{
		Kind: ext.HazardLostBranch, XID: xid, Cause: cause,
		BusinessKey: l.BusinessKey, Service: l.Service, Call: l.Call, Table: l.Table, Branch: l.BranchID,
	}
}

// firstRound returns Send.First, a token for the commit requests that this step
// sends. The token is 0 unless these requests are certain to be sent for the first
// time. That is certain if the step handles the Commit event, or the responses to an
// earlier round that was itself sent only once.
//
// The token is the transaction's new due time, the time of its next retry. It comes
// back with the responses.
func (st *step) firstRound() int64 {
	if st.event.kind() == onCommit || st.firstAttemptResponses() != nil {
		return st.stateAfter().Global.DueAt
	}
	return 0
}

// firstAttemptResponses returns the event's responses if they belong to commit requests that were sent only once, and otherwise
// nil. Any node that repeats the requests stores a new due time first. So the requests were not repeated if
// Answers.First still equals the stored due time.
func (st *step) firstAttemptResponses() []Answer {
	e, ok := st.event.(*Answers)
	if !ok || e.Rollback {
		return nil
	}
	if e.First == 0 || e.First != st.state.Global.DueAt {
		return nil
	}
	return e.Answers
}

// reportLost emits Lost for each branch that was reported as missing, although no earlier request can have completed
// it.
func (st *step) reportLost() {
	for _, a := range st.firstAttemptResponses() {
		if a.Status != protocol.BranchPhaseTwoCommitted || a.Reason != ext.Missing {
			continue
		}
		if b := st.state.Branch(a.BranchID); b != nil {
			st.emit(Lost{
				BranchID: b.ID, ResourceID: b.ResourceID, BusinessKey: st.state.Global.BusinessKey(),
				Service: b.Service(), Call: CallOf(st.state.Global.Labels, b), Table: tableNames(b.LockKey),
			})
		}
	}
}
