package history

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// openJoinTimeout limits the search for an open transaction's fragments, the stored
// pieces of its timeline (its list of events). It is short, because an operator
// needs the transaction's current state more urgently than its timeline.
const openJoinTimeout = 500 * time.Millisecond

// Progress returns the timeline, so far, of a transaction that has not ended. It
// combines three sources. The state s has the current branches. The history h, which
// may be nil, has the events that have been written, including those of completed
// branches. recent has the hazards (signs that a transaction may not be atomic) that
// may not have been written yet.
func Progress(ctx context.Context, h *History, s *storage.State, recent []operator.Hazards) *operator.Timeline {
	var entries []entry
	incomplete := false
	if h != nil && h.Stats().Err == nil {
		ctx, cancel := context.WithTimeout(ctx, openJoinTimeout)
		defer cancel()
		joined, complete := h.joinFragments(ctx, []operator.Finished{{XID: s.XID, Began: utc(s.Global.BeganAt), Ended: time.Now()}}, nil /* attached */)
		entries = joined[s.XID]
		incomplete = !complete(s.XID)
	}
	builder := newTimelineBuilder(append(entries, unwrittenRegistrations(s, entries)...), false /* uncertain */)
	builder.Saga = txn.IsSaga(s)
	builder.Incomplete = incomplete
	for _, kind := range recent {
		for _, example := range slices.Backward(kind.Examples) {
			if example.XID == s.XID {
				addReport(&builder.Timeline, kind.Kind, example)
			}
		}
	}
	setKey(&builder.Timeline, s.Global.BusinessKey())
	return builder.timeline()
}

// unwrittenRegistrations returns entries for the registrations of the branches in s. It returns nil if written already contains a
// registration, because a transaction's registrations are all written together.
func unwrittenRegistrations(s *storage.State, written []entry) []entry {
	if slices.ContainsFunc(written, func(e entry) bool { return e.kind == operator.EventRegistered || e.kind == operator.EventStarted }) {
		return nil
	}
	t := trace{since: s.Global.BeganAt, labels: s.Global.Labels}
	t.addRegistrations(s)
	return t.entries()
}
