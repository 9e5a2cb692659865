package txn

import (
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// ClaimPrefix begins the resource and the request key of a claim.
const ClaimPrefix = "call:"

// IsClaim reports whether a stored branch is a claim.
func IsClaim(b *storage.Branch) bool {
	return b.Status == protocol.BranchPhaseOneRDONLY && strings.HasPrefix(b.ResourceID, ClaimPrefix)
}

// A claim (Register.Claim) is stored as an XA branch that only read. Every store and every release can keep such a
// branch, and drops it at the decision without a phase-two request. From then on, claims are refused like branches.
var (
	claimedByOther = &condition{"another delivery has claimed the request", func(st *step) bool {
		e := st.event.(*Register)
		if !e.Claim {
			return false
		}
		b := st.registered()
		return b != nil && b.ApplicationData != e.ApplicationData
	}}
	// The claim is granted, but not stored: a saga's branches are its steps, which are idempotent.
	claimInSaga = &condition{"a request of a saga is claimed", func(st *step) bool {
		return st.event.(*Register).Claim && IsSaga(st.s)
	}}
)
