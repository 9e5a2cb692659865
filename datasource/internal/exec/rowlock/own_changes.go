package rowlock

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// ownChanges lists the changes that the global transaction has made, in any process, to the tables that the local
// transaction changes. It tells them apart from other writers' changes. It reads the undo records on first use.
type ownChanges struct {
	locker *Locker
	loaded bool
	// err is the error of reading the undo records.
	err   error
	byRow map[uint64][]valueChange
}

// valueChange holds the fingerprints of a column's value before and after a change. 0 stands for a missing row.
type valueChange struct {
	column        string
	before, after uint64
}

func (o *ownChanges) add(row uint64, column string, before, after uint64) {
	if o.byRow == nil {
		o.byRow = map[uint64][]valueChange{}
	}
	o.byRow[row] = append(o.byRow[row], valueChange{column, before, after})
}

// include reports whether the transaction has changed the row.
func (o *ownChanges) include(ctx context.Context, row uint64) bool {
	o.load(ctx)
	return len(o.byRow[row]) > 0
}

// lead reports whether a sequence of the changes leads from one value of a column to another.
func (o *ownChanges) lead(ctx context.Context, row uint64, column string, from, to uint64) bool {
	o.load(ctx)
	reached := []uint64{from}
	for i := 0; i < len(reached); i++ {
		for _, c := range o.byRow[row] {
			if c.before == reached[i] && strings.EqualFold(c.column, column) && !slices.Contains(reached, c.after) {
				reached = append(reached, c.after)
			}
		}
	}
	return slices.Contains(reached, to)
}

func (o *ownChanges) load(ctx context.Context) {
	if o.loaded {
		return
	}
	o.loaded = true
	records, err := o.records(ctx)
	if err != nil {
		o.err = fmt.Errorf("read the undo records, to learn who has changed a row since it was read: %w", err)
		return
	}
	tables := map[string]*schema.Table{}
	for _, c := range o.locker.journal.Changes() {
		tables[strings.ToLower(c.Table.FullName())] = c.Table
	}
	for _, record := range records {
		for _, entry := range record.Entries {
			if table := tables[strings.ToLower(cmp.Or(entry.Before.Table, entry.After.Table))]; table != nil {
				o.addEntry(table, entry)
			}
		}
	}
}

// records returns the readable undo records of the global transaction. The changes in other records count as foreign.
func (o *ownChanges) records(ctx context.Context) (records []*undolog.Stored, err error) {
	l := o.locker
	read := func(s dialect.Session) (err error) {
		records, err = l.source.UndoLog.All(ctx, s, l.xid())
		return err
	}
	mayHaveOldSnapshot := l.session.Caps.ScanLocks && !l.tx.Implicit()
	if mayHaveOldSnapshot || l.session.Path() != "" { // another role may not see undo_log
		err = l.source.Side.Try(ctx, read)
	} else {
		err = read(l.session)
	}
	return records, err
}

func (o *ownChanges) addEntry(table *schema.Table, entry undo.Entry) {
	type cell struct {
		row    uint64
		column string
	}
	values := map[cell][2]uint64{}
	for side, rows := range [][]image.Row{entry.Before.Rows, entry.After.Rows} {
		for _, row := range rows {
			key := image.RowFingerprint(table, row)
			for _, field := range row {
				pair := values[cell{key, field.Name}]
				pair[side] = image.RecordedFingerprint(table, field)
				values[cell{key, field.Name}] = pair
			}
		}
	}
	for c, pair := range values {
		o.add(c.row, c.column, pair[0], pair[1])
	}
}
