package txn

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// revocationOf decodes the revocation in a registration, and reports whether there is one.
//
// A revocation takes back part of a receipt that a handler has already sent, for example because the handler failed
// after its reply's headers had left. It is stored as a claim (see claim.go). So it needs no new storage format, and is
// ordered with the commit like any registration.
func revocationOf(resourceID, requestKey, applicationData string) (ext.Revocation, bool) {
	if resourceID != ClaimPrefix+ext.RevocationService {
		return ext.Revocation{}, false
	}
	return ext.ParseRevocation(ext.Claim{RequestKey: strings.TrimPrefix(requestKey, ClaimPrefix), Delivery: applicationData})
}

// RevocationOf decodes the revocation that is stored in branch b, and reports whether b holds one.
func RevocationOf(b *storage.Branch) (ext.Revocation, bool) {
	return revocationOf(b.ResourceID, b.RequestKey, b.ApplicationData)
}

// revocations indexes all revocations of a transaction.
type revocations struct {
	// handlers maps the scope of each failed handler to the claim that holds its revocation.
	handlers map[uint64]*storage.Branch
	// paths maps each revoked call path to the work below it that remains valid.
	paths map[string]validWork
	// accepted lists the scopes that the revocations keep valid (ext.Revocation.Except).
	accepted []ext.Work
}

// validWork holds the scopes and unverified paths that remain valid below a revoked path. It is ext.Revocation.Except,
// converted to sets.
type validWork struct {
	scopes     map[uint64]bool
	unverified map[string]bool
}

// add indexes the revocation r, which is stored in the branch claim.
func (all *revocations) add(r ext.Revocation, claim *storage.Branch) {
	if all.handlers == nil {
		all.handlers = map[uint64]*storage.Branch{}
		all.paths = map[string]validWork{}
	}
	if r.Scope != 0 {
		all.handlers[r.Scope] = claim
		return
	}
	all.accepted = append(all.accepted, r.Except.Scopes...)
	if r.Except.Folded.Count > 0 { // The valid scopes are not all listed, so the path stays unverified.
		return
	}
	valid := validWork{scopes: map[uint64]bool{}, unverified: map[string]bool{}}
	for _, w := range r.Except.Scopes {
		valid.scopes[w.Scope] = true
	}
	for _, path := range r.Except.Unverified {
		valid.unverified[path] = true
	}
	all.paths[r.Path] = valid
}

// isRevoked reports whether the work of a marked branch is revoked.
func (all *revocations) isRevoked(m ext.Mark) bool {
	for i := range len(m.Path) {
		valid, revoked := all.paths[m.Path[:i+1]]
		if revoked && !valid.scopes[m.Scope] && !isBelow(m.Path, valid.unverified) {
			return true
		}
	}
	_, failed := all.handlers[m.Scope]
	return failed
}

// findRevoked returns a mismatch if the receipt lists a revoked scope, or if a branch has revoked work. Otherwise it
// returns nil.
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
		if claim, failed := all.handlers[w.Scope]; failed {
			m := mismatchf(ext.HazardOrphan, "a reply was taken for a success, but its handler failed after it had begun: that of %s%s",
				claim.ClientID, callPhrase(calls.Of(pathOf(claim))))
			ownWork := workOf(s, func(mark ext.Mark) bool { return mark.Scope == w.Scope })
			return m.setOffenders(s, append(ownWork, claim.ID), calls)
		}
	}
	if orphans := workOf(s, all.isRevoked); len(orphans) > 0 {
		return orphanMismatch(s, orphans, calls, "")
	}
	return nil
}

// workOf returns the ids of the marked branches that have work to commit, and for whose mark selects returns true.
func workOf(s *storage.State, selects func(ext.Mark) bool) (ids []int64) {
	for i := range s.Branches {
		b := &s.Branches[i]
		mark, marked := ext.ParseMark(requestKeyOf(b))
		if marked && hasWork(b) && selects(mark) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}
