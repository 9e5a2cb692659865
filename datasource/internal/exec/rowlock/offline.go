package rowlock

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// A saga must continue while the coordinator is down, but its writes must not block a rollback. A rollback restores only
// rows that have an undo record, so the undo log can answer in the coordinator's place.

// Offline reports whether the transaction belongs to a callback, such as a saga step, and the client has no coordinator.
func (l *Locker) Offline() bool { return l.tx.Scope().Callback() && l.source.Optional.Disconnected() }

// blocksNoRollback reports whether no other transaction has an undo record for the rows in the journal. These rows are
// locked in the database, so no such record can appear afterwards. It returns false if it cannot tell.
func (l *Locker) blocksNoRollback(ctx context.Context) bool {
	records, complete, err := l.currentRecords(ctx, l.source.UndoLog.Others)
	if err != nil || !complete {
		return false
	}
	debited, changed := l.source.EmptyLocks, l.source.EmptyLocks
	for _, table := range l.journal.Tables() {
		for _, record := range records {
			for _, entry := range record.Entries {
				locks := &changed
				if entry.Extension == undo.Debit {
					locks = &debited
				}
				if addLocks(locks, table, entry) != nil {
					return false
				}
			}
		}
	}
	isDebited := lockkey.Exclusive(debited.String()).Members()
	isChanged := lockkey.Exclusive(changed.String()).Members()
	for row, shared := range l.journal.Keys().Modes() {
		if isChanged[row] || (isDebited[row] && !shared) {
			return false
		}
	}
	return true
}

// addLocks adds the locks of an undo entry's rows and unique values, if the entry may belong to the table.
func addLocks(locks *image.Locks, table *schema.Table, entry undo.Entry) error {
	hasOtherNames := table.Partitioned || table.Root != ""
	if !hasOtherNames && !strings.EqualFold(cmp.Or(entry.Before.Table, entry.After.Table), table.FullName()) {
		return nil
	}
	if len(entry.Before.Rows) > 0 && hidesUniqueValue(table, entry.Before.Rows[0]) {
		return errors.New("the entry may have released a unique value that it does not contain")
	}
	return errors.Join(locks.Add(table, entry.Before), locks.Add(table, entry.After), locks.AddUnique(table, entry.Before, entry.After))
}

// hidesUniqueValue reports whether an update's image, which has only the changed columns, affects a unique index without
// having all of its columns.
func hidesUniqueValue(table *schema.Table, row image.Row) bool {
	lacks := func(c schema.UniqueColumn) bool {
		return !slices.ContainsFunc(row, func(f image.Field) bool { return strings.EqualFold(f.Name, c.Name) })
	}
	changes := func(c schema.UniqueColumn) bool { return !lacks(c) && !table.IsKey(c.Name) }
	return slices.ContainsFunc(table.Unique, func(key schema.UniqueKey) bool {
		return slices.ContainsFunc(key.Columns, lacks) && (key.Where != "" || slices.ContainsFunc(key.Columns, changes))
	})
}
