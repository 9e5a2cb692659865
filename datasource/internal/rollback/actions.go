package rollback

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// A try or a cancel may update rows that an AT branch of its own transaction has changed. It then amends the branch's undo
// record in the same local transaction, so that the rollback expects the new values. A value that another writer has
// changed in between is not amended, and still stops the rollback.
//
// The rollback keeps an action's change of a column that the branch has left alone. In a column that both have changed, it
// keeps the amounts that actions have added, as in "version = version + 1". If an action has assigned a value instead,
// the rollback restores the value from before the branch.

// cellChange is an action's change of one column of one row.
type cellChange struct {
	table    *schema.Table
	row      uint64 // the row's fingerprint
	column   string
	from, to any
	// adds is true if the statement has added an amount to the column.
	adds bool
}

// Amend adjusts the undo records of the global transaction xid to changes that one of its actions has made on s.
func Amend(ctx context.Context, log *undolog.Log, s dialect.Session, xid string, changes []Change) error {
	changes = slices.DeleteFunc(slices.Clone(changes), func(c Change) bool { return c.Kind != sqlparse.Update })
	concerns := func(record undo.Record) bool {
		return slices.ContainsFunc(record.Entries, func(e undo.Entry) bool {
			return slices.ContainsFunc(changes, func(c Change) bool { return isEntryOf(e, c.Table) })
		})
	}
	if len(changes) == 0 {
		return nil
	}
	err := log.Rewrite(ctx, s, xid, concerns, func(newestFirst []undo.Record) {
		var entries []*amendedEntry
		for _, record := range newestFirst {
			for i := range slices.Backward(record.Entries) {
				entries = append(entries, &amendedEntry{Entry: &record.Entries[i]})
			}
		}
		for _, c := range changes {
			for _, cell := range cellsOf(log.Codec(), xid, c) {
				for _, e := range entries {
					if !e.amend(&cell) {
						break
					}
				}
			}
		}
	})
	if err != nil {
		return fmt.Errorf("record an action's changes for the rollback of %s: %w", xid, err)
	}
	return nil
}

func isEntryOf(e undo.Entry, table *schema.Table) bool {
	return strings.EqualFold(rowsOf(e).Table, table.FullName())
}

// cellsOf lists the values that an UPDATE has changed, in the form that they have in a decoded undo record. It lists
// nothing if a record cannot hold them.
func cellsOf(codec undo.Codec, xid string, c Change) (cells []cellChange) {
	content, err := codec.Encode(undo.Record{XID: xid, BranchID: 1, Entries: []undo.Entry{c.Entry}})
	if err != nil {
		return nil
	}
	record, err := codec.Decode(content)
	if err != nil {
		return nil
	}
	e := &amendedEntry{Entry: &record.Entries[0]}
	for _, before := range e.Before.Rows {
		row := image.RowFingerprint(c.Table, before)
		_, after, _ := e.find(c.Table, row)
		for _, f := range before {
			to, found := after.Field(f.Name)
			if !found || image.Equal(f.Value, to.Value) {
				continue
			}
			adds := slices.ContainsFunc(c.Deltas, func(d sqlparse.Delta) bool { return strings.EqualFold(d.Column, f.Name) })
			cells = append(cells, cellChange{c.Table, row, f.Name, f.Value, to.Value, adds})
		}
	}
	return cells
}

// amendedEntry is an undo entry with an index of its rows.
type amendedEntry struct {
	*undo.Entry
	// before and after map a row's fingerprint to its position in each image.
	before, after map[uint64]int
}

// find returns a row of the entry's table as it is in each image, or nil. position is its position in the before image.
func (e *amendedEntry) find(table *schema.Table, row uint64) (before, after image.Row, position int) {
	if e.before == nil {
		e.before = positionsOf(table, e.Before)
		e.after = positionsOf(table, e.After)
	}
	position, found := e.before[row]
	if found {
		before = e.Before.Rows[position]
	}
	if i, found := e.after[row]; found {
		after = e.After.Rows[i]
	}
	return before, after, position
}

func positionsOf(table *schema.Table, img image.Image) map[uint64]int {
	positions := make(map[uint64]int, len(img.Rows))
	for i, row := range img.Rows {
		positions[image.RowFingerprint(table, row)] = i
	}
	return positions
}

// amend makes the entry expect the change c. It reports whether the change outlasts the entry's undo, so that earlier
// entries must expect it too. It then sets c to the change as those entries see it.
func (e *amendedEntry) amend(c *cellChange) (outlasts bool) {
	if e.Extension == undo.Keyless || !isEntryOf(*e.Entry, c.table) {
		return true
	}
	beforeRow, afterRow, position := e.find(c.table, c.row)
	before, after := valueIn(beforeRow, c.column), valueIn(afterRow, c.column)
	switch {
	case e.ChangesKey() && afterRow != nil: // The entry with the row's old key would have to change too.
		return false
	case beforeRow != nil && afterRow == nil: // Earlier entries describe a row that was deleted.
		return false
	case after == nil:
		return true
	case e.Extension == undo.Debit: // Its undo starts from the current values.
		if before != nil {
			c.from, c.to = counter.Shift(c.from, *after, *before), counter.Shift(c.to, *after, *before)
			return c.from != nil && c.to != nil
		}
		return true
	case !image.Equal(*after, c.from): // Another writer has changed the value.
		return false
	}
	cell := fmt.Sprint(position, " ", c.column)
	_, amended := e.Added[cell]
	if _, inexact := c.to.(float64); inexact && c.adds && before != nil && !amended {
		return false // The amount cannot be kept exactly, so the cancel must restore the value.
	}

	*after = c.to
	if before == nil {
		return e.Kind == sqlparse.Update
	}
	restored := c.to
	if amended || !image.Equal(*before, c.from) {
		restored = e.restoredValue(cell, *before, c)
	}
	c.from, c.to = *before, restored
	*before = restored
	return !image.Equal(c.from, c.to)
}

// restoredValue returns the value that the undo must restore in a cell that both the entry and c have changed. It keeps
// undo.Entry.Added up to date.
func (e *amendedEntry) restoredValue(cell string, before any, c *cellChange) any {
	added, amended := e.Added[cell]
	if !amended {
		added = "0"
	}
	if added == undo.Assigned {
		return before
	}
	if e.Added == nil {
		e.Added = map[string]string{}
	}
	shifted := counter.Shift(before, c.from, c.to)
	if total, ok := counter.Shift(image.Decimal(added), c.from, c.to).(image.Decimal); ok && c.adds && shifted != nil {
		e.Added[cell] = string(total)
		return shifted
	}
	// The assigned value may already include the earlier amounts, so take them back.
	e.Added[cell] = undo.Assigned
	if original := counter.Shift(before, image.Decimal(added), image.Decimal("0")); amended && original != nil {
		return original
	}
	return before
}

// valueIn returns a pointer to the value of a column, or nil if the row lacks that column.
func valueIn(row image.Row, column string) *any {
	for i := range row {
		if strings.EqualFold(row[i].Name, column) {
			return &row[i].Value
		}
	}
	return nil
}
