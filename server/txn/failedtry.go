package txn

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// IsFailedTry reports whether b is a TCC try or a compensable call that has not succeeded. Its service answers a commit
// request by running the cancel: see ext.CancelOnly.
func IsFailedTry(b *storage.Branch) bool {
	return isAction(b.Type) && ext.IsCancelOnly(b.ApplicationData)
}

// cancelsHarmlessly reports whether b is a failed try whose cancel cannot affect work that a commit keeps. Another branch of
// the same action may be a repeat of the try, and an action without a fence may not tell the two apart.
func cancelsHarmlessly(s *storage.State, b *storage.Branch) bool {
	if !IsFailedTry(b) {
		return false
	}
	for i := range s.Branches {
		if other := &s.Branches[i]; other.ResourceID == b.ResourceID && hasWork(other) && !IsFailedTry(other) {
			return false
		}
	}
	return true
}

// Confirms reports whether phase two keeps the work of a branch.
func Confirms(s *storage.State, b *storage.Branch) bool { return Commits(s) && !IsFailedTry(b) }

// reportsOnCancelledTry holds if a try reports its success after the decision. Its cancel may be running already, so
// the try must fail.
var reportsOnCancelledTry = &condition{"the branch's try had not succeeded at the decision", func(st *step) bool {
	b := st.state.Branch(st.event.(Report).BranchID)
	return b != nil && IsFailedTry(b)
}}

var refuseCancelledTry = action{isEffect: true, name: "refuse: the try is cancelled", run: func(st *step) {
	st.refuse(protocol.ExceptionGlobalTransactionNotActive,
		"global transaction %s is %s without branch %d, whose try had not succeeded in time", st.state.XID, st.statusAfter(), st.event.(Report).BranchID)
}}
