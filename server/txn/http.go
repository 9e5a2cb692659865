package txn

import "github.com/qiao-tx/qiao/protocol"

// refusesForHTTP emits a refusal and returns true if the event is not allowed for a branch that is enlisted over HTTP.
// Such a branch is guaranteed to get exactly the phase-two callback that it registered. So no report may change it, and
// it may not join a saga or reuse another branch's idempotency key.
func (st *step) refusesForHTTP() bool {
	var code protocol.ExceptionCode
	var why string
	switch e := st.event.(type) {
	case Report:
		if b := st.state.Branch(e.BranchID); b != nil && protocol.IsHTTPClient(b.ClientID) {
			code = protocol.ExceptionBranchReportFailed
			why = "the branch was enlisted over HTTP, and cannot be changed"
		}
	case *Register:
		if protocol.IsHTTPClient(e.ClientID) {
			code = protocol.ExceptionBranchRegisterFailed
			why = st.enlistRefusalReason(e)
		}
	}
	if why == "" {
		return false
	}
	st.refuse(code, "global transaction %s: %s", st.state.XID, why)
	return true
}

// enlistRefusalReason returns the reason to refuse a registration over HTTP, or "" if it is allowed.
func (st *step) enlistRefusalReason(e *Register) string {
	if IsSaga(st.state) {
		return "it is a saga, whose branches only its own application ends; make the call a step of that saga"
	}
	b := st.existingBranch()
	if b == nil {
		return ""
	}
	sameBranch := b.ClientID == e.ClientID && b.ResourceID == e.ResourceID && b.ApplicationData == e.ApplicationData
	if !sameBranch {
		return "the idempotency key has enlisted a different branch; repeat that request unchanged, or use a new key"
	}
	return ""
}
