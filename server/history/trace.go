package history

import (
	"cmp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file derives the events of a transaction's timeline, which operators see in
// the history. Its input is each Batch (one atomic write to the store) and the
// transaction's state before it. For example, a Batch that changes the status from
// Begin to Rollbacking yields the registration of every branch and the event
// "rollback decided". A later Batch that removes a branch yields "rolled back" for
// that branch.
//
// Terms:
//   - A round is one pass of phase two over the unfinished branches.
//   - The evidence is a field of the transaction that lists its latest phase-two failures.
//   - A claim is bookkeeping that is stored in the form of a branch. It normally records which delivery of a request
//     may run. One kind, a revocation, reports that a service's handler failed after it had begun a successful reply.
//   - The receipt lists the branches that the initiator knows of when it commits. An offender is a branch that
//     differs from that list.
//   - A fragment is a stored piece of a timeline, and an entry is one event in it.

// maxRounds is the number of failed phase-two rounds after which repeated failures are no longer recorded. A limit is
// needed because phase two is retried forever.
const maxRounds = 16

// manyBranches is the number of branches above which a pendingEvent copies its branch instead of pointing into the
// state. A pointer keeps all branches of that revision in memory.
const manyBranches = 16

// trace collects the timeline events of one transaction in memory, until they are written as a fragment. It derives the
// events by comparing each Batch with the state before it.
type trace struct {
	// since is the time of the first Batch in the trace.
	since int64
	// notable is true if the transaction is anything but a clean commit, so that its timeline should be kept.
	notable bool
	events  []pendingEvent
	// labels are the transaction's latest labels.
	labels storage.Labels
}

// pendingEvent is an event that has not been encoded yet. Most events are discarded, so a pendingEvent copies nothing,
// and only points into the transaction's immutable state.
type pendingEvent struct {
	kind                 operator.EventKind
	at, revision, rounds int64
	branch               *storage.Branch
	detail               string
}

// mayHaveEvents reports whether a Batch may contain timeline events. A branch registration does not count: the branch stores
// its registration time, so that event is added later.
func mayHaveEvents(before *storage.State, b *storage.Batch) bool {
	switch {
	case !before.Exists():
		return false
	case before.Global.Status != protocol.StatusBegin: // The transaction is already decided.
		return true
	case b.Global != nil && b.Global.Status != protocol.StatusBegin: // b decides it.
		return true
	default:
		return len(b.Change) > 0 && txn.IsSaga(before) // b reports a step of a saga.
	}
}

// isNotable reports whether b shows that the transaction is not a clean commit. That
// is so if a branch changes its status, the outcome is not a commit, or phase two
// has failed. Until the decision, it is also so if the transaction has offenders, is
// a saga, or has a branch whose phase one failed. b must satisfy mayHaveEvents, or
// end the transaction.
func isNotable(before *storage.State, b *storage.Batch) bool {
	switch g := b.Global; {
	case len(b.Change) > 0, b.Finish != nil && b.Finish.Outcome != protocol.StatusCommitted:
		return true
	case g != nil && (g.Attempts != 0 || g.Evidence != ""):
		return true
	case before.Global.Status != protocol.StatusBegin:
		return false
	case g != nil && g.Labels.Get(storage.LabelOffenders) != "":
		return true
	}
	return txn.IsSaga(before) || slices.ContainsFunc(before.Branches, func(branch storage.Branch) bool {
		return branch.Status == protocol.BranchPhaseOneFailed || branch.Status == protocol.BranchPhaseOnePrepareFailed
	})
}

// observe adds the events of b to the trace.
func (t *trace) observe(before *storage.State, b *storage.Batch) {
	after := stateWithRemovedBranches(before, b)
	firstNew := len(t.events)
	t.labels = after.Global.Labels
	base := pendingEvent{at: b.At, revision: int64(b.Revision), rounds: int64(txn.Attempts(&after))}
	if base.rounds >= maxRounds && txn.Attempts(before) < maxRounds {
		t.add(base, kindMaxRounds, nil)
	}
	if txn.IsSaga(&after) {
		t.observeSaga(before, &after, b, base)
	} else {
		t.observeBranches(before, &after, b, base)
	}
	// Copy the branches of the new events: see manyBranches.
	if len(after.Branches) > manyBranches {
		for i := firstNew; i < len(t.events); i++ {
			if m := &t.events[i]; m.branch != nil {
				m.branch = new(*m.branch)
			}
		}
	}
}

// stateWithRemovedBranches returns the state after b, except that it still contains the branches that b removes.
func stateWithRemovedBranches(before *storage.State, b *storage.Batch) storage.State {
	s := *before
	if b.Global != nil {
		s.Global = *b.Global
	}
	if len(b.Add)+len(b.Change) > 0 {
		s.Branches = slices.Concat(s.Branches, b.Add)
	}
	for _, c := range b.Change {
		if branch := s.Branch(c.ID); branch != nil {
			branch.Status = c.Status
		}
	}
	return s
}

// add appends an event of the given kind and branch, with the time and the other fields of base. It ignores claims,
// which are not real branches.
func (t *trace) add(base pendingEvent, kind operator.EventKind, branch *storage.Branch) {
	if branch != nil && txn.IsClaim(branch) {
		return
	}
	base.kind = kind
	base.branch = branch
	t.events = append(t.events, base)
}

func (t *trace) addRegistrations(s *storage.State) {
	for i := range s.Branches {
		b := &s.Branches[i]
		if kind := registrationOf(b); kind != "" {
			t.events = append(t.events, pendingEvent{kind: kind, at: b.RegisteredAt, branch: b})
		}
	}
}

// registrationOf returns the kind of a stored branch's first event. It returns ""
// for a claim, which is not a real branch, unless that claim records the failure of
// a handler.
func registrationOf(b *storage.Branch) operator.EventKind {
	switch r, revokes := txn.RevocationOf(b); {
	case revokes && r.Scope != 0:
		return operator.EventHandlerFailed
	case txn.IsClaim(b):
		return ""
	case b.Type == protocol.TypeSaga:
		return operator.EventStarted
	}
	return operator.EventRegistered
}

// observeBranches adds the events of b for a transaction that is not a saga.
func (t *trace) observeBranches(before, after *storage.State, b *storage.Batch, base pendingEvent) {
	commits := txn.Commits(after)
	if b.Finish != nil {
		commits = b.Finish.Outcome == protocol.StatusCommitted
	}
	decision := operator.EventCommitDecided
	success := operator.EventCommitted
	failure := operator.EventCommitFailed
	if !commits {
		decision = operator.EventRollbackDecided
		success = operator.EventRolledBack
		failure = operator.EventRollbackFailed
	}
	if before.Global.Status == protocol.StatusBegin {
		t.addRegistrations(after)
		t.add(base, decision, nil)
	}
	t.addFailures(before, after, base, failure)
	for i := range after.Branches {
		switch branch := &after.Branches[i]; {
		case b.Finish == nil && !slices.Contains(b.Remove, branch.ID): // The branch is not finished yet.
		case txn.NeedsPhaseTwo(branch) && txn.IsFailedTry(branch):
			t.add(base, operator.EventRolledBack, branch)
		case txn.NeedsPhaseTwo(branch):
			t.add(base, success, branch)
		case branch.Status == protocol.BranchPhaseOneRDONLY:
			t.add(base, operator.EventReadOnly, branch)
		default:
			t.add(base, operator.EventPhaseOneFailed, branch)
		}
	}
	if b.Finish != nil {
		t.add(base, kindEnd, nil)
	}
}

// stepEvents maps the branch statuses that a saga engine reports to timeline events.
var stepEvents = map[protocol.BranchStatus]operator.EventKind{
	protocol.BranchPhaseTwoCommitted:                 operator.EventSucceeded,
	protocol.BranchPhaseOneFailed:                    operator.EventFailed,
	protocol.BranchPhaseTwoCommitFailedRetryable:     operator.EventFailed,
	protocol.BranchPhaseTwoCommitFailedUnretryable:   operator.EventFailed,
	protocol.BranchPhaseTwoRollbacked:                operator.EventCompensated,
	protocol.BranchPhaseTwoRollbackFailedRetryable:   operator.EventCompensationFailed,
	protocol.BranchPhaseTwoRollbackFailedUnretryable: operator.EventCompensationFailed,
}

// observeSaga adds the events of b for a saga.
func (t *trace) observeSaga(before, after *storage.State, b *storage.Batch, base pendingEvent) {
	for _, c := range b.Change {
		step := before.Branch(c.ID)
		kind := stepEvents[c.Status]
		if step == nil || kind == "" {
			continue
		}
		recordsRepeats := isFailure(kind) && base.rounds < maxRounds
		if step.Status != c.Status || recordsRepeats {
			t.add(base, kind, step)
		}
	}
	t.addFailures(before, after, base, operator.EventRetryFailed)
	if b.Finish != nil { // A saga keeps all its branches until it ends, so their starts can be added now.
		t.addRegistrations(after)
		t.add(base, kindSagaEnd, nil)
	}
}

// addFailures adds an event for each failed phase-two request that is new in the state after.
func (t *trace) addFailures(before, after *storage.State, base pendingEvent, kind operator.EventKind) {
	// The evidence stores times in whole seconds, so a quick retry may leave it
	// unchanged. Detect such a retry from the count of rounds, or from the
	// transaction having begun to wait for an operator. For a saga, only a change of
	// the evidence counts.
	repeated := txn.Attempts(after) > txn.Attempts(before) || newlyParked(before, after)
	if after.Global.Evidence == before.Global.Evidence && (!repeated || txn.IsSaga(after)) {
		return
	}
	oldProblems := txn.Problems(before)
	problems := txn.Problems(after)
	for i, p := range problems {
		// A problem is new if it dates from the second of this Batch. Only the first
		// such problem of each branch counts.
		sameBranch := func(other txn.Problem) bool { return other.Branch == p.Branch }
		sameSecond := p.At/1000 == base.at/1000
		isNew := sameSecond && !slices.ContainsFunc(problems[:i], sameBranch)
		if !isNew {
			continue
		}
		// After maxRounds, record only a final failure, or a failure of a branch that had none before.
		if base.rounds <= maxRounds || p.Final() || !slices.ContainsFunc(oldProblems, sameBranch) {
			base.detail = hideCredentials(p.Why(), after)
			t.add(base, kind, after.Branch(p.Branch))
		}
	}
}

// newlyParked reports whether the transaction has just begun to wait for an operator, other than by being stopped.
func newlyParked(before, after *storage.State) bool {
	return txn.Parked(after) && !txn.Parked(before) && !txn.IsStopped(after)
}

// hideCredentials removes the credentials from each resource id of s that occurs in text.
func hideCredentials(text string, s *storage.State) string {
	seen := map[string]bool{}
	for i := range s.Branches {
		if id := s.Branches[i].ResourceID; !seen[id] {
			seen[id] = true
			if strings.Contains(text, id) {
				text = strings.ReplaceAll(text, id, protocol.HideCredentials(id))
			}
		}
	}
	return text
}

// encode returns the events as a fragment.
func (t *trace) encode(xid string) record { return newFragment(xid, t.entries()) }

// entries converts the pending events to entries. The entries contain none of a branch's arguments, headers or row
// keys.
func (t *trace) entries() []entry {
	slices.SortStableFunc(t.events, func(a, b pendingEvent) int { return cmp.Compare(a.at, b.at) })
	events, omitted := shorten(t.events)
	entries := make([]entry, len(events))
	compensations := map[string]string{}
	for i, m := range events {
		e := &entries[i]
		*e = entry{kind: m.kind, at: m.at, revision: m.revision, count: m.rounds, detail: protocol.Truncate(m.detail, maxDetailLength)}
		b := m.branch
		if b == nil {
			continue
		}
		if m.kind == operator.EventRegistered || m.kind == operator.EventHandlerFailed {
			e.extra = string(t.originLabels(b).With(extraAccess, string(accessOf(b))))
		}
		if m.kind == operator.EventHandlerFailed { // This is not a real branch, although it is stored like one.
			e.service = protocol.Truncate(b.Service(), maxNameLength)
			continue
		}
		e.branch = b.ID
		e.mode = b.Type
		e.status = b.Status
		e.service = protocol.Truncate(b.Service(), maxNameLength)
		e.subject = b.ResourceID
		e.tables = tablesOf(b)
		if b.Type != protocol.TypeSaga {
			// A saga step's name, such as "order@1#pay", would be mistaken for an address with credentials.
			e.subject = protocol.HideCredentials(e.subject)
		}
		e.subject = protocol.Truncate(e.subject, maxNameLength)
		if m.kind == operator.EventStarted {
			addCompensations(compensations, b)
			e.extra = protocol.Truncate(compensations[b.ResourceID], maxNameLength)
		}
	}
	if omitted > 0 {
		entries = append(entries, entry{kind: kindOmitted, at: t.since, count: int64(omitted)})
	}
	return entries
}

// originLabels returns labels with two facts from the commit request: the call that led to branch b, and whether b is missing
// from the commit's receipt.
func (t *trace) originLabels(b *storage.Branch) storage.Labels {
	labels := storage.Labels("").With(extraCall, txn.CallOf(t.labels, b))
	if txn.Offends(t.labels, b) {
		return labels.With(extraOffending, "1")
	}
	return labels
}

// accessOf returns whether a branch has read or written, or "" if the coordinator cannot tell.
func accessOf(b *storage.Branch) operator.Access {
	switch {
	case txn.IsClaim(b), b.Type != protocol.TypeAT && b.Type != protocol.TypeXA:
		return ""
	case ext.LocksOnly(b.ApplicationData), b.Status == protocol.BranchPhaseOneRDONLY:
		return operator.AccessRead
	case b.Type == protocol.TypeAT:
		return operator.AccessWrite
	}
	return "" // An XA branch registers before its statements run, and not every client reports that it has only read.
}

// addCompensations adds to the map the name of each saga step's compensation, keyed by the step's resource id. It reads
// them from the outline of the state machine, which only the machine's first step carries.
func addCompensations(compensations map[string]string, step *storage.Branch) {
	if step.ApplicationData == "" {
		return
	}
	if outline, ok := protocol.ParseSagaOutline(step.ApplicationData); ok {
		machine, _, _ := strings.Cut(step.ResourceID, "#")
		for i, undo := range outline.Undo {
			if undo >= 0 {
				compensations[machine+"#"+outline.States[i]] = outline.States[undo]
			}
		}
	}
}

// tablesOf returns the names of the tables in a branch's lock key, separated by semicolons.
func tablesOf(b *storage.Branch) string {
	var tables []string
	_ = storage.EachRow(b.LockKey, func(table, _ string) error { // The key was validated when the branch registered.
		if len(tables) < maxNameLength && !slices.Contains(tables, table) {
			tables = append(tables, table)
		}
		return nil
	})
	return protocol.Truncate(strings.Join(tables, ";"), maxNameLength)
}
