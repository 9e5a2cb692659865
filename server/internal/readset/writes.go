package readset

import (
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file prevents lost updates. Memory remembers the column values that each open
// transaction has read. Before a branch commits locally, its client sends the old
// and new values of the rows that it changed, and CheckWrites compares the old
// values with the remembered ones. All rows, keys and values arrive as fingerprints,
// which are 64-bit hashes.
//
// For example, a transaction reads n = 100, and another transaction commits n = 70.
// The first transaction's "SET n = 110" then reports the old value 70, and is
// refused as stale. Only overwrites are checked: changes that replace a value,
// unlike "SET n = n + 10". A lookup is a remembered search for a primary key or
// unique value, with the row that it found, if any.

// branchUndo saves the remembered values from before a branch's writes, so that Revert can restore them if the branch
// does not commit.
type branchUndo struct {
	columns map[*row][]column
	lookups map[rowKey]lookup
	// accepted holds the idempotency keys of the branch's successful checks, so that
	// a retried request is not applied twice.
	accepted []string
	reverted bool
	// xa is set for an XA branch.
	xa XAWrites
}

// CheckWrites checks a branch's writes against the transaction's reads, and returns the first write that could lose an
// update. If there is none, it returns nil and updates the remembered values to reflect the writes.
//
// The transaction must hold the rows' global locks, which proves that their old values are committed.
func (m *Memory) CheckWrites(c Caller, writes ext.CheckWrites) (firstStale *ext.StaleWrite) {
	if stale := m.checkUnlisted(c, writes.Unlisted); stale != nil {
		return stale
	}
	if m.incomplete(c.Transaction) {
		return m.checkIncomplete(c.Transaction, writes.Rows)
	}
	t := m.getOrCreate(c.Transaction)
	defer m.evict(t)
	undo := t.branches[writes.Branch]
	if undo == nil {
		undo = &branchUndo{columns: map[*row][]column{}, lookups: map[rowKey]lookup{}}
		t.branches[writes.Branch] = undo
		m.grow(t, branchBytes)
	}
	if slices.Contains(undo.accepted, writes.RequestKey) {
		return nil
	}
	check := writeCheck{Memory: m, caller: c, tx: t, undo: undo}
	// Continue after the first stale write, so that all stale rows are marked as refused.
	for i, w := range writes.Rows {
		if stale := check.checkRow(w); stale != nil && firstStale == nil {
			firstStale = stale
			firstStale.Index = i
		}
	}
	if firstStale == nil {
		undo.accepted = append(undo.accepted, writes.RequestKey)
		m.grow(t, entryBytes+len(writes.RequestKey)+undo.xa.add(writes))
		return nil
	}
	m.Revert(c.Transaction, writes.Branch)
	for _, r := range check.refused {
		for i := range r.columns {
			r.columns[i].refused = true
		}
	}
	return firstStale
}

// checkIncomplete refuses each overwrite in a table that the transaction may have read, because the values are lost.
func (m *Memory) checkIncomplete(transaction int64, writes []ext.RowWrite) *ext.StaleWrite {
	for i, w := range writes {
		if w.Reread != nil {
			m.noteTableOnly(transaction, w.Reread.Table)
		}
		if w.Overwrites() && (len(w.LockKey) == 0 || m.MayHaveRead(transaction, string(w.LockKey))) {
			return &ext.StaleWrite{Index: i}
		}
	}
	return nil
}

// Revert undoes the effect of a branch's writes on the remembered values. Call it when the branch's local transaction
// has rolled back.
func (m *Memory) Revert(transaction, branch int64) {
	t := m.transactions[transaction]
	if t == nil || t.branches[branch] == nil {
		return
	}
	for r, columns := range t.branches[branch].columns {
		r.columns = columns
	}
	maps.Copy(t.lookups, t.branches[branch].lookups)
	t.branches[branch].reverted = true
	delete(t.branches, branch)
}

// writeCheck is the state of one call of CheckWrites.
type writeCheck struct {
	*Memory
	caller  Caller
	tx      *transaction
	undo    *branchUndo
	refused []*row
}

// checkRow checks one element of the request and applies it to the remembered
// values. It returns nil if the write is acceptable. An element with Reread is not a
// write. It reports that the local transaction has read a row that it had already
// changed, and is only remembered.
func (k *writeCheck) checkRow(w ext.RowWrite) *ext.StaleWrite {
	key, r := findByAlias(k.tx.rows, k.caller, w.Row)
	if r == nil && w.Reread != nil {
		r = &row{query: w.Reread.Query, readAfter: k.caller.Transaction, saved: true}
		k.tx.rows[key] = r
		k.grow(k.tx, rowBytes+len(r.query))
	}
	if _, backedUp := k.undo.columns[r]; r != nil && !backedUp {
		k.undo.columns[r] = slices.Clone(r.columns)
		k.grow(k.tx, entryBytes+len(r.columns)*columnBytes)
	}
	if w.Reread != nil {
		k.noteTable(k.tx, w.Reread.Table)
		k.grow(k.tx, r.observe(w.Reread.Columns, w.Reread.Values))
		return nil
	}
	if stale := k.checkLookups(w, r); stale != nil {
		return stale
	}
	if stale := k.checkSetEdit(w, r != nil); stale != nil {
		return stale
	}
	if stale := k.checkScans(w, key, r); stale != nil {
		if r != nil {
			k.refused = append(k.refused, r)
		}
		return stale
	}
	if r == nil { // The transaction has not read this row.
		return nil
	}
	if k.caller.Repeatable && len(w.KeysBefore) > 0 {
		// This notices writers that the Validator cannot see, and teaches the predictor to queue check-then-debit code.
		for i := range w.Columns {
			w.Columns[i].Overwrites = true
		}
	}
	othersWrote := k.writers.othersWrote(k.caller, string(w.LockKey), r.readAfter)
	r.resolveAliases(w)
	stale := r.staleColumn(w, othersWrote)
	r.apply(w)
	// Count the row's first overwrite, to predict which readers should queue for the
	// row in future.
	overwrites := stale != "" || slices.ContainsFunc(w.Columns, func(c ext.ColumnWrite) bool { return c.Overwrites })
	if overwrites && !r.saved {
		r.saved = true
		k.predictor.noteSave(r.countKeys)
	}
	if stale == "" {
		return nil
	}
	k.refused = append(k.refused, r)
	k.predictor.noteRefusal(k.caller.Transaction, key)
	return &ext.StaleWrite{Column: stale, Query: r.query}
}

// checkLookups detects a write to a row that another transaction has inserted, or given its key, since a query of this
// transaction searched for that key. For example, the query found no user "ann", and the transaction now overwrites a
// row for "ann". The write is refused if it overwrites a column that the transaction has not read. r is nil if the
// transaction has not read the row.
func (k *writeCheck) checkLookups(w ext.RowWrite, r *row) *ext.StaleWrite {
	for _, fingerprint := range w.KeysAfter {
		key, l := findByAlias(k.tx.lookups, k.caller, fingerprint)
		if l.query != "" && !slices.Contains(w.KeysBefore, fingerprint) {
			k.undo.lookups[key] = l // This write itself gives the key to a row, so the earlier lookup is obsolete.
			delete(k.tx.lookups, key)
		}
	}
	overwritesUnread := slices.ContainsFunc(w.Columns, func(c ext.ColumnWrite) bool {
		return c.Overwrites && (r.column(c.Name) == nil || r.column(c.Name).original)
	})
	for _, fingerprint := range w.KeysBefore {
		_, l := findByAlias(k.tx.lookups, k.caller, fingerprint)
		keyHasNewRow := l.query != "" && l.row != w.Row
		if keyHasNewRow && overwritesUnread {
			return &ext.StaleWrite{Query: l.query}
		}
	}
	return nil
}

// staleColumn returns the name of a column whose overwrite could lose an update, or "". Normally that is a column whose
// value before the write differs from the value that the transaction read.
//
// If the transaction has read two different values, the application may be saving either, so the write is refused too.
// There are two exceptions:
//   - No other transaction has written the row. Then this transaction caused the change, for example through a trigger
//     or a Java service.
//   - The statement tests the newer version, as in WHERE version = ?. That shows that it is based on the newer read.
func (r *row) staleColumn(w ext.RowWrite, othersWrote bool) string {
	usesLatestRead := !othersWrote || slices.ContainsFunc(w.Columns, func(c ext.ColumnWrite) bool {
		read := r.column(c.Name)
		return c.IsVersion && read != nil && read.sawOtherValue && read.value == c.Before
	})
	for _, c := range w.Columns {
		read := r.column(c.Name)
		if read == nil || read.locked || !c.Replaces(read.value) {
			continue
		}
		changedSinceRead := read.value != c.Before
		maySaveOlderRead := read.sawOtherValue && !usesLatestRead
		if !changedSinceRead && !maySaveOlderRead {
			continue
		}
		// A query of another goroutine may have reported the old value after the transaction's own write.
		isOwnValue := read.written != unseenValue && read.written == c.Before && !othersWrote
		if !isOwnValue {
			return c.Name
		}
	}
	return ""
}

// unseenValue replaces a column's fingerprint when the transaction makes a relative change, such as n = n - 1, to a value
// that another transaction has changed. The application has not seen the result. No real fingerprint is 0, so a later
// overwrite is refused.
const unseenValue = 0

// apply updates the remembered values with the transaction's own write, so that a later check does not mistake it for a
// change by another transaction.
func (r *row) apply(w ext.RowWrite) {
	if len(w.KeysBefore) == 0 || len(w.KeysAfter) == 0 {
		// An insert has no keys before it, and a delete has none after it.
		// After an insert or a delete, the values that were read no longer apply.
		r.columns = nil
		return
	}
	r.columns = slices.DeleteFunc(r.columns, func(c column) bool { return c.original })
	for _, c := range w.Columns {
		read := r.column(c.Name)
		if read == nil {
			continue
		}
		// If the write started from a value that the transaction knew, the
		// transaction also knows the result.
		if read.value == c.Before || read.written == c.Before {
			read.value = c.After
			read.written = c.After
			read.sawOtherValue = read.sawOtherValue && !c.Overwrites
		} else {
			read.value = unseenValue
			read.written = unseenValue
		}
	}
}
