package txn

import (
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// revocationOf returns the revocation that a claim stands for. As a claim it needs no new format, and it is ordered with
// the commit like any registration.
func revocationOf(resourceID, requestKey string) (ext.Revocation, bool) {
	if resourceID != ClaimPrefix+ext.RevocationService {
		return ext.Revocation{}, false
	}
	return ext.ParseRevocation(strings.TrimPrefix(requestKey, ClaimPrefix))
}

// findRevoked returns a mismatch if the receipt lists a scope that is revoked, or if a branch has work that is.
func findRevoked(s *storage.State, receipt *ext.Receipt, calls ext.CallNames) *Mismatch {
	handlers := map[uint64]failedHandler{}
	paths := map[string]bool{}
	for i := range s.Branches {
		b := &s.Branches[i]
		r, ok := revocationOf(b.ResourceID, b.RequestKey)
		if ok && r.Scope != 0 {
			handlers[r.Scope] = failedHandler{b.ClientID, r.Path}
		} else if ok {
			paths[r.Path] = true
		}
	}
	if len(handlers)+len(paths) == 0 {
		return nil
	}
	for _, w := range receipt.Scopes {
		if h, failed := handlers[w.Scope]; failed {
			call := calls.Of(h.path)
			m := mismatchf(ext.HazardOrphan, "a reply was taken for a success, but its handler failed after it had begun: that of %s%s", h.clientID, behind(call))
			m.Call = call
			return m
		}
	}
	for i := range s.Branches { // the receipt may have folded them, or left them unverified
		b := &s.Branches[i]
		mark, marked := ext.ParseMark(b.RequestKey)
		_, failed := handlers[mark.Scope]
		if marked && hasWork(b) && (failed || isBelow(mark.Path, paths)) {
			return orphanMismatch(b, calls, "")
		}
	}
	return nil
}

// failedHandler is one that has revoked its scope.
type failedHandler struct{ clientID, path string }
