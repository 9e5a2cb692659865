package txn

import (
	"iter"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// Services that know no receipts leave work that the comparison cannot judge. The events of the Go services around them
// show some of it to be orphans (see tm/DESIGN.md).

func callEventOf(resourceID, requestKey string) (ext.CallEvent, bool) {
	if resourceID != ClaimPrefix+ext.CallEventService {
		return ext.CallEvent{}, false
	}
	return ext.ParseCallEvent(ext.Claim{RequestKey: strings.TrimPrefix(requestKey, ClaimPrefix)})
}

// CallEventOf returns the event that a stored branch stands for, if it does.
func CallEventOf(b *storage.Branch) (ext.CallEvent, bool) {
	return callEventOf(b.ResourceID, b.RequestKey)
}

// findUnverifiedOrphans returns a mismatch if a branch has work for a call that was given up or has failed.
func findUnverifiedOrphans(s *storage.State, periods ext.Periods, calls ext.CallNames) *Mismatch {
	if orphans := abandonedWork(s); len(orphans) > 0 {
		m := orphanMismatch(s, orphans, calls, ": its caller had hung up or timed out")
		m.Unverified = !slices.ContainsFunc(orphans, func(id int64) bool { return pathOf(s.Branch(id)) != "" })
		return m
	}
	if orphans := workOfFailedCalls(s, periods); len(orphans) > 0 {
		m := orphanMismatch(s, orphans, calls, ": a call had failed without a receipt, and no successful one was running")
		m.Unverified = true
		return m
	}
	return nil
}

// abandonedWork returns the branches with work of the handlers whose callers have given up, and of the services behind them.
func abandonedWork(s *storage.State) (ids []int64) {
	var runs map[string]bool
	for i := range s.Branches {
		if e, ok := CallEventOf(&s.Branches[i]); ok && (e.Kind == ext.Abandoned || e.Kind == ext.AbandonedWork) {
			if runs == nil {
				runs = map[string]bool{}
			}
			runs[e.Path] = true
		}
	}
	if runs == nil {
		return nil
	}
	for i := range s.Branches {
		if b := &s.Branches[i]; hasWork(b) && isBelow(pathOrTrailOf(b), runs) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

func pathOrTrailOf(b *storage.Branch) string {
	key := requestKeyOf(b)
	if trail, ok := ext.ParseTrailMark(key); ok {
		return trail
	}
	mark, _ := ext.ParseMark(key)
	return mark.Path
}

// workOfFailedCalls returns the branches with work that no receipt can list, and that only a failed call can have registered.
func workOfFailedCalls(s *storage.State, periods ext.Periods) (ids []int64) {
	if periods == "" {
		return nil
	}
	handlerFailedIn := len(periods)
	for period, b := range inPeriods(s) {
		if e, ok := CallEventOf(b); ok && e.Kind == ext.CallFailed {
			handlerFailedIn = min(handlerFailedIn, period)
		}
	}
	for period, b := range inPeriods(s) {
		kind := periods.At(period)
		suspect := kind == ext.PeriodFailed || kind == ext.PeriodVerified && period >= handlerFailedIn
		if suspect && knowsNoReceipts(b) && hasWork(b) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// inPeriods yields each branch with the number of its period. A checkpoint whose request timed out may follow a later one.
func inPeriods(s *storage.State) iter.Seq2[int, *storage.Branch] {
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

// knowsNoReceipts reports whether a branch is from one of Seata's clients, or from a Go handler behind one. Other
// branches without a mark are often registered by code that has only the XID, apart from any call.
func knowsNoReceipts(b *storage.Branch) bool {
	key := requestKeyOf(b)
	_, behind := ext.ParseTrailMark(key)
	return key == "" || behind
}
