package readset

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// This file copies the memory of reads to the coordinator that serves next: see "Handing the memory over" in DESIGN.md.
// The names of the snapshots' fields are a stored format.

// Snapshot is a part of the content of a Memory, in a form that can be encoded.
type Snapshot struct {
	// Horizon is valid for a successor that has restored this part and all earlier parts. It covers the transactions of the
	// later parts, so these count as lost unless they are restored too.
	Horizon      int64
	Transactions []savedTransaction
	// Counts holds those of savePredictor.counts that have seen a save, as key, reads, saves and reads since the last save.
	Counts [][4]uint64
}

type savedTransaction struct {
	Number     int64
	Incomplete bool
	Bytes      int
	Tables     []string
	Rows       []savedRow
	Lookups    []savedLookup
	Branches   []savedBranch
	SetEdits   []savedSetEdit
	Scans      []savedScan
}

type savedScan struct {
	Resource, Table, Column, Query string
	At                             int64
}

type savedRow struct {
	Resource, Query  string
	Fingerprint      uint64
	ReadAfter        int64
	AnyName, OwnName uint64
	Columns          []savedColumn
	Saved            bool
}

type savedColumn struct {
	Name                                     string
	Value, Written, EarlierDigest            uint64
	Locked, SawOtherValue, Refused, Original bool
}

type savedLookup struct {
	Resource, Query  string
	Fingerprint, Row uint64
}

type savedBranch struct {
	ID int64
	// Rows has only the keys and the columns.
	Rows     []savedRow
	Lookups  []savedLookup
	Accepted []string
	XA       XAWrites
}

// savedSetEdit names the branches by their ids, which are 0 for a branch that has failed.
type savedSetEdit struct {
	Table, Reason         string
	InsertedBy, RemovedBy int64
}

// splitBySize divides transactions into groups of about partBytes, beginning with the smallest and newest. A larger
// transaction has a group of its own. There is at least one group.
func splitBySize(transactions iter.Seq[int64], bytesOf func(int64) int, partBytes int) [][]int64 {
	smallestFirst := slices.SortedFunc(transactions, func(a, b int64) int {
		return cmp.Or(cmp.Compare(bytesOf(a), bytesOf(b)), cmp.Compare(b, a))
	})
	var groups [][]int64
	start, bytes := 0, 0
	for i, number := range smallestFirst {
		bytes += bytesOf(number)
		if bytes > partBytes && i > start {
			groups = append(groups, smallestFirst[start:i])
			start, bytes = i, bytesOf(number)
		}
	}
	return append(groups, smallestFirst[start:])
}

// Snapshots divides the memory into parts of about partBytes, and returns a function for each part that copies it. The
// memory must not change until all have been called.
func (m *Memory) Snapshots(partBytes int) []func() Snapshot {
	groups := splitBySize(maps.Keys(m.transactions), func(number int64) int { return m.transactions[number].bytes }, partBytes)
	parts := make([]func() Snapshot, len(groups))
	lostWithLaterParts := m.horizon
	for i, group := range slices.Backward(groups) {
		horizon := lostWithLaterParts
		parts[i] = func() Snapshot {
			s := Snapshot{Horizon: horizon}
			if i == 0 {
				s.Counts = m.predictor.save()
			}
			for _, number := range group {
				s.Transactions = append(s.Transactions, m.transactions[number].save(number))
			}
			return s
		}
		for _, number := range group {
			lostWithLaterParts = max(lostWithLaterParts, number)
		}
	}
	return parts
}

func (p *savePredictor) save() (counts [][4]uint64) {
	for key, n := range p.counts.All {
		if n.saves > 0 {
			counts = append(counts, [4]uint64{key, uint64(n.reads), uint64(n.saves), uint64(n.readsSinceSave)})
		}
	}
	return counts
}

func (t *transaction) save(number int64) savedTransaction {
	saved := savedTransaction{
		Number: number, Incomplete: t.incomplete, Bytes: t.bytes, Tables: slices.Collect(maps.Keys(t.tables)), Lookups: saveLookups(t.lookups),
	}
	keys := make(map[*row]rowKey, len(t.rows))
	for key, r := range t.rows {
		keys[r] = key
		saved.Rows = append(saved.Rows, savedRow{
			Resource: key.resource, Fingerprint: key.fingerprint, Query: r.query, ReadAfter: r.readAfter,
			AnyName: r.countKeys.anyName, OwnName: r.countKeys.ownName, Columns: saveColumns(r.columns), Saved: r.saved,
		})
	}
	ids := make(map[*branchUndo]int64, len(t.branches))
	for id, undo := range t.branches {
		ids[undo] = id
		b := savedBranch{ID: id, Lookups: saveLookups(undo.lookups), Accepted: undo.accepted, XA: undo.xa}
		for r, columns := range undo.columns {
			b.Rows = append(b.Rows, savedRow{Resource: keys[r].resource, Fingerprint: keys[r].fingerprint, Columns: saveColumns(columns)})
		}
		saved.Branches = append(saved.Branches, b)
	}
	for table, edit := range t.setEdits {
		saved.SetEdits = append(saved.SetEdits, savedSetEdit{table, edit.reason, ids[edit.insertedBy], ids[edit.removedBy]})
	}
	for key, s := range t.scans {
		saved.Scans = append(saved.Scans, savedScan{key.resource, key.table, key.column, s.query, s.at})
	}
	return saved
}

func saveColumns(columns []column) (saved []savedColumn) {
	for _, c := range columns {
		saved = append(saved, savedColumn{c.name, c.value, c.written, c.earlierDigest, c.locked, c.sawOtherValue, c.refused, c.original})
	}
	return saved
}

func saveLookups(lookups map[rowKey]lookup) (saved []savedLookup) {
	for key, l := range lookups {
		saved = append(saved, savedLookup{key.resource, l.query, key.fingerprint, l.row})
	}
	return saved
}

// Restore adds a part to a Memory that is not in use yet. The parts must be restored in their order, without a gap. now is
// the coordinator's current sequence number. A snapshot does not record the writers of rows, so each row counts as
// written by another transaction at that sequence number.
func (m *Memory) Restore(s Snapshot, now int64) {
	m.horizon = min(s.Horizon, now) // The predecessor's clock may have been ahead.
	m.writers.lastUnloggedWrite = now
	for _, n := range s.Counts {
		m.predictor.counts.PutBounded(n[0], saveCounts{int32(n[1]), int32(n[2]), int32(n[3])}, entriesPerGeneration)
	}
	for _, saved := range s.Transactions {
		t := m.getOrCreate(saved.Number)
		m.grow(t, saved.Bytes-t.bytes)
		t.restore(saved)
	}
}

func (t *transaction) restore(saved savedTransaction) {
	t.incomplete = saved.Incomplete
	t.lookups = restoreLookups(saved.Lookups)
	for _, name := range saved.Tables {
		t.tables[name] = true
	}
	for _, r := range saved.Rows {
		t.rows[rowKey{r.Resource, r.Fingerprint}] = &row{r.Query, r.ReadAfter, countKeys{r.AnyName, r.OwnName}, restoreColumns(r.Columns), r.Saved}
	}
	for _, b := range saved.Branches {
		undo := &branchUndo{columns: map[*row][]column{}, lookups: restoreLookups(b.Lookups), accepted: b.Accepted, xa: b.XA}
		for _, r := range b.Rows {
			undo.columns[t.rows[rowKey{r.Resource, r.Fingerprint}]] = restoreColumns(r.Columns)
		}
		t.branches[b.ID] = undo
	}
	for _, e := range saved.SetEdits {
		t.setEdits[e.Table] = setEdit{t.branches[e.InsertedBy], t.branches[e.RemovedBy], e.Reason}
	}
	for _, s := range saved.Scans {
		t.scans[scannedColumn{s.Resource, s.Table, s.Column}] = scan{s.Query, s.At}
	}
}

func restoreColumns(saved []savedColumn) (columns []column) {
	for _, c := range saved {
		columns = append(columns, column{c.Name, c.Value, c.Written, c.EarlierDigest, c.Locked, c.SawOtherValue, c.Refused, c.Original})
	}
	return columns
}

func restoreLookups(saved []savedLookup) map[rowKey]lookup {
	lookups := make(map[rowKey]lookup, len(saved))
	for _, l := range saved {
		lookups[rowKey{l.Resource, l.Fingerprint}] = lookup{l.Query, l.Row}
	}
	return lookups
}

// ReaderSnapshot is one transaction of a Validator, in a form that can be encoded.
type ReaderSnapshot struct {
	Transaction int64
	Invalid     ext.Invalid
	Contended   []uint64
	Watches     []savedWatch
}

type savedWatch struct {
	Row           storage.RowKey
	Query         string
	IgnoresDebits bool
}

// Snapshots is like [Memory.Snapshots]. A transaction whose part is not restored cannot commit.
func (v *Validator) Snapshots(partBytes int) (parts []func() []ReaderSnapshot) {
	bytesOf := func(number int64) int { return transactionBytes + v.readers[number].bytes }
	for _, group := range splitBySize(maps.Keys(v.readers), bytesOf, partBytes) {
		parts = append(parts, func() (readers []ReaderSnapshot) {
			for _, number := range group {
				readers = append(readers, v.save(v.readers[number]))
			}
			return readers
		})
	}
	return parts
}

func (v *Validator) save(r *reader) ReaderSnapshot {
	saved := ReaderSnapshot{Transaction: r.transaction, Invalid: r.invalid, Contended: r.contended}
	for _, row := range slices.Compact(slices.Sorted(slices.Values(r.rows))) {
		for _, w := range v.watches[row] {
			if w.reader == r {
				saved.Watches = append(saved.Watches, savedWatch{row, w.query, w.ignoresDebits})
			}
		}
	}
	return saved
}

// Restore adds a part to a Validator that is not in use yet.
func (v *Validator) Restore(readers []ReaderSnapshot) {
	for _, saved := range readers {
		v.Begin(saved.Transaction, 0 /* retryOf */)
		for _, w := range saved.Watches {
			v.Read(saved.Transaction, w.Query, []storage.RowKey{w.Row}, map[storage.RowKey]bool{w.Row: w.IgnoresDebits}, nil /* uses */)
		}
		if r := v.readers[saved.Transaction]; r != nil { // Otherwise it was evicted.
			r.invalid = cmp.Or(r.invalid, saved.Invalid)
			r.contended = saved.Contended
		}
	}
}
