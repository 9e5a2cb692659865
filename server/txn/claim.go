package txn

import (
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// ClaimPrefix is the prefix of a claim's resource id and request key.
//
// A claim records which delivery of a request may run, so that a request that is
// delivered twice runs only once. Before a service runs a request, it registers a
// claim with the request's idempotency key, and with a unique name of this delivery
// as the application data. The first delivery wins.
//
// Other facts that must be ordered with the commit, such as "this handler has
// failed" or "its caller has hung up", are also stored as claims (see revocation.go
// and callevent.go).
const ClaimPrefix = "call:"

// IsClaim reports whether a stored branch is a claim.
func IsClaim(b *storage.Branch) bool {
	return b.Status == protocol.BranchPhaseOneRDONLY && strings.HasPrefix(b.ResourceID, ClaimPrefix)
}

// These conditions select the rows of the transition table for the registration of a
// claim (see Register.Claim).
//
// A claim is stored as a read-only XA branch. Every store and every release can keep such a branch, and drops it at the
// decision without a phase-two request. After the decision, new claims are refused like any other branch.
var (
	claimedByOther = &condition{"another delivery has claimed the request", func(st *step) bool {
		e := st.event.(*Register)
		if !e.Claim {
			return false
		}
		b := st.existingBranch()
		return b != nil && b.ApplicationData != e.ApplicationData
	}}
	// In a saga, a claim is granted without being stored. A saga's branches are its steps, and these are idempotent.
	claimInSaga = &condition{"a request of a saga is claimed", func(st *step) bool {
		return st.event.(*Register).Claim && IsSaga(st.state)
	}}
)
