package journal

import (
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// writeLog keeps the complete rows of each change, whereas an undo entry keeps only
// some columns. It is filled only under the safeguard CommittedReads,
// where the coordinator compares the writes with the transaction's earlier reads to
// detect lost updates.
//
// For example, a transaction reads n = 10, another one sets n to 7, and the first
// then runs SET n = 9. The coordinator refuses that overwrite. It never sees the
// values, only fingerprints, which are hashes of keys and values.
type writeLog struct {
	// writes has one element for each of the journal's changes.
	writes []write
	// firstWrite maps the fingerprint of each primary key and unique value to its first change. It is built
	// on demand, and covers writes[:indexed].
	firstWrite map[uint64]firstChange
	indexed    int
	hasRereads bool
}

// firstChange holds the index of a row's first write, and the row before it, which is nil for an insert.
type firstChange struct {
	index  int
	before image.Row
}

// write holds the complete images of one change, and the statement that made it.
type write struct {
	table         *schema.Table
	before, after image.Image
	statement     *sqlparse.Statement
	targets       []plan.Target
	at            time.Time
	// keptColumns lists the columns that the statement assigns, but that keep their values because an argument is NULL.
	keptColumns []string
	// search is the value of ext.RowWrite.Search.
	search uint64
	// rereads lists the transaction's reads of rows that it had already changed, between this write and the next.
	rereads []ext.RowWrite
}

// logWrite appends the write for a change that Record has just added.
func (r *Recorder) logWrite(table *schema.Table, before, after image.Image) {
	w := write{table: table, before: before, after: after, statement: r.Statement, targets: r.Targets, at: time.Now()}
	isNull := func(v sqlparse.Value) bool {
		if v.Kind == sqlparse.ValueParam {
			return dialect.Plain(r.Args[v.Param]) == nil
		}
		return v.Kind == sqlparse.ValueNull
	}
	w.keptColumns = r.Statement.Reads.KeptColumns(isNull)
	if w.removesFromList() {
		w.search = SearchFingerprint(w.targets[0], r.Args)
	}
	r.journal.writes = append(r.journal.writes, w)
}

// truncate drops the writes from index length on, and removes them from firstWrite.
func (l *writeLog) truncate(length int) {
	for ; l.indexed > length; l.indexed-- {
		for key := range l.writes[l.indexed-1].fingerprints() {
			if l.firstWrite[key].index >= length {
				delete(l.firstWrite, key)
			}
		}
	}
	l.writes = l.writes[:min(length, len(l.writes))]
}

// HasChanged reports whether the local transaction has changed the row whose primary key or unique value has the given
// fingerprint. inserted is true if the first change was an insert.
func (l *writeLog) HasChanged(fingerprint uint64) (changed, inserted bool) {
	l.indexNewWrites()
	first, changed := l.firstWrite[fingerprint]
	return changed, changed && first.before == nil
}

// Original returns a changed row as it was before the local transaction.
func (l *writeLog) Original(fingerprint uint64) image.Row {
	l.indexNewWrites()
	return l.firstWrite[fingerprint].before
}

// indexNewWrites adds the writes that firstWrite does not cover yet.
func (l *writeLog) indexNewWrites() {
	for ; l.indexed < len(l.writes); l.indexed++ {
		if l.firstWrite == nil {
			l.firstWrite = map[uint64]firstChange{}
		}
		for key, before := range l.writes[l.indexed].fingerprints() {
			if _, known := l.firstWrite[key]; !known {
				l.firstWrite[key] = firstChange{l.indexed, before}
			}
		}
	}
}

// fingerprints yields the fingerprint of each primary key and unique value in the write's images, with its row before the
// write.
func (w write) fingerprints() iter.Seq2[uint64, image.Row] {
	return func(yield func(uint64, image.Row) bool) {
		for r := range w.rows() {
			for _, key := range append(keyFingerprints(w.table, r.before), keyFingerprints(w.table, r.after)...) {
				if !yield(key, r.before) {
					return
				}
			}
		}
	}
}

// NoteRereads records reads of rows that the local transaction has changed. See ext.Reread.
func (l *writeLog) NoteRereads(rereads []ext.RowWrite) {
	if len(rereads) > 0 {
		last := &l.writes[len(l.writes)-1]
		last.rereads = append(last.rereads, rereads...)
		l.hasRereads = true
	}
}

// HasRereads reports whether NoteRereads has recorded any reads. They must be sent to the coordinator along with the
// writes.
func (l *writeLog) HasRereads() bool { return l.hasRereads }

// rowChange is the change of one row in a write. before is nil for an insert, and after is nil for a delete.
// beforeOrAfter is before if that is set, and otherwise after.
type rowChange struct {
	fingerprint                  uint64
	before, after, beforeOrAfter image.Row
}

// rows yields the write's rows, each with its before and after values paired up.
func (w write) rows() iter.Seq[rowChange] {
	return func(yield func(rowChange) bool) {
		if len(w.table.PrimaryKey) == 0 { // reads of tables without a primary key are not tracked
			return
		}
		after := w.after
		if len(w.before.Rows) > 0 && len(after.Rows) > 0 {
			after, _ = image.Matching(w.table, after, w.before) // cannot fail: the undo entry has paired the same rows
		}
		for i := range max(len(w.before.Rows), len(after.Rows)) {
			var r rowChange
			if len(after.Rows) > 0 {
				r.after = after.Rows[i]
				r.beforeOrAfter = r.after
			}
			if len(w.before.Rows) > 0 {
				r.before = w.before.Rows[i]
				r.beforeOrAfter = r.before
			}
			r.fingerprint = image.RowFingerprint(w.table, r.beforeOrAfter)
			if !yield(r) {
				return
			}
		}
	}
}

// RowWrites yields the transaction's changes in order, for an ext.CheckWrites request.
//
// inserted holds the fingerprints of rows that earlier branches of the global transaction have inserted, and RowWrites
// adds the rows that this transaction inserts. A change to one of these rows never counts as an overwrite.
func (j *Journal) RowWrites(inserted map[uint64]bool) iter.Seq[ext.RowWrite] {
	return func(yield func(ext.RowWrite) bool) {
		for _, w := range j.writes {
			var columns []assignedColumn
			for r := range w.rows() {
				if columns == nil {
					columns = w.classifyColumns(r.beforeOrAfter)
				}
				lock := j.source.EmptyLocks
				_ = lock.Add(w.table, image.Image{Rows: []image.Row{r.beforeOrAfter}}) // cannot fail: Record has added the same row
				described := ext.RowWrite{
					Row:        r.fingerprint,
					LockKey:    []byte(lock.String()),
					Columns:    w.columnWrites(r, columns, inserted[r.fingerprint]),
					KeysBefore: keyFingerprints(w.table, r.before),
					KeysAfter:  keyFingerprints(w.table, r.after),
					Search:     w.search,
				}
				if inserted[r.fingerprint] { // Removing its own row from a list loses no other transaction's insert.
					described.Search = 0
				}
				if r.before == nil {
					inserted[r.fingerprint] = true
				}
				if !yield(described) {
					return
				}
			}
			for _, reread := range w.rereads {
				if !yield(reread) {
					return
				}
			}
		}
	}
}

// assignedColumn describes how a statement assigns a column, apart from the values in a row.
type assignedColumn struct {
	ext.ColumnWrite
	// isTested is set if the statement compares the column with one value. usesItself is set if its new value mentions it.
	isTested, usesItself bool
}

// classifyColumns determines for each column of the images whether the statement overwrites it. An overwrite replaces a value
// (n = ?) instead of building on it (n = n - 1). A delete overwrites all columns.
//
// A column that the statement compares and swaps does not count, as in SET status = 'paid' WHERE status = 'open'.
func (w write) classifyColumns(sample image.Row) []assignedColumn {
	isDelete := len(w.after.Rows) == 0
	columns := make([]assignedColumn, len(sample))
	for i, f := range sample {
		columns[i].ColumnWrite = ext.ColumnWrite{Name: f.Name, Overwrites: isDelete}
	}
	for _, target := range w.assigningTargets() {
		for i := range columns {
			w.classifyAssignment(target, &columns[i])
		}
	}
	return columns
}

// classifyAssignment updates the flags of column c according to the way in which one target assigns it.
func (w write) classifyAssignment(target plan.Target, c *assignedColumn) {
	st := target.Statement
	isColumn := func(name string) bool { return strings.EqualFold(name, c.Name) }
	position := slices.IndexFunc(st.Set, isColumn)
	if position < 0 || slices.ContainsFunc(w.keptColumns, isColumn) {
		// The statement gives the column no new value, but a REPLACE overwrites the whole row.
		if st.Conflict == sqlparse.Replace {
			c.Overwrites = true
		}
		return
	}

	relative := w.isRelative(target, position)
	c.isTested = testsInWhere(st, c.Name)
	c.usesItself = w.statement.Reads.UsesItself(c.Name)
	if !relative && !c.isTested {
		c.Overwrites = true
	}
	// The clock may record that something has happened once, as in used_at.
	column, _ := w.table.Column(c.Name)
	c.OverwritesNull = !c.isTested && column.Nullable && w.statement.Reads.IsFromClock(c.Name) && !counter.IsTimestamp(w.table, c.Name)
	// A version column is one that the statement both tests and advances, as in optimistic locking.
	c.IsVersion = c.isTested && relative
}

// testsInWhere reports whether the statement compares a column with one value, as in WHERE status = 'open'.
func testsInWhere(st *sqlparse.Statement, column string) bool {
	return slices.ContainsFunc(st.Equalities, func(e sqlparse.Equality) bool {
		return strings.EqualFold(e.Column, column) && len(e.Values) == 1
	})
}

// assigningTargets returns the parts of the statement that may assign columns of the table. The plan has only one
// target for all actions of a MERGE, so assigningTargets adds a target for each further action.
func (w write) assigningTargets() (targets []plan.Target) {
	for _, t := range w.targets {
		if t.Table.FullName() != w.table.FullName() {
			continue
		}
		targets = append(targets, t)
		if w.statement.Wrapped == nil {
			continue
		}
		for _, q := range w.statement.Wrapped.Queries {
			for _, action := range q.Changes {
				if action != t.Statement && action.Table == t.Statement.Table {
					targets = append(targets, plan.Target{Table: t.Table, Statement: action})
				}
			}
		}
	}
	return targets
}

// isRelative reports whether the target's assignment at position builds on the column's current value, as n = n - 1
// does.
func (w write) isRelative(t plan.Target, position int) bool {
	name := t.Statement.Set[position]
	if c, _ := w.table.Column(name); strings.HasPrefix(c.DatabaseType, "json") {
		// An assignment such as doc = doc || patch looks relative, but it replaces members of the document.
		return false
	}
	if t.View != nil {
		name = w.statement.Set[position]
	}
	return w.statement.Reads.IsRelative(t.Statement.Qualifier(), name)
}

// columnWrites returns the columns that the row's change overwrites or modifies, with the fingerprints of their old and
// new values. The coordinator does not need the rest. ownRow is true if the global transaction has inserted the row
// itself.
func (w write) columnWrites(r rowChange, columns []assignedColumn, ownRow bool) (written []ext.ColumnWrite) {
	for _, assigned := range columns {
		c := assigned.ColumnWrite
		before, hasBefore := r.before.Field(c.Name)
		latest := before
		if hasBefore {
			c.Before = image.Fingerprint(before.Value)
		}
		if after, found := r.after.Field(c.Name); found {
			c.After, latest = image.Fingerprint(after.Value), after
		}
		c.Overwrites = c.Overwrites && !ownRow && !IsUpdateStamp(w.table, latest, w.at) &&
			!(assigned.usesItself && hasAppended(before.Value, latest.Value))
		c.IsVersion = c.IsVersion || assigned.isTested && advances(before.Value, latest.Value, w.at)
		modified := r.before != nil && c.Before != c.After
		c.OverwritesNull = c.OverwritesNull && !ownRow && r.before != nil && c.Before != ext.NullFingerprint
		if c.Overwrites || c.OverwritesNull || modified {
			c.BeforeAlias = image.FingerprintAlias(w.table, before)
			written = append(written, c)
		}
	}
	return written
}

// keyFingerprints returns the fingerprints of a row's primary key and unique values.
func keyFingerprints(t *schema.Table, row image.Row) []uint64 {
	if row == nil {
		return nil
	}
	keys := []uint64{image.RowFingerprint(t, row)}
	for _, index := range t.Unique {
		if key := image.IndexFingerprint(t, index.Columns, row); key != keys[0] {
			keys = append(keys, key)
		}
	}
	return keys
}

// WholeAfterImage returns the after image of the change with the given index. Under CommittedReads it has all columns.
func (j *Journal) WholeAfterImage(index int) image.Image {
	if index < len(j.writes) {
		return j.writes[index].after
	}
	return j.changes[index].After
}
