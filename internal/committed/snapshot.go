package committed

import (
	"slices"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A write on InnoDB locks the rows that it reads, so it sees their latest versions. This file finds the exceptions, which read
// the snapshot. AT may choose the rows of a write by a locking SELECT, which has more of them than the write itself.

// SnapshotReader is a set of constructs that may read the snapshot in a write.
type SnapshotReader uint8

const (
	// InFunction is a stored function that runs a SELECT statement, or whose result does more than fill a column.
	InFunction SnapshotReader = 1 << iota
	// InCombinedView is a view that the server cannot merge into the statement.
	InCombinedView
)

// Has reports whether the write has one of the constructs.
func (p *Plan) Has(readers SnapshotReader) bool { return p.snapshotReaders&readers != 0 }

// IgnoreAllBut removes the tables that none of the constructs reads.
func (p *Plan) IgnoreAllBut(readers SnapshotReader) {
	for _, o := range p.occurrences {
		if o.unlockedIn&readers == 0 {
			o.role = joinedOnly
		}
	}
}

// noteSnapshotReader records that a construct reads the tables from the occurrence first on.
func (p *Plan) noteSnapshotReader(reader SnapshotReader, first int) {
	p.snapshotReaders |= reader
	for _, o := range p.occurrences[first:] {
		o.unlockedIn |= reader
	}
}

// onlyAssigns reports whether the statement names a function only in its SET clause or its VALUES.
func (p *Plan) onlyAssigns(function string) bool {
	uses := 0
	for _, w := range p.writes {
		for _, a := range w.block.Set {
			uses += countName(a.Value, function)
		}
		if w.values != nil {
			for _, value := range slices.Concat(w.values.Rows...) {
				uses += countName(value, function)
			}
		}
	}
	return uses == countName(p.Tree.Whole(), function)
}

// isCombined reports whether a view may be a case of InCombinedView.
func isCombined(view *sqlparse.Tree) bool {
	combines := func(b *sqlparse.QueryBlock) bool { return b.Combines || b.Ranks }
	return len(view.Root.Blocks) > 1 || slices.ContainsFunc(view.Root.Blocks, combines)
}
