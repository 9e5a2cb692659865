package answer

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
)

// A global transaction's branches become visible one by one. A query between two of them sees only values that will
// commit, but shows half of the transaction. The coordinator reports whether a run may be fractured in this way.

var errNewRowsKeepArriving = errors.New("transactions keep adding rows to its result in several branches, " +
	"so it may show some of their rows without the others")

var errSnapshotMayBeFractured = errors.New("its snapshot may show half of a transaction; use READ COMMITTED")

// fromTables returns the value of ext.CheckRead.From.
func (q *Query) fromTables() (tables []string) {
	if sel := q.selections[0]; len(q.selections) == 1 && len(sel.Targets) == 1 && len(sel.Names(sel.Targets[0])) == 1 {
		return nil
	}
	for _, sel := range q.selections {
		for _, t := range sel.Targets {
			tables = append(tables, cmp.Or(t.Table.Root, t.Table.FullName()))
		}
	}
	slices.Sort(tables)
	return slices.Compact(tables)
}

// acceptsFractured reports whether a run can stand although the coordinator has not ruled out a fracture.
func (q *Query) acceptsFractured(ctx context.Context, r *queryRun) bool {
	if q.ranInSnapshot(r) && !q.state.Restartable() {
		// Usually the snapshot is older than all of the writer's branches, and the application must not lose it.
		if q.hasNoUndoRecords(ctx, r) {
			return true
		}
		if q.canUseSpare() {
			return false
		}
		// The snapshot may just as well have all of the branches, so a failure would break correct programs.
		q.Gap = cmp.Or(q.Gap, errSnapshotMayBeFractured)
		return true
	}

	// A reservation cannot hold back inserts, so a query of the newest rows would never succeed. It is enough for such a
	// query that it has missed no change of the rows that it shows.
	if q.lastReserved.Empty() || q.lastReserved.Covers(lockkey.Exclusive(r.keys.String())) {
		return false
	}
	current := q.readerAfterQuery(q.step)
	if q.usesSnapshot {
		current.stage = outsideSnapshot
	}
	changed := func(t strategy.TableRows) bool { return !q.hasValues(ctx, current, t.Table, t.Columns, t.Rows) }
	if slices.ContainsFunc(r.Tables, changed) {
		return false
	}
	q.Gap = cmp.Or(q.Gap, errNewRowsKeepArriving)
	return true
}

// afterFracturedRun returns the error that makes the query run again.
func (q *Query) afterFracturedRun(ctx context.Context, r *queryRun) error {
	if q.justReserved && q.lastReserved.Covers(lockkey.Exclusive(r.keys.String())) {
		// The run began so soon after the previous holder's commit that the clocks cannot tell their order. Keep the
		// reservation, or the same would happen behind the next writer.
		q.justReserved = false
		return q.runAgain(nil)
	}
	return q.afterDirtyRun(ctx, r)
}
