package txn

import (
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// This file tells operators which of the initiator's outgoing calls led to each
// branch. A branch's idempotency key ends in a mark with its call path, such as
// "2.1.", whose first number is the number of the initiator's call. The commit
// request carries the names of these calls, separated by spaces. It also carries a
// receipt, the list of work that the initiator knows of. The branches that the
// receipt does not account for are the "offenders".
//
// Both facts are known only at the commit. The step that decides the transaction
// stores them in labels, small named texts in the transaction's record. No later
// step depends on these labels.

// These limits leave room for the labels that later steps add.
const (
	maxOffenders  = 10
	maxCallsBytes = 400
)

// storeCalls stores the ids of the offenders and the names of the initiator's calls in the transaction's labels.
var storeCalls = action{name: "store the calls and the offending branches", run: func(st *step) {
	var offenders string
	if m := st.mismatch; m != nil {
		for _, id := range m.Offenders[:min(len(m.Offenders), maxOffenders)] {
			offenders += strconv.FormatInt(id, 10) + "."
		}
	}
	calls := callsWithBranches(st.state, st.event.(Commit).Calls)
	if offenders != "" || calls != "" {
		g := st.global()
		g.Labels = g.Labels.With(storage.LabelOffenders, offenders).With(storage.LabelCalls, calls)
	}
}}

// callsWithBranches returns the value of storage.LabelCalls: the names of the calls that led to a branch, up to
// maxCallsBytes. Other names are replaced by empty strings, so that each name keeps its position. For example, "a b c"
// becomes "a  c", with two spaces, if the second call has no branch.
func callsWithBranches(s *storage.State, calls ext.CallNames) string {
	if calls == "" {
		return ""
	}
	names := strings.Split(string(calls), " ")
	kept := make([]string, len(names))
	size := 0
	for i := range s.Branches {
		number := ext.CallNumber(pathOf(&s.Branches[i]))
		if number == 0 || number > uint64(len(names)) {
			continue // The branch belongs to none of the named calls.
		}
		if kept[number-1] != "" {
			continue
		}
		name := names[number-1]
		spaces := int(number) // an upper bound for the spaces before the name
		if size+len(name)+spaces <= maxCallsBytes {
			kept[number-1] = name
			size += len(name)
		}
	}
	return strings.TrimRight(strings.Join(kept, " "), " ")
}

// pathOf returns the path of the call that has led to a branch, or "". The branch
// may also hold a revocation, a handler's message that withdraws work it has already
// reported.
func pathOf(b *storage.Branch) string {
	if r, ok := RevocationOf(b); ok {
		return r.Path
	}
	mark, _ := ext.ParseMark(requestKeyOf(b))
	return mark.Path
}

// CallOf returns the name of the initiator's call that led to branch b. It returns "" if the call is unknown, which is
// always the case before the commit request.
func CallOf(labels storage.Labels, b *storage.Branch) string {
	return ext.CallNames(labels.Get(storage.LabelCalls)).Of(pathOf(b))
}

// Offends reports whether the commit's receipt did not account for a branch.
func Offends(labels storage.Labels, b *storage.Branch) bool {
	return slices.Contains(strings.Split(labels.Get(storage.LabelOffenders), "."), strconv.FormatInt(b.ID, 10))
}
