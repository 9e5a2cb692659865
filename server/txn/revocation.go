package txn

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// revocationOf returns the revocation that a claim stands for. As a claim it needs no new format, and it is ordered with
// the commit like any registration.
func revocationOf(resourceID, requestKey, applicationData string) (ext.Revocation, bool) {
	if resourceID != ClaimPrefix+ext.RevocationService {
		return ext.Revocation{}, false
	}
	return ext.ParseRevocation(ext.Claim{RequestKey: strings.TrimPrefix(requestKey, ClaimPrefix), Delivery: applicationData})
}

// RevocationOf returns the revocation that a stored branch stands for, if it does.
func RevocationOf(b *storage.Branch) (ext.Revocation, bool) {
	return revocationOf(b.ResourceID, b.RequestKey, b.ApplicationData)
}

// revocations are those of a transaction.
type revocations struct {
	// handlers has the claims of the failed ones by their scopes.
	handlers map[uint64]*storage.Branch
	// paths has what still counts below each revoked path.
	paths map[string]remainder
	// accepted has the scopes that their exceptions list.
	accepted []ext.Work
}

// remainder is the exception of a revocation, as sets.
type remainder struct {
	scopes     map[uint64]bool
	unverified map[string]bool
}

func (all *revocations) add(r ext.Revocation, claim *storage.Branch) {
	if all.handlers == nil {
		all.handlers = map[uint64]*storage.Branch{}
		all.paths = map[string]remainder{}
	}
	if r.Scope != 0 {
		all.handlers[r.Scope] = claim
		return
	}
	all.accepted = append(all.accepted, r.Except.Scopes...)
	if r.Except.Folded.Count > 0 { // it does not name what counts, so the path stays unverified
		return
	}
	rest := remainder{map[uint64]bool{}, map[string]bool{}}
	for _, w := range r.Except.Scopes {
		rest.scopes[w.Scope] = true
	}
	for _, path := range r.Except.Unverified {
		rest.unverified[path] = true
	}
	all.paths[r.Path] = rest
}

// cover reports whether the work of a marked branch is revoked.
func (all *revocations) cover(m ext.Mark) bool {
	for i := range len(m.Path) {
		rest, revoked := all.paths[m.Path[:i+1]]
		if revoked && !rest.scopes[m.Scope] && !isBelow(m.Path, rest.unverified) {
			return true
		}
	}
	_, failed := all.handlers[m.Scope]
	return failed
}

// findRevoked returns a mismatch if a receipt lists a scope that is revoked, or if a branch has work that is.
func findRevoked(s *storage.State, receipt *ext.Receipt, calls ext.CallNames) *Mismatch {
	var all revocations
	for i := range s.Branches {
		b := &s.Branches[i]
		if r, ok := RevocationOf(b); ok {
			all.add(r, b)
		}
	}
	if all.handlers == nil {
		return nil
	}
	for _, w := range slices.Concat(receipt.Scopes, all.accepted) {
		if h, failed := all.handlers[w.Scope]; failed {
			m := mismatchf(ext.HazardOrphan, "a reply was taken for a success, but its handler failed after it had begun: that of %s%s",
				h.ClientID, behind(calls.Of(pathOf(h))))
			own := workOf(s, func(mark ext.Mark) bool { return mark.Scope == w.Scope })
			return m.blame(s, append(own, h.ID), calls)
		}
	}
	if orphans := workOf(s, all.cover); len(orphans) > 0 {
		return orphanMismatch(s, orphans, calls, "")
	}
	return nil
}

// workOf returns the branches with work whose marks are selected.
func workOf(s *storage.State, selects func(ext.Mark) bool) (ids []int64) {
	for i := range s.Branches {
		b := &s.Branches[i]
		if mark, marked := ext.ParseMark(requestKeyOf(b)); marked && hasWork(b) && selects(mark) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}
