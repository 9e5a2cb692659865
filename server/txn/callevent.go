package txn

import (
	"iter"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// This file finds orphans among the work of services that return no receipt. An
// orphan is a branch with work that no successful call accounts for. A receipt is
// the list of work that a reply accounts for, and receipt.go compares it with the
// branches at the commit. Some services, such as those that use Seata's Java client,
// return no receipts. The Go services that call them, or are called by them,
// therefore send call events to the coordinator:
//   - Abandoned: the caller of a handler has hung up or timed out, so the handler's work is unwanted.
//   - CallFailed: a call that a handler made has failed, and its work is unknown.
//   - Checkpoint: the initiator begins a new period in the transaction's list of branches.
//
// For example, an order service calls a Java stock service, which registers a branch
// and then fails. The order service ignores the error and commits. The branch lies
// in a period in which only the failed call was running, so it is an orphan.
//
// A call path, such as "2.1.", locates a call: here, the first call made by the
// handler of the initiator's second call. A Go service appends its path to the
// idempotency key (request key) of each branch, in a suffix called a mark. See
// tm/DESIGN.md.

// callEventOf decodes the call event in a registration, and reports whether there is
// one. A call event is stored as a claim, a branch without work that only records a
// fact (see claim.go).
func callEventOf(resourceID, requestKey string) (ext.CallEvent, bool) {
	if resourceID != ClaimPrefix+ext.CallEventService {
		return ext.CallEvent{}, false
	}
	return ext.ParseCallEvent(ext.Claim{RequestKey: strings.TrimPrefix(requestKey, ClaimPrefix)})
}

// CallEventOf decodes the call event that is stored in branch b, and reports whether b holds one.
func CallEventOf(b *storage.Branch) (ext.CallEvent, bool) {
	return callEventOf(b.ResourceID, b.RequestKey)
}

// findUnverifiedOrphans returns a mismatch if a branch has work for a call that was abandoned by its caller or has
// failed. Otherwise it returns nil.
func findUnverifiedOrphans(s *storage.State, periods ext.Periods, calls ext.CallNames) *Mismatch {
	if orphans := abandonedWork(s); len(orphans) > 0 {
		m := orphanMismatch(s, orphans, calls, ": its caller had hung up or timed out")
		// Orphans that have only a random trail, and no call path, were found
		// without any help from receipts.
		hasCallPath := func(id int64) bool { return pathOf(s.Branch(id)) != "" }
		m.Unverified = !slices.ContainsFunc(orphans, hasCallPath)
		return m
	}
	if orphans := workOfFailedCalls(s, periods); len(orphans) > 0 {
		m := orphanMismatch(s, orphans, calls, ": a call had failed without a receipt, and no successful one was running")
		m.Unverified = true
		return m
	}
	return nil
}

// abandonedWork returns the ids of the branches with work for an abandoned call, that is, a call whose caller hung up
// or timed out. It includes the branches of the handler itself, and of the services that the handler called.
func abandonedWork(s *storage.State) (ids []int64) {
	// abandonedPaths holds the paths of the abandoned handler runs.
	var abandonedPaths map[string]bool
	for i := range s.Branches {
		e, ok := CallEventOf(&s.Branches[i])
		if ok && (e.Kind == ext.Abandoned || e.Kind == ext.AbandonedWork) {
			if abandonedPaths == nil {
				abandonedPaths = map[string]bool{}
			}
			abandonedPaths[e.Path] = true
		}
	}
	if abandonedPaths == nil {
		return nil
	}
	for i := range s.Branches {
		if b := &s.Branches[i]; hasWork(b) && isBelow(pathOrTrailOf(b), abandonedPaths) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// pathOrTrailOf returns a branch's position in the tree of calls, or "" if it is unknown. The position is a call path,
// or a trail: a random path that a handler chooses if its caller accepts no receipts.
func pathOrTrailOf(b *storage.Branch) string {
	key := requestKeyOf(b)
	if trail, ok := ext.ParseTrailMark(key); ok {
		return trail
	}
	mark, _ := ext.ParseMark(key)
	return mark.Path
}

// workOfFailedCalls returns the ids of the branches that have work, that no receipt can list, and that only a failed
// call can have registered.
//
// Such a branch does not identify its call. So the initiator divides the list of
// branches into periods by registering checkpoints, and periods says which kinds of
// calls were running in each period:
//   - PeriodUnverified: a call succeeded without a full receipt, and may own the period's branches.
//   - PeriodFailed: no call succeeded in that way, but a call that failed without a full receipt may have been running.
//   - PeriodVerified: no call without a full receipt was running.
func workOfFailedCalls(s *storage.State, periods ext.Periods) (ids []int64) {
	if periods == "" {
		return nil
	}

	// Find the first period in which a handler reported a failed call. From that period on, the branches of verified
	// periods are suspect too.
	firstFailedPeriod := len(periods)
	for period, b := range branchesWithPeriod(s) {
		if e, ok := CallEventOf(b); ok && e.Kind == ext.CallFailed {
			firstFailedPeriod = min(firstFailedPeriod, period)
		}
	}

	for period, b := range branchesWithPeriod(s) {
		kind := periods.At(period)
		suspect := kind == ext.PeriodFailed || (kind == ext.PeriodVerified && period >= firstFailedPeriod)
		if suspect && registeredWithoutReceipts(b) && hasWork(b) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// HasBranchOfCall reports whether s has a branch that a call without a receipt may have registered. path is the call's
// path, and firstPeriod the period in which it began. The branch either has no mark, or comes from a service to which
// the called service has forwarded the call.
func HasBranchOfCall(s *storage.State, firstPeriod int, path string) bool {
	for period, b := range branchesWithPeriod(s) {
		if period < firstPeriod || IsClaim(b) {
			continue
		}
		mark, marked := ext.ParseMark(requestKeyOf(b))
		if !marked || (path != "" && strings.HasPrefix(mark.Path, path)) {
			return true
		}
	}
	return false
}

// branchesWithPeriod yields each branch with the number of its period. The number never decreases, because a checkpoint whose
// request timed out may be stored after a later checkpoint.
func branchesWithPeriod(s *storage.State) iter.Seq2[int, *storage.Branch] {
	return func(yield func(int, *storage.Branch) bool) {
		period := 0
		for i := range s.Branches {
			b := &s.Branches[i]
			if e, ok := CallEventOf(b); ok {
				period = max(period, e.Period)
			}
			if !yield(period, b) {
				return
			}
		}
	}
}

// registeredWithoutReceipts reports whether a branch was registered by one of Seata's clients, or by a Go handler that was called
// through one. Other unmarked branches are excluded: they are often registered outside of any call, by code that has
// only the XID.
func registeredWithoutReceipts(b *storage.Branch) bool {
	key := requestKeyOf(b)
	_, hasTrail := ext.ParseTrailMark(key)
	return key == "" || hasTrail
}
