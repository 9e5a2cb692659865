package history

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
)

// This file builds a transaction's timeline, the list of events that an operator
// sees, from the stored entries. For example, five entries that say "rollback of
// branch 7 failed" become one event with five attempts. The entries were written in
// several pieces, possibly by several nodes, so some may be duplicated or lost.
//
// A "round" is one pass of phase two over the unfinished branches. In a saga, each
// branch is a step, and the client's saga engine reports its results. A timeline
// also lists hazards, which are signs that the transaction may not be atomic.

func isFailure(k operator.EventKind) bool {
	return k == operator.EventCommitFailed || k == operator.EventRollbackFailed || k == operator.EventFailed ||
		k == operator.EventCompensationFailed || k == operator.EventRetryFailed
}

// failureOf maps each kind of success to the failure of the same operation.
var failureOf = map[operator.EventKind]operator.EventKind{
	operator.EventCommitted: operator.EventCommitFailed, operator.EventRolledBack: operator.EventRollbackFailed,
	operator.EventSucceeded: operator.EventFailed, operator.EventCompensated: operator.EventCompensationFailed,
}

// timelineBuilder builds the timeline of one transaction from its stored entries. It removes duplicates, folds repeated
// failures into one event with a count of attempts, and marks the parts that are missing.
type timelineBuilder struct {
	operator.Timeline
	// uncertain is true if the transaction was rolled back after a backup was
	// restored. It may have been committed after that backup was taken.
	uncertain bool
	// decided and ended say whether entries for the decision and the end have been seen.
	decided, ended bool
	// rounds is the highest count of failed phase-two rounds in any entry. failures counts the failure entries.
	rounds, failures int64
	// branches is keyed by branch id. The id 0 stands for the whole transaction.
	branches map[int64]*branchProgress
	// order lists the values of branches in the order of their first entries.
	order []*branchProgress
}

// branchProgress is the state of one branch, according to the entries processed so far.
type branchProgress struct {
	// first is the branch's registration, or its first entry if the registration is missing.
	first entry
	// last is the kind of the branch's latest event after its registration. lastIndex is that event's index in the
	// timeline.
	last      operator.EventKind
	lastIndex int
	// failures counts the consecutive failures of the kind last.
	failures int
	// resolved is true if an operator has resolved the branch since its last event.
	resolved bool
}

// buildTimeline returns the timeline of a finished transaction. The entries may be unordered, duplicated or incomplete.
func buildTimeline(entries []entry, uncertain bool) *operator.Timeline {
	a := newTimelineBuilder(entries, uncertain)
	a.Incomplete = !a.ended
	if a.Omitted == 0 { // If entries were omitted, any entry that seems lost may be among them.
		lacksDecision := !a.decided && !a.Saga
		a.Incomplete = !a.ended || lacksDecision
		for _, p := range a.order {
			a.addLostEnd(p)
		}
	}
	return a.timeline()
}

// newTimelineBuilder sorts the entries, and adds each distinct entry to a new builder.
func newTimelineBuilder(entries []entry, uncertain bool) *timelineBuilder {
	a := &timelineBuilder{Timeline: operator.Timeline{Events: []operator.Event{}}, uncertain: uncertain, branches: map[int64]*branchProgress{}}
	seen := map[entry]bool{}
	sortEntries(entries)
	for _, e := range entries {
		if a.branches[e.branch] == nil && e.kind != operator.EventOperator {
			a.branches[e.branch] = &branchProgress{first: e}
			a.order = append(a.order, a.branches[e.branch])
		}
	}
	for _, e := range entries {
		if !seen[e] {
			seen[e] = true
			a.add(e)
		}
	}
	return a
}

// timeline completes the timeline and returns it.
func (a *timelineBuilder) timeline() *operator.Timeline {
	// Some attempts are not shown if recording stopped at maxRounds, or if more
	// rounds failed than there are failure entries. A saga's count of rounds
	// includes its engine's own reports, so it cannot be compared with the failures.
	a.MoreAttempts = a.rounds >= maxRounds || !a.Saga && a.rounds > a.failures
	events, omitted := shorten(a.Events)
	a.Events = events
	a.Omitted += omitted
	markLostBranches(&a.Timeline)
	return &a.Timeline
}

func (a *timelineBuilder) add(e entry) {
	if e.kind == kindOmitted {
		a.Omitted += int(e.count)
		return
	}
	a.rounds = max(a.rounds, e.count)
	p := a.branches[e.branch]
	switch e.kind {
	case kindEnd, kindSagaEnd:
		a.ended = true
		a.Saga = e.kind == kindSagaEnd
	case kindMaxRounds: // This entry only preserves the count of rounds, which an operator's retry resets.
	case kindHazard:
		branch, _ := strconv.ParseInt(e.label(extraBranch), 10, 64)
		addReport(&a.Timeline, e.subject, operator.Hazard{
			At: utc(e.at), Application: e.service, Cause: e.detail,
			HazardSubject: operator.HazardSubject{Service: e.label(extraService), Call: e.label(extraCall), Table: e.tables, Branch: branch},
		})
	case kindRetried:
		a.RetriedBy = cmp.Or(a.RetriedBy, e.subject)
	case operator.EventHandlerFailed:
		a.Events = append(a.Events, p.event(e))
	case operator.EventOperator:
		if p != nil && e.subject == string(operator.Resolve) {
			p.resolved = true
		}
		a.Events = append(a.Events, operator.Event{At: utc(e.at), Kind: e.kind, Branch: e.branch, Detail: e.detail})
	case operator.EventCommitDecided, operator.EventRollbackDecided:
		a.decided = true
		a.Events = append(a.Events, p.event(e))
	case operator.EventRegistered, operator.EventStarted:
		p.first = e
		// By default, saga engines do not report successful steps. But the report of a failure can be lost, so the
		// absence of a report does not prove success.
		if e.kind == operator.EventStarted && e.status == protocol.BranchRegistered {
			e.detail = "no failure was reported"
		}
		a.Events = append(a.Events, p.event(e))
	case operator.EventRetryFailed:
		for _, step := range a.branches { // If the engine had accepted an operator's resolution, it would have reported that.
			step.resolved = false
		}
		a.addResult(p, e)
	default:
		a.addResult(p, e)
	}
}

// addResult adds the result of one attempt on a branch. A failure that repeats the branch's previous event is folded
// into that event.
func (a *timelineBuilder) addResult(p *branchProgress, e entry) {
	event := p.event(e)
	resolved := p.resolved
	p.resolved = false
	// Keep counting attempts only if this entry continues the same operation: it
	// repeats the previous result, or is the success after that failure.
	if p.last != e.kind && p.last != failureOf[e.kind] {
		p.failures = 0
	}
	switch {
	case isFailure(e.kind):
		a.failures++
		p.failures++
		if p.last == e.kind && a.Events[p.lastIndex].Detail == e.detail {
			a.Events[p.lastIndex].Attempts++
			a.Events[p.lastIndex].Until = event.At
			return
		}
		event.Attempts = 1
	case resolved:
		event.Kind = operator.EventResolved
	case a.uncertain && e.kind == operator.EventRolledBack: // A branch that had already committed gives the same response.
		event.Kind = operator.EventUnknown
	case e.kind == operator.EventCommitted && e.status == protocol.BranchPhaseOneFailed:
		// After a failed phase one, an AT commit only deletes the undo record, if there is one.
		event.Kind = operator.EventUnknown
		event.Detail = "its service reported that the local commit failed"
	case failureOf[e.kind] != "" && e.at > 0: // a success that was recorded, rather than inferred by addLostEnd
		event.Attempts = p.failures + 1
	}
	p.last = e.kind
	p.lastIndex = len(a.Events)
	a.Events = append(a.Events, event)
}

// addLostEnd adds a final event for a branch whose last entry is missing, and marks the timeline as incomplete. The
// outcome is normally unknown. For a saga step only the time is unknown, because the step's start entry has its final
// status.
func (a *timelineBuilder) addLostEnd(p *branchProgress) {
	e := p.first
	e.at = 0
	e.detail = ""
	reported := stepEvents[e.status]
	stepResultLost := e.kind == operator.EventStarted && reported != "" && reported != p.last
	isBranch := !a.Saga && e.branch != 0
	branchResultLost := isBranch && (p.last == "" || isFailure(p.last))
	// The saga has ended, so a failed compensation cannot have been the last attempt.
	compensationLost := p.last == operator.EventCompensationFailed
	switch {
	case stepResultLost:
		e.kind = reported
	case branchResultLost, compensationLost:
		e.kind = operator.EventUnknown
	default:
		return
	}
	a.Incomplete = true
	a.addResult(p, e)
}

// event converts an entry of this branch to the API's type.
func (p *branchProgress) event(e entry) operator.Event {
	event := operator.Event{Kind: e.kind, Branch: e.branch, Service: e.service, Resource: e.subject, Detail: e.detail}
	if e.at > 0 {
		event.At = utc(e.at)
	}
	if e.branch != 0 {
		event.Type = e.mode.String()
	}
	if e.tables != "" {
		event.Tables = strings.Split(e.tables, ";")
	}
	if e.kind == operator.EventRegistered || e.kind == operator.EventHandlerFailed {
		event.Access = operator.Access(e.label(extraAccess))
		event.Call = e.label(extraCall)
		event.Offending = e.label(extraOffending) != ""
	}
	if e.kind == operator.EventCompensated || e.kind == operator.EventCompensationFailed {
		event.Compensation = p.first.extra
	}
	return event
}

// addReport adds a reported hazard of the given kind to a timeline, unless it is a duplicate or the timeline is full.
func addReport(t *operator.Timeline, kind string, h operator.Hazard) {
	addHazard(t, operator.TimelineHazard{
		At: h.At, Kind: kind, Application: h.Application, Cause: protocol.Truncate(h.Cause, maxDetailLength), HazardSubject: h.HazardSubject,
		Remedy: ext.HazardKind(kind).Remedy(), Harmless: ext.HazardKind(kind).Harmless(),
	})
}

// setKey gives the hazards of a timeline the business key of its transaction.
func setKey(t *operator.Timeline, key string) {
	for i := range t.Hazards {
		t.Hazards[i].Key = key
	}
}

func isUnverifiedCall(h operator.TimelineHazard) bool {
	return h.Kind == string(ext.HazardUnverifiedCall)
}

// addHazard adds h to a timeline, unless it is a duplicate or the timeline already
// has maxHazards. An unverified call is a call whose reply did not list the work
// done for it, which is routine for calls to Java services. Such hazards are kept
// last and are dropped first, so that they cannot displace a more serious hazard.
func addHazard(t *operator.Timeline, h operator.TimelineHazard) {
	isDuplicate := func(known operator.TimelineHazard) bool { return known.Kind == h.Kind && known.Cause == h.Cause }
	if slices.ContainsFunc(t.Hazards, isDuplicate) {
		return
	}
	firstCall := slices.IndexFunc(t.Hazards, isUnverifiedCall)
	switch {
	case firstCall >= 0 && !isUnverifiedCall(h):
		t.MoreHazards = t.MoreHazards || len(t.Hazards) >= maxHazards
		t.Hazards = slices.Insert(t.Hazards, firstCall, h)
		t.Hazards = t.Hazards[:min(len(t.Hazards), maxHazards)]
	case len(t.Hazards) < maxHazards:
		t.Hazards = append(t.Hazards, h)
	default:
		t.MoreHazards = true
	}
}

// markLostBranches changes the event "committed" to "unknown" for each branch that its database had lost. Only a hazard
// reveals such a loss.
func markLostBranches(t *operator.Timeline) {
	for _, h := range t.Hazards {
		for i := range t.Events {
			if e := &t.Events[i]; e.Kind == operator.EventCommitted && txn.ReportsLoss(h.Cause, e.Branch) {
				e.Kind = operator.EventUnknown
				e.Attempts = 0
			}
		}
	}
}

// combineTimelines merges two nodes' timelines of one transaction. It takes the events from the more complete timeline, and the
// hazards from both, because each hazard is known to only one node. Either argument may be nil.
func combineTimelines(a, b *operator.Timeline) *operator.Timeline {
	// Swap the arguments if necessary, so that a is the more complete timeline. Then
	// a is nil only if both are nil.
	if a == nil || b != nil && isMoreComplete(b, a) {
		a, b = b, a
	}
	if b == nil {
		return a
	}
	both := *a
	both.Hazards = slices.Clone(a.Hazards)
	both.MoreHazards = a.MoreHazards || b.MoreHazards
	for _, h := range b.Hazards {
		addHazard(&both, h)
	}
	both.RetriedBy = cmp.Or(a.RetriedBy, b.RetriedBy)
	both.Events = slices.Clone(a.Events)
	markLostBranches(&both)
	return &both
}

// isMoreComplete reports whether a is a better copy of a timeline than b.
func isMoreComplete(a, b *operator.Timeline) bool {
	if a.Incomplete != b.Incomplete {
		return b.Incomplete
	}
	return len(a.Events) > len(b.Events)
}
