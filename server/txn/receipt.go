package txn

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// This file compares a commit's receipt with the transaction's branches (see tm/DESIGN.md).
//
// A scope is one execution of code in the transaction: the initiator's function, or
// one run of a handler. Qiao's SDK appends a mark to the idempotency key (request
// key) of each branch. The mark has the scope's id and its call path, such as "2.1."
// for the first call made by the handler of the initiator's second call. The receipt
// lists the scopes whose work the initiator knows of. It also lists the paths of
// unverified calls, which succeeded without a receipt, and whose work is accepted
// unchecked. Any other marked branch with work is an orphan.
//
// For example, a proxy repeats an order service's call to a stock service. Both runs
// of the handler register a branch, but only one reply reaches the order service.
// The branch of the other run is an orphan.
//
// A mismatch rolls the transaction back if the commit is checked. In either case it
// is reported to operators as a hazard, a sign that the transaction may not be
// atomic.
//
// The comparison runs in the step that decides the commit, so it sees all branches. No branch is removed before the
// decision, and the store refuses the Batch if a branch was added meanwhile.

var (
	mismatched = &condition{"a checked commit's receipt differs from the branches", func(st *step) bool {
		e := st.event.(Commit)
		if st.mismatch == nil || !e.Checked {
			return false
		}
		// An Unverified mismatch concerns services without receipts, and forces a
		// rollback only if the commit asks for that.
		return !st.mismatch.Unverified || e.RollbackOnFailedCalls
	}}
	mismatchedAndIdle = &condition{"a checked commit's receipt differs and no branch needs a request", func(st *step) bool {
		return mismatched.holds(st) && idle.holds(st)
	}}
)

var (
	storeMismatch = action{name: "store the cause", run: func(st *step) {
		g := st.global()
		g.Labels = g.Labels.With(storage.LabelCause, string(st.mismatch.Kind)+": "+st.mismatch.Cause)
	}}
	reportMismatch = action{isEffect: true, name: "report a receipt that differs", run: func(st *step) {
		m := st.mismatch
		if m == nil {
			return
		}
		refused := mismatched.holds(st)
		kind := m.Kind
		outcome := "committed, although "
		if refused {
			kind = kind.WhenRefused()
			outcome = "refused to commit, because "
		}

		hazard := st.hazard(kind, outcome+m.Cause)
		hazard.Service = m.Service
		hazard.Call = m.Call
		hazard.Table = m.Table
		if len(m.Offenders) > 0 {
			hazard.Branch = m.Offenders[0]
		}
		st.emit(hazard)

		// The sender of a checked commit interprets any Mismatch as a refusal.
		if refused || !st.event.(Commit).Checked {
			st.emit(*m)
		}
	}}
	// recallMismatch reports the stored mismatch again when a client repeats its commit because the first reply was
	// lost.
	recallMismatch = action{isEffect: true, name: "repeat a stored mismatch", run: func(st *step) {
		prefix, cause, _ := strings.Cut(st.state.Global.RollbackCause(), ": ")
		if kind := ext.HazardKind(prefix); kind == ext.HazardOrphan || kind == ext.HazardLostBranch {
			st.emit(Mismatch{Kind: kind, Cause: cause})
		}
	}}
	reportLateWrite = action{isEffect: true, name: "report a new branch after a commit", run: func(st *step) {
		e := st.event.(*Register)
		committed := st.state.Outcome == protocol.StatusCommitted || (!st.state.Finished() && Commits(st.state))
		if !committed {
			return
		}

		// A claim is a registration without work that only records a fact. Two kinds
		// show that the commit included unwanted work: a handler's revocation of its
		// reply, and the event that a handler's caller had given up.
		if r, ok := revocationOf(e.ResourceID, e.RequestKey, e.ApplicationData); ok && r.Scope != 0 {
			st.emit(st.lateWriteHazard(e, "a handler of "+e.ClientID+" has failed after its reply began, and after the transaction had committed"))
		}
		if c, ok := callEventOf(e.ResourceID, e.RequestKey); ok && c.Kind == ext.AbandonedWork {
			h := st.lateWriteHazard(e, "a handler of "+e.ClientID+" has a branch for a caller that had given up, and the transaction has committed")
			h.Kind = ext.HazardOrphan
			st.emit(h)
		}

		writesNothing := e.Claim || ext.LocksOnly(e.ApplicationData)
		inSaga := e.Type == protocol.TypeSaga || IsSaga(st.state)
		if writesNothing || inSaga || st.existingBranch() != nil {
			return
		}
		cause := fmt.Sprintf("a new %s branch %s was refused, because the transaction had committed", e.Type, originPhrase(e.ClientID, e.ResourceID))
		if e.RequestKey != "" { // A completed branch is deleted with its key, so a duplicate cannot be recognized.
			cause += " (harmless only if the application got no error: then it was a delayed copy of a request)"
		}
		st.emit(st.lateWriteHazard(e, cause))
	}}
)

// hazard returns a Hazard for this transaction. Its business key is empty if the transaction has finished, because a
// tombstone does not keep it.
func (st *step) hazard(kind ext.HazardKind, cause string) Hazard {
	return Hazard{Kind: kind, XID: st.state.XID, Cause: cause, BusinessKey: st.state.Global.BusinessKey()}
}

// lateWriteHazard returns the Hazard for a registration that was refused because it arrived after the commit.
func (st *step) lateWriteHazard(e *Register, cause string) Hazard {
	b := &storage.Branch{Type: e.Type, ClientID: e.ClientID, ResourceID: e.ResourceID, RequestKey: e.RequestKey, ApplicationData: e.ApplicationData}
	h := st.hazard(ext.HazardLateWrite, cause)
	h.Service = b.Service()
	h.Call = CallOf(st.state.Global.Labels, b)
	h.Table = tableNames(e.LockKey)
	return h
}

// scopeTally accumulates information about the branches of one scope during compareReceipt.
type scopeTally struct {
	branches uint64
	// exempt is true if the scope's branches cannot be orphans. Either the receipt lists the scope, or the scope is
	// below a call that the receipt declares as unverified.
	exempt bool
	// hasWork is true if the scope is not exempt and one of its branches has work to commit.
	hasWork bool
}

// findMismatch checks the branches of an undecided transaction against the commit's
// receipt, and against the stored reports of failed or abandoned calls (see
// callevent.go). It returns the first difference, or nil.
func findMismatch(s *storage.State, e *Commit) *Mismatch {
	if e.Receipt != nil {
		if m := compareReceipt(s, e.Receipt, e.Calls); m != nil {
			return m
		}
	}
	return findUnverifiedOrphans(s, e.Periods, e.Calls)
}

// compareReceipt returns the difference between a receipt and the marked branches of an undecided transaction, or nil if they
// match.
//
// If a receipt has no room for all scopes, r.Folded holds only the number of the remaining scopes and the sum of their
// ids. The unlisted scopes with work must then be part of that sum.
func compareReceipt(s *storage.State, r *ext.Receipt, calls ext.CallNames) *Mismatch {
	if r.Transaction != s.Global.ID {
		return mismatchf(ext.HazardOrphan, "the receipt is unreadable or belongs to another transaction, so no branch is accounted for")
	}
	if m := findRevoked(s, r, calls); m != nil {
		return m
	}

	scopes := make(map[uint64]scopeTally, len(r.Scopes))
	for _, w := range r.Scopes {
		scopes[w.Scope] = scopeTally{exempt: true}
	}
	unverified := make(map[string]bool, len(r.Unverified))
	for _, path := range r.Unverified {
		unverified[path] = true
	}

	// Count the branches of each scope, and collect the scopes that the receipt does not list.
	var (
		unlisted []uint64   // the scopes that are not exempt
		withWork ext.Digest // the unlisted scopes that have work
		excused  []uint64   // the scopes below an unverified path, if r.Folded is in use
		orphans  []int64
	)
	for i := range s.Branches {
		b := &s.Branches[i]
		mark, ok := ext.ParseMark(requestKeyOf(b))
		if !ok {
			continue
		}
		tally, seen := scopes[mark.Scope]
		if !seen {
			tally.exempt = isBelow(mark.Path, unverified)
			if !tally.exempt {
				unlisted = append(unlisted, mark.Scope)
			} else if r.Folded.Count > 0 {
				excused = append(excused, mark.Scope)
			}
		}
		if !tally.exempt && hasWork(b) && !cancelsHarmlessly(s, b) {
			if !tally.hasWork {
				withWork.Add(mark.Scope)
			}
			orphans = append(orphans, b.ID)
			tally.hasWork = true
		}
		tally.branches++
		scopes[mark.Scope] = tally
	}

	for _, w := range r.Scopes {
		// The store may have more branches than the receipt, because a scope does not count a registration whose reply
		// was lost.
		if stored := scopes[w.Scope].branches; stored < w.Branches {
			return mismatchf(ext.HazardLostBranch, "the coordinator's store has only %d of the %d branches that one function or handler registered", stored, w.Branches)
		}
	}

	// An unlisted scope without work may or may not be in the sum: it is included if its call succeeded, and is
	// harmless otherwise. The same holds for an excused scope, which may have returned a receipt although a call above
	// it did not. So look for a subset of these scopes that explains the rest of the sum.
	found := uint64(len(unlisted) + len(excused))
	optional := slices.DeleteFunc(unlisted, func(scope uint64) bool { return scopes[scope].hasWork })
	// count and sum describe the folded scopes that remain to be explained. Without
	// folding, both are 0 unless there is an orphan. With an orphan, count wraps
	// around to a huge number, which no subset matches.
	count := r.Folded.Count - withWork.Count
	sum := r.Folded.Sum - withWork.Sum
	if hasSubset(optional, count, sum) {
		return nil
	}
	if len(excused) > 0 && hasSubset(append(excused, optional...), count, sum) {
		return nil
	}

	switch {
	case r.Folded.Count > found:
		return mismatchf(ext.HazardLostBranch, "the coordinator's store has the branches of only %d of the %d calls that the receipt sums up", found, r.Folded.Count)
	case r.Folded != ext.Digest{}:
		return mismatchf(ext.HazardOrphan, "the %d calls that the receipt sums up differ from the %d that have work to commit; they are too many to name the branch", r.Folded.Count, withWork.Count)
	}
	return orphanMismatch(s, orphans, calls, fmt.Sprintf(" (orphans in all: %d)", len(orphans)))
}

// orphanMismatch returns a Mismatch for a non-empty list of orphans. Its cause names the first orphan with its service,
// its tables and the call that led to it, and ends with suffix.
func orphanMismatch(s *storage.State, orphans []int64, calls ext.CallNames, suffix string) *Mismatch {
	b := s.Branch(orphans[0])
	m := mismatchf(ext.HazardOrphan, "no successful reply accounts for %s branch %d %s%s%s%s",
		b.Type, b.ID, originPhrase(b.ClientID, b.ResourceID), tablesPhrase(b.LockKey), callPhrase(calls.Of(pathOf(b))), suffix)
	return m.setOffenders(s, orphans, calls)
}

// setOffenders sets the offenders of m, and returns it.
func (m *Mismatch) setOffenders(s *storage.State, offenders []int64, calls ext.CallNames) *Mismatch {
	first := s.Branch(offenders[0])
	m.Offenders = offenders
	m.Service = first.Service()
	m.Call = calls.Of(pathOf(first))
	m.Table = tableNames(first.LockKey)
	return m
}

// firstTables returns the first few tables of a lock key.
func firstTables(lockKey string) (tables []string) {
	const maxTables = 3
	_ = storage.EachRow(lockKey, func(table, _ string) error { // For a malformed key, use the tables found before the error.
		sameTable := func(other string) bool { return strings.EqualFold(other, table) }
		if len(tables) < maxTables && !slices.ContainsFunc(tables, sameTable) {
			tables = append(tables, table)
		}
		return nil
	})
	return tables
}

// tableNames returns the first few tables of a lock key in the format of ext.Hazard.Table.
func tableNames(lockKey string) string { return strings.Join(firstTables(lockKey), ", ") }

// tablesPhrase returns the part of a message that names the tables of a lock key, or "".
func tablesPhrase(lockKey string) string {
	tables := firstTables(lockKey)
	if len(tables) == 0 {
		return ""
	}
	return ", in table " + strings.Join(tables, " and ")
}

// callPhrase returns the part of a message that names a call, or "".
func callPhrase(call string) string {
	if call == "" {
		return ""
	}
	return fmt.Sprintf(", behind the call %q", call)
}

// hasWork reports whether a commit would keep a change that the branch has made.
func hasWork(b *storage.Branch) bool {
	dataIsFromSDK := b.Type == protocol.TypeAT || b.Type == protocol.TypeXA // For other types, the data belongs to the application.
	onlyLocks := ext.LocksOnly(b.ApplicationData) || ext.BranchUnchanged.In(b.ApplicationData)
	if dataIsFromSDK && onlyLocks {
		return false
	}
	return !nothingToDo(b)
}

// maxSearch limits the number of steps in hasSubset. It is enough to find any subset of 16 ids, or a subset that leaves
// out two of 300 ids.
const maxSearch = 1 << 16

// hasSubset reports whether exactly count of the ids add up to sum, modulo 2^64. It gives up and returns false after
// maxSearch steps. The empty set and the full set need no search.
func hasSubset(ids []uint64, count, sum uint64) bool {
	n := uint64(len(ids))
	if count > n {
		return false
	}
	if count > n/2 { // Search for the complement, which is smaller.
		var total uint64
		for _, id := range ids {
			total += id
		}
		count = n - count
		sum = total - sum
	}

	steps := 0
	var search func(from int, count, sum uint64) bool
	search = func(from int, count, sum uint64) bool {
		for i := from; count > 0 && i < len(ids) && steps < maxSearch; i++ {
			steps++
			if search(i+1, count-1, sum-ids[i]) {
				return true
			}
		}
		return count == 0 && sum == 0
	}
	return search(0, count, sum)
}

// isBelow reports whether the set contains a call's path or the path of one of its direct or indirect callers. For
// example, "2.1." is below both "2." and "2.1.".
func isBelow(path string, set map[string]bool) bool {
	for i := range len(path) {
		if path[i] == '.' && set[path[:i+1]] {
			return true
		}
	}
	return false
}

func mismatchf(kind ext.HazardKind, format string, args ...any) *Mismatch {
	return &Mismatch{Kind: kind, Cause: protocol.Truncate(fmt.Sprintf(format, args...), protocol.MaxCause)}
}

// originPhrase returns the part of a message that names a branch's client and resource.
func originPhrase(clientID, resourceID string) string {
	return "of " + clientID + " on " + protocol.HideCredentials(resourceID)
}
