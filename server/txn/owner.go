package txn

import "github.com/qiao-tx/qiao/protocol"

// restrictedApplication returns the application whose transactions the event may decide, or "" if there is no restriction.
func restrictedApplication(e Event) string {
	switch e := e.(type) {
	case Commit:
		return e.Only
	case Rollback:
		return e.Only
	case SagaReport:
		return e.Only
	}
	return ""
}

// refusesOtherApplication emits a refusal and returns true if the event tries to decide a transaction that another application began.
func (st *step) refusesOtherApplication() bool {
	only := restrictedApplication(st.event)
	if only == "" || !st.state.Exists() || st.state.Global.ApplicationID == only {
		return false
	}
	st.refuse(protocol.ExceptionUnknown, "the application %s may decide only transactions that it has begun, and %s was begun by %s",
		only, st.state.XID, st.state.Global.ApplicationID)
	return true
}
