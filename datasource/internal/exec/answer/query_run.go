package answer

import (
	"cmp"
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/exec/undecided"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// A Query must return only committed values, without locking its rows. After each
// run it sends the coordinator the lock keys of the rows that it has read, and
// fingerprints (hashes) of their values. The coordinator replies whether another
// global transaction holds those rows. It also remembers the fingerprints, so that
// it can refuse a later write of this global transaction if a value has changed in
// between. This file builds that request.
//
// A query "names" a row if it identifies the row by its primary key or a unique
// value. A lookup is a pair of fingerprints: such a name, and the row that had it,
// or 0 if there was none.

// queryRun holds one run of a Query: its result, the request that checks it, and the coordinator's response.
type queryRun struct {
	strategy.Observation
	view undecided.View
	// scannedAt is the ext.TableRead.ScannedAt of its unlisted rows.
	scannedAt int64
	// found holds the changes that matter to the run, unless it names all its rows. rewritten is set if it has taken them back.
	found     *undecided.Findings
	rewritten bool
	// keys holds the global locks of the rows that the run found, or named by key and did not find.
	keys    lockkey.Set
	request ext.CheckRead
	// rereads lists the reads of rows that the local transaction has changed itself.
	// They are sent later, in order with its writes; see ext.Reread.
	rereads []ext.RowWrite
	// unmatched counts the rows that this run named by key and did not return, but that a search found afterwards.
	unmatched int
	searches  []keySearch

	// listsWriters is set while requests ask for the writers. waited is set once the run has waited for its rows.
	listsWriters, waited bool

	// The following fields come from the coordinator's responses.

	// cursor comes from the first response, and makes later requests ignore newer transactions.
	cursor int64
	// holder is the conflict with a transaction that holds one of the rows, or nil if the rows are free.
	holder *rm.LockConflict
	// clean is true if the rows have had only committed values since the view began.
	clean bool
	// fractured is true if the run may show half of a transaction that committed after the view began.
	fractured bool
	reply     undecided.Reply
}

// keySearch holds a search for the rows that a query has named by key, and its result.
type keySearch struct {
	*dependency
	searched []plan.Conflict
	existing image.Image
	exists   map[int]bool
}

// observe runs the query on the session's current connection, and builds the request that checks its rows.
func (q *Query) observe(ctx context.Context, r *queryRun) (err error) {
	r.Observation, err = q.step.Observe(ctx, q.selections, q.Long)
	if err != nil {
		return err
	}
	for _, t := range r.Tables {
		locks := q.conn.Source.EmptyLocks
		if err := locks.Add(t.Table, image.Image{Rows: t.Rows}); err != nil {
			return err
		}
		var lookups [][2]uint64
		if t.Selection.Keys.Joined == nil || q.repeatable() { // A join may leave out a row for many reasons.
			lookups, err = r.findMissing(ctx, q.readerAfterQuery(t.Selection.Step), t, &locks)
			if err != nil {
				return err
			}
			lookups = slices.Concat(lookups, uniqueValueLookups(t), q.listLookup(t))
		}
		if !t.KeysOnly {
			r.addTable(t, lookups)
		}
		r.keys = lockkey.Union(r.keys, keysOfTable(t.Table, &locks, q.sharesRows(t)))
	}
	return nil
}

// sharesRows reports whether the proof of the query's rows ignores the pending debits of the table's counters. A busy counter
// always has some, so a rewrite takes them back. With repeatable reads, it ignores them only if they cannot change the result.
func (q *Query) sharesRows(t strategy.TableRows) bool {
	if q.step.Reading.Rows == read.LockAndCompare {
		return q.step.ReadsShared(t.Table)
	}
	changedByDebits := func(c schema.Column) bool {
		return counter.IsCounter(t.Table, c.Name) || counter.IsTimestamp(t.Table, c.Name)
	}
	if q.repeatable() && (t.View != nil || slices.ContainsFunc(t.Columns, changedByDebits)) {
		return false
	}
	return strategy.HasSharedCounters(t.Table)
}

func keysOfTable(t *schema.Table, locks *image.Locks, shared bool) lockkey.Set {
	if shared {
		return lockkey.Shared(counter.Group(t), locks.String())
	}
	return lockkey.Exclusive(locks.String())
}

func newCheckRead(s *strategy.Step) ext.CheckRead {
	return ext.CheckRead{Query: protocol.Truncate(s.Statement.Reads.Summary, ext.MaxQueryText), Repeatable: s.State.Scope().Repeatable()}
}

// addTable adds the fingerprints of t's rows, and the lookups, to the request. A row that the local transaction has
// changed goes to r.rereads instead. A row that it has inserted needs no protection, and is left out.
func (r *queryRun) addTable(t strategy.TableRows, lookups [][2]uint64) {
	t.Selection.Locks.NoteLoaded(t.Table, t.Columns, t.Rows)
	changes := t.Selection.Journal
	table := ext.TableRead{Table: cmp.Or(t.Table.Root, t.Table.FullName())}
	table.Lookups = slices.DeleteFunc(lookups, func(pair [2]uint64) bool {
		changed, _ := changes.HasChanged(pair[0])
		return changed
	})
	for _, c := range t.Columns {
		table.Columns = append(table.Columns, c.Name)
	}
	for _, row := range t.Rows {
		// values starts with the fingerprint of the row's identity. The fingerprints of its columns follow, unless the
		// row is locked.
		values := make([]uint64, 0, 1+len(row))
		values = append(values, image.RowFingerprint(t.Table, row))
		if !r.request.Locked {
			for _, field := range row {
				values = append(values, image.Fingerprint(field.Value))
			}
		}
		changed, inserted := changes.HasChanged(values[0])
		switch {
		case !changed:
			table.Rows = append(table.Rows, values)
		case !inserted:
			reread := &ext.Reread{Query: r.request.Query, Table: table.Table, Columns: table.Columns, Values: values[1:]}
			r.rereads = append(r.rereads, ext.RowWrite{Row: values[0], Reread: reread})
			if !r.request.Locked {
				table.Originals = append(table.Originals, originalValues(t, values[0]))
			}
		}
	}
	if len(table.Rows)+len(table.Lookups)+len(table.Originals) > 0 {
		r.request.Tables = append(r.request.Tables, table)
	}
}

// originalValues returns an element of ext.TableRead.Originals.
func originalValues(t strategy.TableRows, row uint64) []uint64 {
	original := t.Selection.Journal.Original(row)
	values := []uint64{row}
	for _, c := range t.Columns {
		field, _ := original.Field(c.Name)
		values = append(values, image.Fingerprint(field.Value))
	}
	return values
}

// listLookup returns the lookup of a query that loads a whole list, such as the lines of an order.
func (q *Query) listLookup(t strategy.TableRows) [][2]uint64 {
	reads := q.step.Statement.Reads
	if q.search == nil || q.step.Reading.Rows != read.Remember || !t.Selection.Inline || !reads.IsOfOneTable() ||
		len(t.Selection.Names(t.Target)) > 0 || !q.search.Plan.SelectsWholeList() {
		return nil
	}
	if search := journal.SearchFingerprint(t.Target, t.Selection.Args); search != 0 {
		return [][2]uint64{{search, 0}}
	}
	return nil
}

// uniqueValueLookups returns the lookups (see ext.TableRead) of a query that names its rows by a unique value. Each
// pairs a value with the row that had it. If another row later takes over the value, a write by that value must not
// overwrite the new row.
func uniqueValueLookups(t strategy.TableRows) (lookups [][2]uint64) {
	names := t.Selection.Names(t.Target)
	if len(names) == 0 || names[0].Primary {
		return nil
	}
	isPartial := func(index schema.UniqueKey) bool {
		return index.Where != "" && slices.Equal(index.Columns, names[0].Columns)
	}
	if slices.ContainsFunc(t.Table.Unique, isPartial) {
		// A value of a partial index is not unique, because rows outside of the index may repeat it.
		return nil
	}
	for _, row := range t.Rows {
		lookups = append(lookups, [2]uint64{image.IndexFingerprint(t.Table, names[0].Columns, row), image.RowFingerprint(t.Table, row)})
	}
	return lookups
}

// findMissing searches for the rows that the query names by primary key or unique value, but did not return. An
// undecided transaction may have deleted or changed them, so it adds their locks to locks. It returns a lookup for each
// key that no row has.
func (r *queryRun) findMissing(ctx context.Context, from reader, t strategy.TableRows, locks *image.Locks) (missing [][2]uint64, _ error) {
	missed := unchangedRowDependencies(t.Selection.Step, t.Target, len(t.Rows))
	if len(missed) == 0 {
		return nil, nil
	}
	d := missed[0]
	if len(d.names) > t.Selection.MaxRows() {
		r.Partial = true // There are too many names to check.
		return nil, nil
	}
	names, err := d.storedNames(ctx, from)
	if err != nil {
		return nil, err
	}
	searched := d.searchableNames(names)
	existing, exists, err := d.search(ctx, from, searched)
	if err != nil {
		return nil, err
	}
	r.searches = append(r.searches, keySearch{d, searched, existing, exists})
	if !t.KeysOnly && !t.Selection.Counts && t.Selection.Keys.Joined == nil {
		r.unmatched += max(len(exists)-len(t.Rows), 0)
	}
	for i, name := range names {
		if name == nil {
			continue
		}
		if err := addNameLock(locks, t.Table, d.names[i], name); err != nil {
			return nil, err
		}
		if !exists[d.names[i].Row] {
			key := image.IndexFingerprint(t.Table, d.names[i].Columns, name)
			missing = append(missing, [2]uint64{key, 0})
			if at := slices.IndexFunc(searched, func(c plan.Conflict) bool { return c.Row == d.names[i].Row }); at >= 0 {
				t.Selection.Locks.NoteMissing(t.Table, key, searched[at])
			}
		}
	}
	return missing, locks.Add(t.Table, existing)
}

// keysOf returns the lock keys of the rows with these fingerprints.
func (r *queryRun) keysOf(fingerprints []uint64) lockkey.Set {
	if len(fingerprints) == 0 {
		return lockkey.Set{}
	}
	locks := r.Tables[0].Selection.Session.Source.EmptyLocks
	for _, t := range r.Tables {
		for _, row := range t.Rows {
			if slices.Contains(fingerprints, image.RowFingerprint(t.Table, row)) {
				// cannot fail, because observe has added the same row
				_ = locks.Add(t.Table, image.Image{Rows: []image.Row{row}})
			}
		}
	}
	return lockkey.Exclusive(locks.String())
}
