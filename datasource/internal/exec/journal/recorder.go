package journal

import (
	"cmp"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// Recorder adds the changes of one attempt at a statement to the journal, which
// collects a local transaction's undo entries and global lock keys. Every change
// passes through it, and it derives both from the images: the rows before and
// after the change.
type Recorder struct {
	// Debit says whether the statement only subtracts from counter columns (or adds
	// to those declared "up"). Its undo then reverses the amount, and its lock may
	// be shared.
	Debit   DebitMode
	Targets []plan.Target
	// Callback is true for the local work of a saga step or a TCC function, which is not refused for its size.
	Callback bool
	// Statement and Args are the application's parsed statement and its arguments.
	Statement *sqlparse.Statement
	Args      []any
	// Path is the role and search path of the statement's session; see Session.ReadPath. Settings holds the session
	// settings that each table depends on, by the table's OID.
	Path     string
	Settings map[uint32]map[string]string
	// WithoutOrphans, if set, is a table from which the transaction has deleted rows, and no foreign key referred to
	// these rows when the statement began. See strategy/orphans.go.
	WithoutOrphans *schema.Table

	journal *Journal
	xid     string
	// first and end delimit this statement's entries, which are journal.changes[first:end].
	first, end int
}

// Recorder returns a Recorder for one statement of the global transaction xid.
func (j *Journal) Recorder(xid string) Recorder { return Recorder{journal: j, xid: xid} }

// Changes returns the changes that r has recorded, except for any that a rewind has dropped.
func (r *Recorder) Changes() []rollback.Change {
	end := min(r.end, len(r.journal.changes))
	return r.journal.changes[min(r.first, end):end]
}

// Record adds a change to the journal, given the complete rows before and after it. An empty before image means an
// INSERT, and an empty after image a DELETE.
//
// Rows that an UPDATE has set to their existing values are recorded too, because they need locks. The values may come
// from another global transaction, whose rollback would otherwise remove them.
func (r *Recorder) Record(table *schema.Table, before, after image.Image) error {
	before.Table = table.FullName()
	after.Table = before.Table
	kind := sqlparse.Update
	switch {
	case len(before.Rows)+len(after.Rows) == 0:
		return nil
	case len(after.Rows) == 0:
		kind = sqlparse.Delete
	case len(before.Rows) == 0:
		kind = sqlparse.Insert
	}

	entry, err := undo.NewEntry(r.journal.source.Dialect.ID(), table, kind, before, after)
	if err != nil {
		return err
	}
	return r.record(table, entry, before, after)
}

// RecordKeyChange adds an UPDATE that has turned each row of before into the row of after at the same position, with another
// primary key. It locks the old and the new keys.
func (r *Recorder) RecordKeyChange(table *schema.Table, before, after image.Image) error {
	if len(before.Rows) == 0 {
		return nil
	}
	none := image.Image{Table: table.FullName()}
	before.Table, after.Table = none.Table, none.Table
	oldKeys, newKeys := undo.NewKeyChange(r.journal.source.Dialect.ID(), table, r.assignedColumns(table), before, after)
	if err := r.record(table, oldKeys, before, none); err != nil {
		return err
	}
	return r.record(table, newKeys, none, after)
}

// RecordCascadedKeys adds the rows to which a foreign key has given another primary key, and locks their new keys.
func (r *Recorder) RecordCascadedKeys(table *schema.Table, rows image.Image) error {
	if len(rows.Rows) == 0 {
		return nil
	}
	none := image.Image{Table: table.FullName()}
	rows.Table = none.Table
	entry, err := undo.NewEntry(r.journal.source.Dialect.ID(), table, sqlparse.Insert, none, rows)
	if err != nil {
		return err
	}
	entry.Extension = undo.CascadedKey
	return r.record(table, entry, none, rows)
}

// record adds an entry and its lock keys. before and after are the complete rows of the entry.
func (r *Recorder) record(table *schema.Table, entry undo.Entry, before, after image.Image) (err error) {
	j := r.journal
	source := j.source
	kind := entry.Kind
	switch {
	case len(table.PrimaryKey) == 0: // without a key, the undo must send whole rows
		lockErr := j.Locks.AddKeyless(table, after, r.xid)
		restoreErr := source.UndoLog.CheckRestorable(table, after)
		err = cmp.Or(lockErr, restoreErr)
	case r.Debit != NoDebit && r.xid == "": // The change is never undone, so its direction does not matter.
		err = j.lockDebit(table, after, r.Debit)
	case r.Debit != NoDebit && kind == sqlparse.Update && counter.Mark(table, &entry): // Mark turns the entry into a debit
		err = j.lockDebit(table, after, r.Debit)
	default:
		err = j.lockExclusively(table, kind, before, after)
	}
	if err != nil {
		return err
	}

	if kind == sqlparse.Update {
		entry.Set = r.assignedColumns(table)
		entry.Shape.NoOrphans = table == r.WithoutOrphans && !slices.ContainsFunc(r.Changes(), isDelete)
	}
	entry.Settings = r.Settings[table.OID]
	if switcher, ok := source.Dialect.(dialect.SessionSwitcher); ok {
		entry.Session = switcher.Recorded(r.Path, table)
	}
	// GoOnly marks an entry that Seata's Java client could not undo.
	entry.GoOnly = source.UndoLog.Codec().GoOnly(source.ResourceID, table, entry)
	change := rollback.Change{Entry: entry, Table: table}
	if r.Callback {
		change.Deltas = r.Statement.Deltas
	}
	r.add(change)
	if source.CommittedReads {
		r.logWrite(table, before, after)
	}

	sizeErr := j.CheckSize(table, image.Image{}) // the journal already includes the new rows
	if r.Callback {
		j.Overflow = sizeErr
		return nil
	}
	restoreErr := source.UndoLog.CheckRestorable(table, entry.Before)
	return cmp.Or(sizeErr, restoreErr)
}

// lockExclusively adds the exclusive locks for the primary keys and the unique values of changed rows.
func (j *Journal) lockExclusively(table *schema.Table, kind sqlparse.Kind, before, after image.Image) error {
	rows := after
	if kind == sqlparse.Delete {
		rows = before
	}
	keysErr := j.Locks.Add(table, rows)
	uniqueErr := j.Locks.AddUnique(table, before, after)
	return cmp.Or(keysErr, uniqueErr)
}

func isDelete(c rollback.Change) bool { return c.Kind == sqlparse.Delete }

// add appends c to the journal, and extends the range of this statement's entries to include it.
func (r *Recorder) add(c rollback.Change) {
	j := r.journal
	if len(r.Changes()) == 0 {
		r.first = len(j.changes)
	}
	j.changes = append(j.changes, c)
	j.size += undo.LeastSize(c.Before) + undo.LeastSize(c.After)
	r.end = len(j.changes)
}

// assignedColumns returns the columns of table that the statement assigns, for undo.Entry.Set. It returns nil for a REPLACE.
func (r *Recorder) assignedColumns(table *schema.Table) []string {
	set := []string{}
	for _, t := range r.Targets {
		if t.Table.Name != table.Name {
			continue
		}
		if t.Statement.Conflict == sqlparse.Replace {
			return nil
		}
		set = slices.Grow(set, len(t.Statement.Set))
		for _, name := range t.Statement.Set {
			c, _ := table.Column(name)
			set = append(set, cmp.Or(c.Name, name))
		}
	}
	return set
}
