package answer

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// A Query must return only committed values, but its snapshot may contain rows that
// other global transactions have inserted and since rolled back. Normally it then
// runs again on a spare connection, outside of its transaction.
//
// This file handles a local transaction that inserts a row and then lists the table.
// It cannot use a spare connection for the query, which would not see its own row.
// It cannot use a locking read either, which would deadlock with transactions that
// do the same. So the query stays in its snapshot, and filters out the inserts that
// have since been rolled back. That run is checked like any other.

// excludeUndoneInserts finds the rolled-back inserts in the query's snapshot, and stores their keys in q.excluded. It
// reports whether it found more than the last run excluded.
func (q *Query) excludeUndoneInserts(ctx context.Context) bool {
	if !q.step.Statement.Reads.IsOfOneTable() || q.selections[0].Targets[0].View != nil || !q.conn.HasSpare() {
		return false
	}
	table := q.selections[0].Targets[0].Table
	removed, err := q.removedInserts(ctx, table)
	if err != nil {
		return false
	}
	removed.Rows = slices.DeleteFunc(removed.Rows, func(row image.Row) bool {
		own, _ := q.step.Journal.HasChanged(image.RowFingerprint(table, row))
		return own || !q.wasRolledBack(ctx, table, row)
	})
	keys, err := rowread.Keys(table, removed)
	if err != nil || len(keys) <= len(q.excluded) {
		return false
	}
	q.excluded = keys
	q.excludedFrom = table
	return true
}

// removedInserts returns the rows that other transactions have inserted according to their undo records, and that exist
// in the snapshot but not on a spare connection.
func (q *Query) removedInserts(ctx context.Context, table *schema.Table) (image.Image, error) {
	records, complete, err := q.conn.Source.UndoLog.Others(ctx, q.conn, q.state.Scope().XID)
	if err != nil {
		return image.Image{}, err
	}
	if !complete {
		return image.Image{}, nil
	}
	keys, err := rowread.Keys(table, insertsOfInsertOnlyTxs(records, table))
	if err != nil {
		return image.Image{}, err
	}
	if len(keys) == 0 || len(keys) > strategy.MaxListedRows {
		return image.Image{}, nil
	}

	d := q.conn.Dialect
	where, args := d.WhereKeys("", table, keys)
	find := func(ctx context.Context) (image.Image, error) {
		reader := rowread.Reader{Dialect: d, Session: q.conn}
		return reader.Select(ctx, table, rowread.KeyColumns(table), table.Quoted(d.ID())+" WHERE "+where+d.NoLimit(), args)
	}
	// Read the keys as the snapshot has them: this transaction may have inserted one of them itself, in a different
	// spelling.
	inSnapshot, err := find(ctx)
	if err != nil {
		return image.Image{}, err
	}
	var removed image.Image
	err = q.conn.OnSpare(ctx, func(ctx context.Context) error {
		current, err := find(ctx)
		if err != nil {
			return err
		}
		_, removed, err = image.Split(table, inSnapshot, current)
		return err
	})
	return removed, err
}

// insertsOfInsertOnlyTxs returns the rows inserted into table by transactions that have made no other kind of change to it.
func insertsOfInsertOnlyTxs(records []*undolog.Stored, table *schema.Table) (inserted image.Image) {
	rowsByXID := map[string][]image.Row{}
	hasOtherChanges := map[string]bool{}
	for _, r := range records {
		for _, e := range r.Entries {
			if strings.EqualFold(cmp.Or(e.Before.Table, e.After.Table), table.FullName()) {
				rowsByXID[r.XID] = append(rowsByXID[r.XID], e.After.Rows...)
				hasOtherChanges[r.XID] = hasOtherChanges[r.XID] || e.Kind != sqlparse.Insert
			}
		}
	}
	for xid := range rowsByXID {
		if !hasOtherChanges[xid] {
			inserted.Rows = append(inserted.Rows, rowsByXID[xid]...)
		}
	}
	return inserted
}

// wasRolledBack reports whether a row has disappeared because its insert was rolled back. It returns false for a
// committed row that was deleted after the snapshot began.
func (q *Query) wasRolledBack(ctx context.Context, table *schema.Table, row image.Row) bool {
	source := q.conn.Source
	locks := source.EmptyLocks
	if err := locks.Add(table, image.Image{Rows: []image.Row{row}}); err != nil {
		return false
	}
	decided, err := source.Optional.DecisionChecker.CheckDecided(ctx, q.state.Scope().XID, source.ResourceID, locks.String(), ext.CheckDecided{})
	// CleanFor is how long the row has had only committed values. If that is less
	// than the transaction's age, a value was rolled back after the snapshot may
	// have begun.
	return err == nil && decided.CleanFor <= time.Since(q.tx.Began())
}
