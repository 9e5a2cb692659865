package txn

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// The step that decides a commit compares the initiator's receipt with the marked branches (see tm/DESIGN.md). No
// branch is removed before the decision, and the store refuses the Batch if one was added meanwhile.

var (
	mismatched = &condition{"a checked commit's receipt differs from the branches", func(st *step) bool {
		e := st.event.(Commit)
		return st.mismatch != nil && e.Checked && (!st.mismatch.Unverified || e.RollbackOnFailedCalls)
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
	reportMismatch = action{effect: true, name: "report a receipt that differs", run: func(st *step) {
		if h := st.mismatch; h != nil {
			kind, outcome := h.Kind, "committed, although "
			if mismatched.holds(st) {
				kind, outcome = kind.WhenRefused(), "refused to commit, because "
			}
			found := st.hazard(kind, outcome+h.Cause)
			found.Service = h.Service
			found.Call = h.Call
			found.Table = h.Table
			if len(h.Offenders) > 0 {
				found.Branch = h.Offenders[0]
			}
			st.emit(found)
			if mismatched.holds(st) || !st.event.(Commit).Checked { // a checked sender takes a mismatch for a refusal
				st.emit(*h)
			}
		}
	}}
	// recallMismatch is for a commit whose first answer was lost.
	recallMismatch = action{effect: true, name: "repeat a stored mismatch", run: func(st *step) {
		prefix, cause, _ := strings.Cut(st.s.Global.RollbackCause(), ": ")
		if kind := ext.HazardKind(prefix); kind == ext.HazardOrphan || kind == ext.HazardLostBranch {
			st.emit(Mismatch{Kind: kind, Cause: cause})
		}
	}}
	reportLateWrite = action{effect: true, name: "report a new branch after a commit", run: func(st *step) {
		e := st.event.(*Register)
		committed := st.s.Outcome == protocol.StatusCommitted || !st.s.Finished() && Commits(st.s)
		if r, ok := revocationOf(e.ResourceID, e.RequestKey, e.ApplicationData); ok && r.Scope != 0 && committed {
			st.emit(st.lateWrite(e, "a handler of "+e.ClientID+" has failed after its reply began, and after the transaction had committed"))
		}
		if c, ok := callEventOf(e.ResourceID, e.RequestKey); ok && c.Kind == ext.AbandonedWork && committed {
			h := st.lateWrite(e, "a handler of "+e.ClientID+" has a branch for a caller that had given up, and the transaction has committed")
			h.Kind = ext.HazardOrphan
			st.emit(h)
		}
		if !committed || e.Claim || ext.LocksOnly(e.ApplicationData) || e.Type == protocol.TypeSaga || IsSaga(st.s) || st.registered() != nil {
			return
		}
		cause := fmt.Sprintf("a new %s branch %s was refused, because the transaction had committed", e.Type, origin(e.ClientID, e.ResourceID))
		if e.RequestKey != "" { // completed branches are forgotten with their keys
			cause += " (harmless only if the application got no error: then it was a delayed copy of a request)"
		}
		st.emit(st.lateWrite(e, cause))
	}}
)

// hazard begins a report. A transaction that has finished has no business key any more.
func (st *step) hazard(kind ext.HazardKind, cause string) Hazard {
	return Hazard{Kind: kind, XID: st.s.XID, Cause: cause, BusinessKey: st.s.Global.BusinessKey()}
}

// lateWrite reports a registration that was refused.
func (st *step) lateWrite(e *Register, cause string) Hazard {
	b := &storage.Branch{Type: e.Type, ClientID: e.ClientID, ResourceID: e.ResourceID, RequestKey: e.RequestKey, ApplicationData: e.ApplicationData}
	h := st.hazard(ext.HazardLateWrite, cause)
	h.Service = b.Service()
	h.Call = CallOf(st.s.Global.Labels, b)
	h.Table = tableNames(e.LockKey)
	return h
}

// tally is what is known of one scope.
type tally struct {
	branches uint64
	// exempt: the receipt lists the scope, or says that it cannot.
	exempt bool
	// works: one of its branches would commit something.
	works bool
}

// findMismatch returns how the branches of an undecided transaction differ from what its commit should keep, or nil.
func findMismatch(s *storage.State, e *Commit) *Mismatch {
	if e.Receipt != nil {
		if m := compare(s, e.Receipt, e.Calls); m != nil {
			return m
		}
	}
	return findUnverifiedOrphans(s, e.Periods, e.Calls)
}

// compare returns how the branches of an undecided transaction differ from a receipt, or nil.
func compare(s *storage.State, r *ext.Receipt, calls ext.CallNames) *Mismatch {
	if r.Transaction != s.Global.ID {
		return mismatchf(ext.HazardOrphan, "the receipt is unreadable or belongs to another transaction, so no branch is accounted for")
	}
	if m := findRevoked(s, r, calls); m != nil {
		return m
	}
	scopes := make(map[uint64]tally, len(r.Scopes))
	for _, w := range r.Scopes {
		scopes[w.Scope] = tally{exempt: true}
	}
	unverified := make(map[string]bool, len(r.Unverified))
	for _, path := range r.Unverified {
		unverified[path] = true
	}
	var (
		unlisted []uint64   // the scopes that are not exempt
		working  ext.Digest // those of them with work
		excused  []uint64   // the scopes below an unverified path, if the receipt has a sum
		orphans  []int64
	)
	for i := range s.Branches {
		b := &s.Branches[i]
		mark, ok := ext.ParseMark(requestKeyOf(b))
		if !ok {
			continue
		}
		t, seen := scopes[mark.Scope]
		if !seen {
			if t.exempt = isBelow(mark.Path, unverified); !t.exempt {
				unlisted = append(unlisted, mark.Scope)
			} else if r.Folded.Count > 0 {
				excused = append(excused, mark.Scope)
			}
		}
		if !t.exempt && hasWork(b) {
			if !t.works {
				working.Add(mark.Scope)
			}
			orphans = append(orphans, b.ID)
			t.works = true
		}
		t.branches++
		scopes[mark.Scope] = t
	}
	for _, w := range r.Scopes {
		// There may be more: a scope does not count a registration whose answer was lost.
		if have := scopes[w.Scope].branches; have < w.Branches {
			return mismatchf(ext.HazardLostBranch, "the coordinator's store has only %d of the %d branches that one function or handler registered", have, w.Branches)
		}
	}
	// A scope without work is in the sum if its call succeeded, and harmless if not.
	// So is an excused one, which may have given a receipt although a call above it has not.
	found := uint64(len(unlisted) + len(excused))
	optional := slices.DeleteFunc(unlisted, func(scope uint64) bool { return scopes[scope].works })
	count, sum := r.Folded.Count-working.Count, r.Folded.Sum-working.Sum
	switch {
	case hasSubset(optional, count, sum), len(excused) > 0 && hasSubset(append(excused, optional...), count, sum):
		return nil
	case r.Folded.Count > found:
		return mismatchf(ext.HazardLostBranch, "the coordinator's store has the branches of only %d of the %d calls that the receipt sums up", found, r.Folded.Count)
	case r.Folded != ext.Digest{}:
		return mismatchf(ext.HazardOrphan, "the %d calls that the receipt sums up differ from the %d that have work to commit; they are too many to name the branch", r.Folded.Count, working.Count)
	}
	return orphanMismatch(s, orphans, calls, fmt.Sprintf(" (orphans in all: %d)", len(orphans)))
}

// orphanMismatch names the first orphan, its service, its tables and the call that has led to it.
func orphanMismatch(s *storage.State, orphans []int64, calls ext.CallNames, suffix string) *Mismatch {
	b := s.Branch(orphans[0])
	m := mismatchf(ext.HazardOrphan, "no successful reply accounts for %s branch %d %s%s%s%s",
		b.Type, b.ID, origin(b.ClientID, b.ResourceID), inTables(b.LockKey), behind(calls.Of(pathOf(b))), suffix)
	return m.blame(s, orphans, calls)
}

// blame sets the offenders of m, and returns it.
func (m *Mismatch) blame(s *storage.State, offenders []int64, calls ext.CallNames) *Mismatch {
	first := s.Branch(offenders[0])
	m.Offenders = offenders
	m.Service = first.Service()
	m.Call = calls.Of(pathOf(first))
	m.Table = tableNames(first.LockKey)
	return m
}

// firstTables returns the first few tables of a lock key.
func firstTables(lockKey string) (tables []string) {
	const most = 3
	_ = storage.EachRow(lockKey, func(table, _ string) error { // of a malformed key, the beginning will do
		if len(tables) < most && !slices.ContainsFunc(tables, func(other string) bool { return strings.EqualFold(other, table) }) {
			tables = append(tables, table)
		}
		return nil
	})
	return tables
}

// tableNames returns them as ext.Hazard.Table has them.
func tableNames(lockKey string) string { return strings.Join(firstTables(lockKey), ", ") }

func inTables(lockKey string) string {
	tables := firstTables(lockKey)
	if len(tables) == 0 {
		return ""
	}
	return ", in table " + strings.Join(tables, " and ")
}

func behind(call string) string {
	if call == "" {
		return ""
	}
	return fmt.Sprintf(", behind the call %q", call)
}

// hasWork reports whether a commit would keep a change that the branch has made.
func hasWork(b *storage.Branch) bool {
	ownData := b.Type == protocol.TypeAT || b.Type == protocol.TypeXA // that of other types is the application's
	onlyLocks := ext.LocksOnly(b.ApplicationData) || ext.BranchUnchanged.In(b.ApplicationData)
	return !nothingToDo(b) && !(ownData && onlyLocks)
}

// maxSearch bounds the steps of hasSubset. It suffices for any subset of 16 ids, and for all but two of 300.
const maxSearch = 1 << 16

// hasSubset reports whether it finds count of the ids that add up to sum. None and all of them need no search.
func hasSubset(ids []uint64, count, sum uint64) bool {
	n := uint64(len(ids))
	if count > n {
		return false
	}
	if count > n/2 { // look for the others
		count, sum = n-count, -sum
		for _, id := range ids {
			sum += id
		}
	}
	steps := 0
	var search func(from int, count, sum uint64) bool
	search = func(from int, count, sum uint64) bool {
		for i := from; count > 0 && i < len(ids) && steps < maxSearch; i++ {
			if steps++; search(i+1, count-1, sum-ids[i]) {
				return true
			}
		}
		return count == 0 && sum == 0
	}
	return search(0, count, sum)
}

// isBelow reports whether the path of a call, or that of one of its callers, is in the set.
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

// origin names the application and the resource of a branch.
func origin(clientID, resourceID string) string {
	return "of " + clientID + " on " + protocol.HideCredentials(resourceID)
}
