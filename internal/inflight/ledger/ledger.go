package ledger

import (
	"cmp"
	"slices"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// A Ledger belongs to one scope, which is one execution of code in a global
// transaction: the function that began it (the initiator), or one run of a request
// handler. It computes the scope's receipt, which lists scopes with their numbers of
// branches. Each branch carries a mark that names its scope. At the commit, the
// coordinator compares the marks with the initiator's receipt.
//
// For example, a proxy repeats an order service's call to a stock service. Both runs
// of the handler register a branch, but only one reply arrives, so the receipt lists
// only one run. The other branch is an orphan.
//
// A path is a call's position in the tree of calls, such as "2.1.". Branches below a
// path that the receipt declares as unverified are not compared. A trail is a random
// path that a handler makes up if its caller does not support receipts.
//
// Branches of Java services have no mark. To attribute them to calls, the initiator
// stores checkpoints at the coordinator, which divide the order of the branches into
// periods.

// Config identifies the scope that a Ledger belongs to, and selects the optional rules.
type Config struct {
	// Call is the incoming call that the scope serves. For the initiator, its path and its trail are empty.
	ext.Call
	// ID is the random id by which marks and receipts name the scope. It is 0 in a handler whose caller does not
	// support receipts.
	ID uint64
	// ForwardedPath is the path that the handler received, if its caller may send the same path to other services.
	// The receipt declares that path as unverified.
	ForwardedPath string
	// EarlierWork holds the requests that may have done work in earlier attempts of the transaction. Only the initiator
	// knows them.
	EarlierWork RequestSet
}

// IsInitiator reports whether the scope is that of the code that began the transaction.
func (c *Config) IsInitiator() bool { return c.ID != 0 && c.Path == "" }

// IsHandler reports whether the scope serves a call from another service.
func (c *Config) IsHandler() bool { return c.Path != "" || c.Trail != "" }

// UsesReceipts reports whether the scope's receipt is compared with the branches. That is true of the initiator, and of
// a handler whose caller supports receipts.
func (c *Config) UsesReceipts() bool { return c.ID != 0 }

// Ledger records the branches and the outgoing calls of one scope. It is not safe for concurrent use.
//
// Invariants:
//   - A call contributes to the receipt only while its latest outcome is a success.
//   - Calls are never removed or reordered, so a call's position determines its path.
//   - 0 <= period <= checkpoints <= maxCheckpoints.
type Ledger struct {
	config *Config
	// sealed is true after the scope's function or handler has returned. See Seal.
	sealed bool

	// markIssued is true once a request key carries the scope's mark. A branch may then exist even if branches is 0,
	// because the response to its registration may have been lost.
	markIssued bool
	// lookedUp is set by NoteLookup.
	lookedUp bool
	// branches counts the confirmed registrations.
	branches uint64
	// unmarkedBranches counts the branches that the coordinator has stored without their mark.
	unmarkedBranches uint64
	// calls holds the outgoing calls in the order in which they began.
	calls []*Call
	// hiddenError is set by NoteHiddenError.
	hiddenError ext.HiddenError

	// provisionalPaths holds the paths that the provisional receipt declared as
	// unverified. That receipt is sent if the reply begins before the handler has
	// returned. The field is nil if there is no provisional receipt.
	provisionalPaths []string
	// futureSegment is an extra segment in the paths of calls that begin after the provisional receipt, or "".
	futureSegment string

	// handedOn is true if a service may have received the transaction other than through a recorded call.
	handedOn bool
	// checkpoints counts the checkpoints that were sent.
	checkpoints int
	// period is the number of the last checkpoint that is known to be stored.
	period int
	// checkpointDue is true if the next call should begin a new period.
	checkpointDue bool
}

// New returns an empty ledger. The ledger keeps config, which must not change once the ledger is in use. It never
// writes to config, so the caller may read config without a lock.
func New(config *Config) Ledger { return Ledger{config: config} }

// IssueMark returns the suffix for the request key of a new branch, which is the
// idempotency key of its registration. The mark names the scope and its path, so
// that the coordinator can compare the branch with the receipt. A scope that does
// not use receipts marks the branch with its trail instead.
//
// A sealed handler has already sent its receipt. Its mark has unlistedID in place of the scope's id, which makes the
// branch an orphan. unlistedID must be a new random id.
func (l *Ledger) IssueMark(unlistedID uint64) string {
	if !l.config.UsesReceipts() {
		return ext.TrailMark(l.config.Trail)
	}
	if l.sealed && !l.config.IsInitiator() {
		return ext.Mark{Scope: unlistedID, Path: l.config.Path}.String()
	}
	l.markIssued = true
	return ext.Mark{Scope: l.config.ID, Path: l.config.Path}.String()
}

// AddBranch counts a branch whose registration the coordinator has confirmed.
func (l *Ledger) AddBranch() { l.branches++ }

// NoteUnmarkedBranch records that the coordinator has stored a branch without its mark, so that the receipt must not
// count the branch. It does not replace AddBranch, and may be called before or after it.
func (l *Ledger) NoteUnmarkedBranch() { l.unmarkedBranches++ }

// HasBranches reports whether AddBranch was called.
func (l *Ledger) HasBranches() bool { return l.branches > 0 }

// CountWorkingCalls returns the number of successful calls that may have registered branches.
func (l *Ledger) CountWorkingCalls() (count int) {
	for _, c := range l.calls {
		if c.hasWork() || len(c.receipt.Unverified) > 0 {
			count++
		}
	}
	return count
}

// HasWorkBesideCalls reports whether the scope has a branch, or has handed the transaction on without tracking a call.
func (l *Ledger) HasWorkBesideCalls() bool { return l.HasBranches() || l.handedOn }

// HasCalls reports whether AddCall was called.
func (l *Ledger) HasCalls() bool { return len(l.calls) > 0 }

// HasStarted reports whether the scope has registered a branch, or has passed the transaction to another service.
func (l *Ledger) HasStarted() bool { return l.HasBranches() || l.HasCalls() || l.handedOn }

// Receipt returns the current receipt of a scope that is still running. It lists the scope even if it has no branch
// yet, so it also covers the branches that the scope registers later.
func (l *Ledger) Receipt() ext.Receipt { return l.receipt(l.config.UsesReceipts() /* listSelf */) }

// Seal records that the scope's function or handler has returned, and returns the final receipt. That receipt lists the
// scope only if it has issued a mark. For the effects on later work, see IssueMark and Settle.
func (l *Ledger) Seal() ext.Receipt {
	l.sealed = true
	return l.receipt(l.markIssued /* listSelf */)
}

// Unseal undoes Seal.
func (l *Ledger) Unseal() { l.sealed = false }

// Sealed reports whether the ledger is sealed.
func (l *Ledger) Sealed() bool { return l.sealed }

// receipt builds the scope's receipt. If listSelf is false, the scope's own branches are left out.
func (l *Ledger) receipt(listSelf bool) ext.Receipt {
	var own []ext.Work
	if listSelf {
		markedBranches := l.branches - min(l.unmarkedBranches, l.branches)
		own = []ext.Work{{Scope: l.config.ID, Branches: markedBranches}}
	}
	r := l.mergeReceipts(own, l.calls)
	// These paths go to the front, because a long receipt is truncated.
	if l.config.ForwardedPath != "" {
		r.Unverified = slices.Insert(r.Unverified, 0, l.config.ForwardedPath)
	}
	// If a handler may have unmarked branches that belong to none of its successful calls, it
	// signals that by listing a path that no call has.
	switch {
	case l.config.Path == "":
	case l.excusesAllPeriods():
		r.Unverified = slices.Insert(r.Unverified, 0, unusedPath)
	case slices.ContainsFunc(l.calls, (*Call).isExcused):
		r.Unverified = slices.Insert(r.Unverified, 0, excusedPath)
	}
	return r
}

// mergeReceipts returns a receipt that combines own with the receipts of calls.
func (l *Ledger) mergeReceipts(own []ext.Work, calls []*Call) ext.Receipt {
	r := ext.Receipt{Transaction: xid.ID(l.config.XID), Scopes: own}
	for _, c := range calls {
		r.Scopes = append(r.Scopes, c.receipt.Scopes...)
		r.Unverified = append(r.Unverified, c.receipt.Unverified...)
		r.Folded.Count += c.receipt.Folded.Count
		r.Folded.Sum += c.receipt.Folded.Sum
	}
	// Remove duplicates: a cache may have returned the same reply twice.
	slices.SortFunc(r.Scopes, func(a, b ext.Work) int { return cmp.Compare(a.Scope, b.Scope) })
	r.Scopes = slices.CompactFunc(r.Scopes, func(a, b ext.Work) bool { return a.Scope == b.Scope })
	// A long receipt folds its last scopes into a count and a sum. Scopes that have no branch yet cannot be folded, so
	// they go first.
	slices.SortFunc(r.Scopes, func(a, b ext.Work) int { return cmp.Compare(a.Branches, b.Branches) })
	return r
}
