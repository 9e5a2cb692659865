package answer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// A global transaction's branches become visible one by one. A query between two of them sees only values that will
// commit, but shows half of the transaction. The coordinator reports whether a run may be fractured in this way.

var errNewRowsKeepArriving = errors.New("transactions keep adding rows to its result in several branches, " +
	"so it may show some of their rows without the others")

var errSnapshotMayBeFractured = errors.New("its snapshot may lack some of a transaction's rows; use READ COMMITTED")

// fromTables returns the value of ext.CheckRead.From.
func (q *Query) fromTables() (tables []string) {
	if q.repeatable() { // Every commit of the rows makes the query run again.
		return nil
	}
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
		state := q.probeSnapshot(ctx, r)
		if state == snapshotWhole {
			return true
		}
		if state == snapshotFractured {
			return false
		}
		// The snapshot may still lack a row that another branch has inserted. A failure would break correct programs.
		q.Gap = cmp.Or(q.Gap, errSnapshotMayBeFractured)
		return true
	}

	// A reservation cannot hold back inserts, so a query of the newest rows would never succeed. Accept its
	// result if the returned rows are current.
	if q.lastReserved.Empty() || q.lastReserved.Covers(lockkey.Exclusive(r.keys.String())) {
		return false
	}
	if q.dirtyRuns < 2*maxDirtyRuns && q.hasOutdatedValues(ctx, r) { // A ranking by updated_at may never settle.
		return false
	}
	q.Gap = cmp.Or(q.Gap, errNewRowsKeepArriving)
	return true
}

// hasOutdatedValues reports whether a value that the run has used differs from the current one.
func (q *Query) hasOutdatedValues(ctx context.Context, r *queryRun) bool {
	current := q.readerAfterQuery(q.step)
	if q.usesSnapshot {
		current.stage = outsideSnapshot
	}
	changed := func(t strategy.TableRows) bool { return !q.hasValues(ctx, current, t.Table, t.Columns, t.Rows) }
	return slices.ContainsFunc(r.Tables, changed)
}

// snapshotState is the result of checking a snapshot for a fractured read.
type snapshotState int

const (
	snapshotUnknown snapshotState = iota
	snapshotWhole
	// snapshotFractured means that the snapshot misses a branch that has changed the query's rows. If the query can move to
	// a spare connection, a change of its tables is enough.
	snapshotFractured
)

// probeSnapshot has the coordinator compare the undo records in the snapshot with the branches of recent commits.
func (q *Query) probeSnapshot(ctx context.Context, r *queryRun) snapshotState {
	records, complete := q.undoRecordsInSnapshot(ctx)
	if !complete {
		return snapshotUnknown
	}
	visible := map[string]bool{} // the transactions whose changes the run shows
	for _, record := range records {
		visible[record.XID] = visible[record.XID] || q.mayShow(record, r)
	}
	probe := *r
	probe.request.Tables = nil
	if !q.canUseSpare() {
		probe.request.From = nil // The query would fail, so the mere chance of a missing insert is not enough.
	}
	for _, record := range records {
		if visible[record.XID] {
			probe.request.Branches = append(probe.request.Branches, [2]uint64{uint64(xid.ID(record.XID)), uint64(record.BranchID)})
		}
	}
	if len(probe.request.Branches) == 0 { // Usually the snapshot is older than all of the writer's branches.
		return snapshotWhole
	}
	// A coordinator that does not respond cannot rule a missing branch out.
	missesBranch := func() bool { return q.ask(ctx, &probe) != nil || probe.checked.MissesBranch }
	switch {
	case missesBranch() && (q.canUseSpare() || q.hasOutdatedValues(ctx, r)):
		return snapshotFractured
	case q.canUseSpare() && probe.checked.AllBranches:
		return snapshotWhole
	case q.canUseSpare():
		return snapshotUnknown
	}
	probe.keys, probe.cursor = q.rowsGainedSinceSnapshot(ctx, r), 0
	if !probe.keys.Empty() && missesBranch() {
		return snapshotFractured
	}
	return snapshotUnknown
}

// mayShow reports whether the result of r may depend on a change in the undo record. An update of unused columns leaves the
// result as it was before the writer began.
func (q *Query) mayShow(record *undolog.Stored, r *queryRun) bool {
	changesUsedColumn := func(row image.Row) bool {
		return slices.ContainsFunc(row, func(field image.Field) bool { return q.mayUse(field.Name) })
	}
	shown := *record
	shown.Entries = slices.DeleteFunc(slices.Clone(record.Entries), func(e undo.Entry) bool {
		return e.Kind == sqlparse.Update && !slices.ContainsFunc(e.Before.Rows, changesUsedColumn)
	})
	return q.mayCoverRows([]*undolog.Stored{&shown}, r)
}

// mayUse reports whether the query may use a column of this name. It leaves out primary keys, which every image has.
func (q *Query) mayUse(column string) bool {
	hasName := func(c schema.Column) bool { return strings.EqualFold(c.Name, column) }
	for _, sel := range q.selections {
		tables, _ := sel.ColumnsBy(sel.Request.Parsed.Reads.MayRead)
		for _, t := range tables {
			// A view can filter by columns that it does not expose.
			if !t.Table.IsKey(column) && (t.View != nil || slices.ContainsFunc(t.Columns, hasName)) {
				return true
			}
		}
	}
	return false
}

// rowsGainedSinceSnapshot returns the rows that the query would find now, and that the run has not found. It returns none
// if it cannot read them.
func (q *Query) rowsGainedSinceSnapshot(ctx context.Context, r *queryRun) lockkey.Set {
	if r.Partial { // The run has not collected the keys of all its rows.
		return lockkey.Set{}
	}
	outside := reader{q.tx, q.step, outsideSnapshot}
	read := func(query dialect.Statement) ([][]any, error) { return outside.query(ctx, query) }
	current, seen := q.conn.Source.EmptyLocks, q.conn.Source.EmptyLocks
	for _, sel := range q.selections {
		if sel.Find(ctx, read) != nil {
			return lockkey.Set{}
		}
		for i, rows := range sel.Rows {
			if current.Add(sel.Targets[i].Table, rows) != nil {
				return lockkey.Set{}
			}
		}
	}
	for _, t := range r.Tables {
		_ = seen.Add(t.Table, image.Image{Rows: t.Rows}) // observe has added the same rows.
	}
	found := lockkey.Exclusive(seen.String()).Members()
	return lockkey.Exclusive(current.String()).Filter(func(row lockkey.Row) bool { return !found[row] })
}

// afterOverlappingCommit returns the error that makes the query run again, because a writer has committed during the run.
func (q *Query) afterOverlappingCommit(ctx context.Context, r *queryRun) error {
	if q.justReserved && q.lastReserved.Covers(lockkey.Exclusive(r.keys.String())) {
		// The run began so soon after the previous holder's commit that the clocks cannot tell their order. Keep the
		// reservation, or the same would happen behind the next writer.
		q.justReserved = false
		return q.runAgain(nil)
	}
	return q.afterDirtyRun(ctx, r)
}
