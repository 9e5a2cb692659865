package readset

import (
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// A scan is a query whose rows the client cannot list, such as a very long list or a UNION. The memory keeps its table,
// its columns and its time. It refuses to overwrite such a column in a row where another transaction has changed it since.

// scannedColumn identifies a column that a scan has returned.
type scannedColumn struct{ resource, table, column string }

// scan records the first scan of a column.
type scan struct {
	query string
	// at is a time before the scan.
	at int64
}

const cellSlots = 1 << 16

// cellLog records when each cell, which is one column of one row, was last changed by a commit.
type cellLog struct {
	// slots is nil until the first scan, and completeSince is the time at which it was allocated.
	slots         []cellSlot
	completeSince int64
}

// cellSlot holds the latest cell that hashes to it. The time of the cell before it is kept too, so a cell counts as
// changed by mistake only if two others have shared its slot since the scan.
type cellSlot struct {
	writerSlot
	cell        uint64
	displacedAt int64
}

// anyColumn stands for all columns of a row.
const anyColumn = ""

func cellHash(resource, table, pk, column string) (hash uint64) {
	for _, part := range []string{resource, protocol.UnqualifiedTable(table), pk, column} {
		hash = hash*31 + xxhash.Sum64String(part)
	}
	return hash
}

// BeginScan must be called before a scan runs. now must be later than the time of every write so far.
func (m *Memory) BeginScan(now int64) {
	if m.cells.slots == nil {
		m.cells = cellLog{make([]cellSlot, cellSlots), now}
	}
}

// NoteCommit records that the transaction writer commits the changes of a branch with this lock key and application data.
func (m *Memory) NoteCommit(writer int64, resource, lockKey, applicationData string, now int64) {
	if m.cells.slots == nil {
		return
	}
	var changed ext.ChangedColumns
	_ = storage.EachRow(lockKey, func(table, pk string) error { // A malformed key locks no rows.
		if table != changed.Table {
			var known bool
			changed, known = ext.ChangedColumnsOf(applicationData, table)
			if !known {
				changed = ext.ChangedColumns{Table: table, Updated: []string{anyColumn}}
			}
		}
		for _, column := range changed.Updated {
			m.cells.note(cellHash(resource, table, pk, column), writer, now)
		}
		return nil
	})
}

func (l *cellLog) note(cell uint64, writer, now int64) {
	s := &l.slots[cell%cellSlots]
	if s.cell != cell {
		*s = cellSlot{cell: cell, displacedAt: s.writtenAt}
	}
	s.note(writer, now)
}

// othersChanged reports whether a writer other than the caller may have changed a column of the row at or after the time
// since.
func (l *cellLog) othersChanged(c Caller, lockKey, column string, since int64) bool {
	changed := false
	_ = storage.EachRow(lockKey, func(table, pk string) error {
		for _, resource := range c.Resources {
			for _, name := range []string{column, anyColumn} {
				changed = changed || l.lastChangeByOthers(c.Transaction, cellHash(resource, table, pk, name)) >= since
			}
		}
		changed = changed || c.xaWrote(table, since)
		return nil
	})
	return changed
}

// lastChangeByOthers returns the latest time at which a writer other than transaction may have changed the cell.
func (l *cellLog) lastChangeByOthers(transaction int64, cell uint64) int64 {
	s := &l.slots[cell%cellSlots]
	if s.cell != cell {
		return s.displacedAt
	}
	return max(s.displacedAt, s.lastWriteByOthers(transaction))
}

// noteScan records the columns of a scan. An earlier scan of a column keeps its time, because the application may still
// hold its values.
func (m *Memory) noteScan(t *transaction, resource, query string, table ext.TableRead, at int64) {
	for _, column := range table.Columns {
		key := scannedColumn{resource, table.Table, column}
		if _, known := t.scans[key]; !known {
			t.scans[key] = scan{query, at}
			m.grow(t, entryBytes+len(column))
		}
	}
}

// checkScans refuses an overwrite of a scanned column that another transaction has changed since the scan. r is nil if the
// transaction has no values of the row.
func (k *writeCheck) checkScans(w ext.RowWrite, key rowKey, r *row) *ext.StaleWrite {
	if len(k.tx.scans) == 0 || len(w.KeysBefore) == 0 {
		return nil
	}
	tables := tablesOf(string(w.LockKey))
	for _, c := range w.Columns {
		if !c.Overwrites && !c.OverwritesNull {
			continue
		}
		// After FOR UPDATE, or a reload that follows a refusal, the application saves what it has read last.
		if read := r.column(c.Name); read != nil && (read.locked || k.tx.reloaded[key]) {
			continue
		}
		for _, s := range k.scansOf(tables, c.Name) {
			if k.changedSinceScan(w, c.Name, s) {
				k.tx.reloaded[key] = true
				k.grow(k.tx, entryBytes)
				return &ext.StaleWrite{Column: c.Name, Query: s.query}
			}
		}
	}
	return nil
}

// scansOf returns the transaction's scans of a column of the tables, under any id of the caller's database.
func (k *writeCheck) scansOf(tables []string, column string) (scans []scan) {
	for _, resource := range k.caller.Resources {
		for _, table := range tables {
			if s, scanned := k.tx.scans[scannedColumn{resource, table, column}]; scanned {
				scans = append(scans, s)
			}
		}
	}
	return scans
}

// changedSinceScan falls back to the log of rows for a scan that is older than the log of cells.
func (k *writeCheck) changedSinceScan(w ext.RowWrite, column string, s scan) bool {
	if k.cells.slots == nil || s.at < k.cells.completeSince {
		return k.writers.othersWrote(k.caller, string(w.LockKey), s.at)
	}
	return k.cells.othersChanged(k.caller, string(w.LockKey), column, s.at)
}

// tablesOf returns the tables of a lock key.
func tablesOf(lockKey string) (tables []string) {
	_ = storage.EachRow(lockKey, func(table, _ string) error { // A malformed key locks no rows.
		if !slices.Contains(tables, table) {
			tables = append(tables, table)
		}
		return nil
	})
	return tables
}
