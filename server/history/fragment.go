package history

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// This file defines the stored form of timelines. A timeline lists the events of one
// transaction, such as the registration of each branch, the decision, and each
// attempt of phase two. It also lists the hazards, the signs that the transaction
// may not be atomic. A timeline is stored in one or more fragments, next to the
// record that summarizes the finished transaction.

// newFragment encodes entries as a fragment, which is a part of one transaction's timeline. A fragment is either stored
// directly before its transaction's record ("attached"), or in a separate block ("loose").
//
// A fragment has the form of a record without an end time, so that the searches of every release skip it. Its name
// field holds the encoded entries.
func newFragment(xid string, entries []entry) record {
	raw := make([]byte, 0, 96*len(entries))
	for i := range entries {
		raw = entries[i].appendTo(raw)
	}
	return record{xid: xid, name: string(raw)}
}

func (r *record) isFragment() bool { return r.ended == 0 }

// Limits for a timeline, and for each of its fragments. maxNameLength and maxDetailLength are lengths of texts.
const (
	maxEvents       = 200
	maxHazards      = 10
	maxNameLength   = 200
	maxDetailLength = 500
)

// Kinds of entry that carry information about a timeline, but do not appear as events in it.
const (
	kindEnd       operator.EventKind = "end"
	kindSagaEnd   operator.EventKind = "saga end"
	kindOmitted   operator.EventKind = "omitted"
	kindMaxRounds operator.EventKind = "max rounds"
	kindHazard    operator.EventKind = "hazard"
	// kindRetried has the XID of the retry as its subject.
	kindRetried operator.EventKind = "retried as"
)

// Names of the labels in entry.extra. They are stored, so they must not change.
const (
	extraAccess    = "access"
	extraCall      = "call"
	extraOffending = "offending"
	extraService   = "service"
	// extraBranch is the branch id of a hazard. It is not stored in entry.branch, which would start a branch in the timeline.
	extraBranch = "branch"
)

// entry is the stored form of a timeline event. Each entry repeats the full description of its branch, because the
// other fragments may be lost.
type entry struct {
	kind operator.EventKind
	// at is the event's time in Unix milliseconds. revision is the transaction's revision, which orders the entries
	// within one millisecond.
	at, revision int64
	// count is the number of phase-two rounds that had failed so far. For kindOmitted it is the number of omitted
	// entries.
	count int64

	branch  int64
	mode    protocol.BranchType
	status  protocol.BranchStatus
	service string
	// subject is the branch's resource, the kind of a hazard, or an operator's action.
	subject string
	// tables is a list of table names, separated by semicolons. detail is a free text, such as an error message.
	tables, detail string
	// extra is the name of the compensation, in an entry for the start of a saga step. In other entries it holds
	// storage.Labels.
	extra string
}

func (e *entry) label(name string) string { return storage.ParseLabels(e.extra).Get(name) }

func (e *entry) appendTo(dst []byte) []byte {
	for _, n := range [...]int64{e.at, e.branch, e.revision, e.count, int64(e.mode), int64(e.status)} {
		dst = binary.AppendVarint(dst, n)
	}
	return appendTexts(dst, string(e.kind), e.service, e.subject, e.tables, e.extra, e.detail)
}

// appendEntries decodes the entries of a fragment and appends them to entries. It stops at the first invalid entry.
func appendEntries(entries []entry, encoded string) []entry {
	for in := newReader([]byte(encoded)); in.more(); {
		e := entry{
			at: in.number(), branch: in.number(), revision: in.number(), count: in.number(),
			mode: protocol.BranchType(in.number()), status: protocol.BranchStatus(in.number()), kind: operator.EventKind(in.text()),
			service: in.text(), subject: in.text(), tables: in.text(), extra: in.text(), detail: in.text(),
		}
		if in.valid {
			entries = append(entries, e)
		}
	}
	return entries
}

func sortEntries(entries []entry) {
	slices.SortStableFunc(entries, func(a, b entry) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.revision, b.revision)) })
}

// shorten limits list to maxEvents elements by removing its middle. It also returns the number of elements removed.
func shorten[T any](list []T) (_ []T, omitted int) {
	if len(list) <= maxEvents {
		return list, 0
	}
	return slices.Concat(list[:maxEvents/2], list[len(list)-maxEvents/2:]), len(list) - maxEvents
}
