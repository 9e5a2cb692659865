package txn

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// This file checks at the commit that a transaction does not include work that a
// service has withdrawn.
//
// Each run of a request handler is a scope, with a random id. The scope appends a
// mark to the idempotency key of each of its branches. The mark has that id and the
// scope's call path, such as "2.1." for the first call made by the handler of the
// initiator's second call. A reply carries a receipt, which lists the scopes whose
// work it accounts for, and the initiator commits with the combined receipt. A
// receipt can also declare a path unverified, which accepts all work below that path
// unchecked. Any other marked branch with work is an orphan.
//
// A handler that sends its reply's headers while it is still running can put only a
// provisional receipt in them, and its final receipt may get lost. So when it ends,
// it sends corrections, called revocations, directly to the coordinator. There are
// two kinds:
//   - A handler that has failed revokes its own scope. For example, a stock service sends status 200, and then
//     fails. Its caller has seen a success, but the transaction must not commit.
//   - A handler that has succeeded revokes the paths that its provisional receipt declared unverified. It attaches a
//     receipt, Except, for the work below each path that remains valid.

// revocationOf decodes the revocation in a registration, and reports whether there is one.
//
// A revocation is stored as a claim, a branch without work that only records a fact
// (see claim.go). So it needs no new storage format, and is ordered with the commit
// like any registration.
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
	if all.handlers == nil { // The first revocation, of either kind, creates both maps.
		all.handlers = map[uint64]*storage.Branch{}
		all.paths = map[string]validWork{}
	}
	if r.Scope != 0 { // A failed handler revokes its scope. Otherwise r revokes a path.
		all.handlers[r.Scope] = claim
		return
	}
	all.accepted = append(all.accepted, r.Except.Scopes...)
	if r.Except.Folded.Count > 0 {
		// Except was too long to list all valid scopes, and has only a count and
		// checksum of the rest. Valid work can then not be told from revoked work. So
		// the path is not revoked, and its work stays accepted unchecked, as the
		// provisional receipt declared.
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

// isRevoked reports whether the work of a marked branch is revoked. That is the case
// if its handler has failed, or if it is below a revoked path and none of that
// path's exceptions covers it.
func (all *revocations) isRevoked(m ext.Mark) bool {
	// Look up every prefix of the path. Paths end in a dot, so only whole levels
	// match: "2." is no prefix of "21.".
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
	if all.handlers == nil { // There is no revocation of either kind.
		return nil
	}
	// A failed handler must not have been taken for a success. That applies to the
	// scopes in the initiator's receipt, and to the scopes in Except, which an
	// intermediate handler has accepted in the same way.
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
