package txn

import "github.com/qiao-tx/qiao/protocol"

// decidesOnly returns the application whose transactions the event may decide, or "" if there is no restriction.
func decidesOnly(e Event) string {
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

// isForeign emits a refusal and returns true if the event tries to decide a transaction that another application began.
func (st *step) isForeign() bool {
	only := decidesOnly(st.event)
	if only == "" || !st.s.Exists() || st.s.Global.ApplicationID == only {
		return false
	}
	st.refuse(protocol.ExceptionUnknown, "the application %s may decide only transactions that it has begun, and %s was begun by %s",
		only, st.s.XID, st.s.Global.ApplicationID)
	return true
}
