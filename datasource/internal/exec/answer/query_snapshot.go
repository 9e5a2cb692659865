package answer

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
)

// A Query must return only committed values. If it may have seen values that another
// global transaction has since rolled back, it runs again. But under REPEATABLE READ
// it would see the same snapshot, with the same values. This file has the
// alternatives for a local transaction that cannot restart. One is to run the query
// on a spare connection, which has the application's settings but is outside of the
// transaction. The other is to prove from undo records that the snapshot is clean.
//
// This is the ordinary case on InnoDB. A locking read would see current rows there too, but it would cause deadlocks
// that the program does not have without AT.

// readsSnapshot reports whether the transaction's plain queries read from a snapshot instead of seeing current rows.
func (q *Query) readsSnapshot(ctx context.Context) bool {
	if q.state.Bare() {
		return false
	}
	if q.conn.UsesSnapshot(ctx) {
		return true
	}
	if q.conn.LocksGaps(ctx) && !q.keepsLocks() { // InnoDB under REPEATABLE READ
		return true
	}
	return !q.conn.Caps.RowLocks && q.ReadOnly // a read-only transaction in SQLite
}

// runOnce runs the query in its local transaction, or on a spare connection if it needs newer rows than the snapshot has.
// Once a query has used a spare connection, the transaction's later queries also use one where possible, so that they
// do not see older data again.
func (q *Query) runOnce(ctx context.Context) (r *queryRun, err error) {
	if (q.needsCurrentRows || q.conn.HasUsedSpare()) && q.canUseSpare() {
		err = q.conn.OnSpare(ctx, func(ctx context.Context) (err error) {
			r, err = q.observe(ctx, time.Now())
			return err
		})
		if err == nil && !q.hasChangedRowsOf(r) {
			return r, nil
		}
		if err != nil && !errors.Is(err, sidepool.ErrUnavailable) {
			return nil, err
		}
	}
	switch {
	case q.needsCurrentRows && !q.countsRange():
		return nil, retry.NeedsLocks // No spare connection could help, so fall back to a locking read.
	case q.usesSnapshot:
		return q.observe(ctx, q.tx.Began())
	}
	return q.observe(ctx, time.Now())
}

// canUseSpare reports whether a spare connection would give the correct result for
// the query. That connection does not see the local transaction's changes. So a
// query on a changed table qualifies only if it names its rows by key, which lets
// runOnce verify that none of them was changed. After a change of a table with
// triggers, no query qualifies, because any table may have changed.
func (q *Query) canUseSpare() bool {
	st := q.step.Statement
	if !q.conn.HasSpare() {
		return false
	}
	if st.UsesInsertID || strings.Contains(st.Reads.Summary, "@") { // the last generated key and variables belong to this session
		return false
	}
	if st.Reads.Omitted != nil && len(q.step.Journal.Changes()) > 0 { // its subqueries may read any table
		return false
	}
	for _, sel := range q.selections {
		for _, t := range sel.Targets {
			named := len(sel.Names(t))
			byName := 0 < named && named <= maxNamedOnSpare
			for _, c := range q.step.Journal.Changes() {
				changedTargetTable := c.Table.Name == t.Table.Name
				if len(c.Table.Triggers) > 0 || (changedTargetTable && !byName) {
					return false
				}
			}
		}
	}
	return true
}

// maxNamedOnSpare limits the rows that a query on a spare connection may name in a changed table. It is low enough that
// a run always collects the lock keys of all named rows, whatever the form of the query.
const maxNamedOnSpare = 100

// hasChangedRowsOf reports whether the local transaction has changed any row that the run r has found or named.
func (q *Query) hasChangedRowsOf(r *queryRun) bool {
	for i, t := range r.Tables {
		others := q.step.Journal.WithoutOwn(r.locks[i])
		// Also require a change in this table, because the journal keeps the locks of changes that were rolled back to
		// a savepoint.
		inTable := func(c rollback.Change) bool { return c.Table.Name == t.Table.Name }
		if others.String() != r.locks[i].String() && slices.ContainsFunc(q.step.Journal.Changes(), inTable) {
			return true
		}
	}
	return false
}

// snapshotIsClean reports whether the snapshot contains no other transaction's undo record for the rows of r. An
// undecided change is committed locally together with its undo record, so without a record the snapshot has only
// committed values. This is the last possible proof for a query that cannot see newer rows without locks.
func (q *Query) snapshotIsClean(ctx context.Context, r *queryRun) bool {
	// Skip this proof if a new run can see current rows.
	return q.usesSnapshot && !q.state.Restartable() && !q.canUseSpare() && q.hasNoUndoRecords(ctx, r)
}

// hasNoUndoRecords implements the proof of snapshotIsClean.
func (q *Query) hasNoUndoRecords(ctx context.Context, r *queryRun) bool {
	records, complete := q.undoRecordsInSnapshot(ctx)
	return complete && !q.mayCoverRows(records, r)
}

// undoRecordsInSnapshot returns the undo records of other transactions. complete is false if any could not be read.
func (q *Query) undoRecordsInSnapshot(ctx context.Context) (records []*undolog.Stored, complete bool) {
	if q.conn.Path() != "" { // With another role or search path, the session may be unable to read undo_log.
		return nil, false
	}
	records, complete, err := q.conn.Source.UndoLog.Others(ctx, q.conn, q.state.Scope().XID)
	return records, complete && err == nil
}

// mayCoverRows reports whether the undo records may describe a row of r.
func (q *Query) mayCoverRows(records []*undolog.Stored, r *queryRun) bool {
	for i, t := range r.Tables {
		f := (&dependency{step: q.step, target: t.Target}).footprintOf(records, true /* complete */, nil)
		hasOtherNames := t.Table.Partitioned || t.Table.Root != "" // Undo records may name another level of the partitions.
		if !f.known || hasOtherNames || overlap(&r.locks[i], &f.existenceChanged) || overlap(&r.locks[i], &f.updated) {
			return true
		}
	}
	return false
}
