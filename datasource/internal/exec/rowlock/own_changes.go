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
	"github.com/qiao-tx/qiao/internal/inflight"
)

// ownChanges lists the changes that the global transaction has made, in any process, to the tables that the local
// transaction changes. It tells them apart from other writers' changes. It reads the undo records on first use.
type ownChanges struct {
	locker *Locker
	loaded bool
	// err is the error of reading the undo records.
	err   error
	byRow map[uint64][]valueChange
	// inexact is true if a record is unreadable, or comes from Java, which rounds values and may omit columns.
	inexact bool
	// recomputed holds the generated columns of the changed rows. Undo records omit their values.
	recomputed map[cell]bool
}

type cell struct {
	row    uint64
	column string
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

// addAlias records that two fingerprints stand for the same value, unless alias is 0.
func (o *ownChanges) addAlias(row uint64, column string, value, alias uint64) {
	if alias != 0 {
		o.add(row, column, value, alias)
		o.add(row, column, alias, value)
	}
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

// acceptsUnknownWriter reports whether a change that the undo records do not show may be the transaction's own, and logs
// a warning if so. A refusal would fail such a transaction on every retry. The read's lock must rule out other global
// transactions.
func (o *ownChanges) acceptsUnknownWriter(ctx context.Context, read rowRead, row uint64, column string) bool {
	o.load(ctx)
	l := o.locker
	mayBeOwn := o.inexact || o.recomputed[cell{row, column}] || l.triggerMayHaveWritten(read.table) || inflight.HasOpaqueBranch(l.xid())
	if !read.isProtected() || !mayBeOwn {
		return false
	}
	l.shared.reads.warnedOfUnknownWriter.Do(func() {
		l.source.Warnings.WarnContext(ctx, "a write replaces a value that has changed since it was read, "+
			"either by its own transaction or by a program without Qiao, whose update is then lost",
			"table", read.table, "statement", read.query, "remedy", "load the row again before you save it")
	})
	return true
}

// noteTriggers records the tables that the local transaction has changed, if their triggers write other rows.
func (l *Locker) noteTriggers() {
	m := &l.shared.reads
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range l.journal.Changes() {
		if !slices.ContainsFunc(c.Table.Triggers, func(t schema.Trigger) bool { return !t.ReadOnly && !t.Local }) {
			continue
		}
		name := cmp.Or(c.Table.Root, c.Table.FullName())
		if tables := m.triggerTables.Get(l.xid()); !slices.Contains(tables, name) {
			m.triggerTables.PutBounded(l.xid(), append(tables, name), heldPerGeneration)
		}
	}
}

// triggerMayHaveWritten reports whether noteTriggers has recorded another table. The table's own triggers do not count,
// because an audit trigger would then turn the check off for every save.
func (l *Locker) triggerMayHaveWritten(table string) bool {
	m := &l.shared.reads
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(m.triggerTables.Get(l.xid()), func(name string) bool { return name != table })
}

func (o *ownChanges) load(ctx context.Context) {
	if o.loaded {
		return
	}
	o.loaded = true
	records, complete, err := o.records(ctx)
	if err != nil {
		o.err = fmt.Errorf("read the undo records, to learn who has changed a row since it was read: %w", err)
		return
	}
	o.inexact = !complete
	o.recomputed = map[cell]bool{}
	tables := map[string]*schema.Table{}
	for _, table := range o.locker.journal.Tables() {
		tables[strings.ToLower(table.FullName())] = table
	}
	for _, record := range records {
		o.inexact = o.inexact || record.Java
		for _, entry := range record.Entries {
			if table := tables[strings.ToLower(cmp.Or(entry.Before.Table, entry.After.Table))]; table != nil {
				o.addEntry(table, entry)
			}
		}
	}
}

// records returns the readable undo records of the global transaction. complete is false if there are others.
func (o *ownChanges) records(ctx context.Context) (records []*undolog.Stored, complete bool, err error) {
	l := o.locker
	read := func(s dialect.Session) (err error) {
		records, complete, err = l.source.UndoLog.All(ctx, s, l.xid())
		return err
	}
	// InnoDB's snapshot (ScanLocks) may be too old, and another role (Path) may not see undo_log.
	if l.session == nil || l.session.Caps.ScanLocks && !l.tx.Implicit() || l.session.Path() != "" {
		err = l.source.Side.Try(ctx, read)
	} else {
		err = read(l.session)
	}
	return records, complete, err
}

func (o *ownChanges) addEntry(table *schema.Table, entry undo.Entry) {
	values := map[cell][2]uint64{}
	for side, rows := range [][]image.Row{entry.Before.Rows, entry.After.Rows} {
		for _, row := range rows {
			key := image.RowFingerprint(table, row)
			for _, c := range table.Columns {
				if c.Generated {
					o.recomputed[cell{key, c.Name}] = true
				}
			}
			for _, field := range row {
				pair := values[cell{key, field.Name}]
				pair[side] = image.RecordedFingerprint(table, field)
				o.addAlias(key, field.Name, pair[side], image.FingerprintAlias(table, field))
				values[cell{key, field.Name}] = pair
			}
		}
	}
	for c, pair := range values {
		o.add(c.row, c.column, pair[0], pair[1])
	}
}
