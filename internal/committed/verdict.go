package committed

import (
	"slices"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// Branch holds the state of a branch that has changed one of a statement's tables. Branches that ended before the statement
// or its snapshot began are left out.
type Branch struct {
	XID    string
	ID     int64
	State  ext.WriterState
	Record Record
	// Early is set if the record was seen before the statement began.
	Early bool
	// Late is set if the branch has certainly ended after the statement's snapshot was taken.
	Late bool
}

// Record is the relevance of an undo record to a statement.
type Record uint8

// The relevance of a record.
const (
	// Missing means that the record was not found. Its local transaction has not committed yet, or phase two has deleted it.
	Missing Record = iota
	Irrelevant
	// Relevant means that one of its changes matters, or that it is unreadable.
	Relevant
)

// Verdict says whether a run of a statement has seen only committed data.
type Verdict struct {
	// Awaited lists the open transactions whose changes matter. The run may stand if they commit.
	Awaited []string
	// Spoiled is set if the run may have seen a change that is rolled back, or a part of a transaction. Undone is set in the
	// first case, if the change is known to matter.
	Spoiled, Undone bool
	// TakenBack lists the transactions whose changes a rewrite must take back. InDoubt is set if that is unknown for one.
	TakenBack []string
	InDoubt   bool
}

// Clean reports whether the run stands.
func (v Verdict) Clean() bool { return len(v.Awaited) == 0 && !v.Spoiled }

// byTransaction groups branches by their XID.
func byTransaction(branches []*Branch) (groups [][]*Branch) {
	at := map[string]int{}
	for _, b := range branches {
		i, found := at[b.XID]
		if !found {
			i = len(groups)
			at[b.XID] = i
			groups = append(groups, nil)
		}
		groups[i] = append(groups[i], b)
	}
	return groups
}

func count(branches []*Branch, matches func(*Branch) bool) (n int) {
	for _, b := range branches {
		if matches(b) {
			n++
		}
	}
	return n
}

func isCommitted(b *Branch) bool { return b.State == ext.WriterCommitted }
func isRelevant(b *Branch) bool  { return b.Record == Relevant }

// JudgeRun judges a run whose undo records were read after it. The state of a branch with a Missing record must be from after
// that read: if it is still open, its changes were not visible to the run.
func JudgeRun(branches []*Branch) (v Verdict) {
	mayMatter := func(b *Branch) bool { return b.Record == Relevant || b.Record == Missing && b.State != ext.WriterOpen }
	for _, tx := range byTransaction(branches) {
		mattering := count(tx, mayMatter)
		switch {
		case mattering == 0:
		case slices.ContainsFunc(tx, isCommitted):
			// A branch becomes visible at once, so only a transaction with several can have been seen in part.
			v.Spoiled = v.Spoiled || mattering > 1 && count(tx, func(b *Branch) bool { return mayMatter(b) && !b.Early }) > 0
		default:
			rollsBack := func(b *Branch) bool { return mayMatter(b) && b.State != ext.WriterOpen }
			v.Spoiled = v.Spoiled || slices.ContainsFunc(tx, rollsBack)
			v.Undone = v.Undone || slices.ContainsFunc(tx, func(b *Branch) bool { return rollsBack(b) && isRelevant(b) })
			if slices.ContainsFunc(tx, func(b *Branch) bool { return isRelevant(b) && !b.State.Ended() }) {
				v.Awaited = append(v.Awaited, tx[0].XID)
				v.TakenBack = append(v.TakenBack, tx[0].XID)
			}
		}
	}
	return v
}

// JudgeSnapshot judges a run whose undo records were read in its own snapshot. Such records agree with the rows, because a
// record commits with its changes, and a rollback deletes it with them. But a record outlives its transaction's commit.
func JudgeSnapshot(branches []*Branch) (v Verdict) {
	for _, tx := range byTransaction(branches) {
		whole := count(tx, func(b *Branch) bool { return b.Record == Missing }) == 0
		committed := slices.IndexFunc(tx, isCommitted)
		switch {
		case !slices.ContainsFunc(tx, isRelevant), committed >= 0 && whole:
			continue
		case committed >= 0:
			// The missing records were either written after the snapshot, or deleted before it.
			v.Spoiled = true
			v.InDoubt = v.InDoubt || !tx[committed].Late
		default:
			v.Undone = v.Undone || slices.ContainsFunc(tx, func(b *Branch) bool { return b.State != ext.WriterOpen })
			v.Spoiled = v.Spoiled || v.Undone || !whole
			if slices.ContainsFunc(tx, func(b *Branch) bool { return !b.State.Ended() }) {
				v.Awaited = append(v.Awaited, tx[0].XID)
			}
		}
		v.TakenBack = append(v.TakenBack, tx[0].XID)
	}
	return v
}

// ConfirmsRewrite reports whether a rewritten run without a snapshot stands. takenBack holds the ids of the branches whose
// changes it has taken back. branches must cover the time since these were listed.
//
// Any other change that matters may have built on a row that the rewrite has replaced, even if it has committed.
func ConfirmsRewrite(branches []*Branch, takenBack map[int64]bool) bool {
	return !slices.ContainsFunc(branches, func(b *Branch) bool {
		if takenBack[b.ID] {
			return b.State != ext.WriterOpen && b.State != ext.WriterCommitted
		}
		return b.Record == Relevant || b.Record == Missing && b.State != ext.WriterOpen
	})
}
