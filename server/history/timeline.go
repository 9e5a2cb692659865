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

func isFailure(k operator.EventKind) bool {
	return k == operator.EventCommitFailed || k == operator.EventRollbackFailed || k == operator.EventFailed ||
		k == operator.EventCompensationFailed || k == operator.EventRetryFailed
}

// failureOf maps each kind of success to the failure of the same operation.
var failureOf = map[operator.EventKind]operator.EventKind{
	operator.EventCommitted: operator.EventCommitFailed, operator.EventRolledBack: operator.EventRollbackFailed,
	operator.EventSucceeded: operator.EventFailed, operator.EventCompensated: operator.EventCompensationFailed,
}

// assembly makes a timeline of entries.
type assembly struct {
	operator.Timeline
	// uncertain is that of operator.Finished.
	uncertain        bool
	decided, ended   bool
	rounds, failures int64
	// branches also has the whole transaction, as 0.
	branches map[int64]*progress
	// order has them by their first entries.
	order []*progress
}

// progress is what the entries so far say of a branch.
type progress struct {
	// first is its registration, or else its first entry.
	first entry
	// last is the kind of its latest event after the registration, and place that event's index.
	last  operator.EventKind
	place int
	// failures counts those of the kind last.
	failures int
	// resolved: an operator has resolved it since its last event.
	resolved bool
}

// assemble returns the timeline of one transaction. Its entries may be in any order, repeated or missing.
func assemble(entries []entry, uncertain bool) *operator.Timeline {
	a := newAssembly(entries, uncertain)
	a.Incomplete = !a.ended
	if a.Omitted == 0 { // else anything may be among those
		a.Incomplete = !a.ended || !a.decided && !a.Saga
		for _, p := range a.order {
			a.addLostEnd(p)
		}
	}
	return a.timeline()
}

// newAssembly adds the entries in their order, each once.
func newAssembly(entries []entry, uncertain bool) *assembly {
	a := &assembly{Timeline: operator.Timeline{Events: []operator.Event{}}, uncertain: uncertain, branches: map[int64]*progress{}}
	seen := map[entry]bool{}
	sortEntries(entries)
	for _, e := range entries {
		if a.branches[e.branch] == nil && e.kind != operator.EventOperator {
			a.branches[e.branch] = &progress{first: e}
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

func (a *assembly) timeline() *operator.Timeline {
	// The rounds of a saga also count its engine's own reports.
	a.MoreAttempts = a.rounds >= maxRounds || !a.Saga && a.rounds > a.failures
	events, omitted := shorten(a.Events)
	a.Events, a.Omitted = events, a.Omitted+omitted
	markLostBranches(&a.Timeline)
	return &a.Timeline
}

func (a *assembly) add(e entry) {
	if e.kind == kindOmitted {
		a.Omitted += int(e.count)
		return
	}
	a.rounds = max(a.rounds, e.count)
	switch p := a.branches[e.branch]; e.kind {
	case kindEnd, kindSagaEnd:
		a.ended, a.Saga = true, e.kind == kindSagaEnd
	case kindMaxRounds: // it only keeps the count, which an operator's retry resets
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
		a.decided, a.Events = true, append(a.Events, p.event(e))
	case operator.EventRegistered, operator.EventStarted:
		p.first = e
		// Engines leave out successes by default. But the report of a failure can be lost, so this proves no success.
		if e.kind == operator.EventStarted && e.status == protocol.BranchRegistered {
			e.detail = "no failure was reported"
		}
		a.Events = append(a.Events, p.event(e))
	case operator.EventRetryFailed:
		for _, step := range a.branches { // the engine would have reported a resolution that it accepted
			step.resolved = false
		}
		a.addResult(p, e)
	default:
		a.addResult(p, e)
	}
}

// addResult adds how an attempt has ended.
func (a *assembly) addResult(p *progress, e entry) {
	event, resolved := p.event(e), p.resolved
	if p.resolved = false; p.last != e.kind && p.last != failureOf[e.kind] {
		p.failures = 0
	}
	switch {
	case isFailure(e.kind):
		a.failures++
		if p.failures++; p.last == e.kind && a.Events[p.place].Detail == e.detail {
			a.Events[p.place].Attempts++
			a.Events[p.place].Until = event.At
			return
		}
		event.Attempts = 1
	case resolved:
		event.Kind = operator.EventResolved
	case a.uncertain && e.kind == operator.EventRolledBack: // a committed branch answers the same
		event.Kind = operator.EventUnknown
	case e.kind == operator.EventCommitted && e.status == protocol.BranchPhaseOneFailed: // AT only deletes any undo record
		event.Kind, event.Detail = operator.EventUnknown, "its service reported that the local commit failed"
	case failureOf[e.kind] != "" && e.at > 0:
		event.Attempts = p.failures + 1
	}
	p.last, p.place, a.Events = e.kind, len(a.Events), append(a.Events, event)
}

// addLostEnd adds the end of a branch whose entry is missing. Of a step only the time is lost, as it keeps its status.
func (a *assembly) addLostEnd(p *progress) {
	e := p.first
	e.at, e.detail = 0, ""
	switch reported := stepEvents[e.status]; {
	case e.kind == operator.EventStarted && reported != "" && reported != p.last:
		e.kind = reported
	case !a.Saga && e.branch != 0 && (p.last == "" || isFailure(p.last)),
		p.last == operator.EventCompensationFailed: // the saga has ended, so this cannot have been the last attempt
		e.kind = operator.EventUnknown
	default:
		return
	}
	a.Incomplete = true
	a.addResult(p, e)
}

func (p *progress) event(e entry) operator.Event {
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

// addReport adds a hazard of a kind to a timeline, unless that has it or is full.
func addReport(t *operator.Timeline, kind string, h operator.Hazard) {
	addHazard(t, operator.TimelineHazard{
		At: h.At, Kind: kind, Application: h.Application, Cause: protocol.Truncate(h.Cause, maxDetail), HazardSubject: h.HazardSubject,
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

// addHazard keeps unverified calls last, so that calls to Java cannot displace a more serious hazard.
func addHazard(t *operator.Timeline, h operator.TimelineHazard) {
	firstCall := slices.IndexFunc(t.Hazards, isUnverifiedCall)
	switch {
	case slices.ContainsFunc(t.Hazards, func(known operator.TimelineHazard) bool { return known.Kind == h.Kind && known.Cause == h.Cause }):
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

// markLostBranches corrects the commits of branches that their database had lost, which only a hazard tells.
func markLostBranches(t *operator.Timeline) {
	for _, h := range t.Hazards {
		for i := range t.Events {
			if e := &t.Events[i]; e.Kind == operator.EventCommitted && txn.ReportsLoss(h.Cause, e.Branch) {
				e.Kind, e.Attempts = operator.EventUnknown, 0
			}
		}
	}
}

// combine returns the better of two nodes' timelines, with the hazards of both: only one node learns of each.
func combine(a, b *operator.Timeline) *operator.Timeline {
	if a == nil || b != nil && (a.Incomplete && !b.Incomplete || a.Incomplete == b.Incomplete && len(b.Events) > len(a.Events)) {
		a, b = b, a
	}
	if b == nil {
		return a
	}
	both := *a
	both.Hazards, both.MoreHazards = slices.Clone(a.Hazards), a.MoreHazards || b.MoreHazards
	for _, h := range b.Hazards {
		addHazard(&both, h)
	}
	both.RetriedBy = cmp.Or(a.RetriedBy, b.RetriedBy)
	both.Events = slices.Clone(a.Events)
	markLostBranches(&both)
	return &both
}
