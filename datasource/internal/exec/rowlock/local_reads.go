package rowlock

import (
	"context"
	"iter"
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// If the coordinator does not track reads, AT locks the rows that a query reads. A global lock does not stop a
// program without Qiao, and a shared lock does not stop debits. So the data source also remembers the values that its
// queries have read, and refuses to overwrite a value that somebody else has changed since.

// localReads holds the fingerprints of the values that recent global transactions have read through one data source.
type localReads struct {
	mu sync.Mutex
	// readers is the set of XIDs that may have entries in rows.
	readers aging.Map[string, bool]
	rows    aging.Map[readKey, rowRead]
	// triggerTables lists, by XID, the changed tables whose triggers may have written other tables.
	triggerTables aging.Map[string, []string]
	// warnedOfUnknownWriter limits the warning of acceptsUnknownWriter to one message.
	warnedOfUnknownWriter sync.Once
}

// readKey identifies a transaction's read of a row by the fingerprint of its primary key. If lookup is true, it
// identifies a search for a primary key or unique value instead.
type readKey struct {
	xid    string
	key    uint64
	lookup bool
}

func (l *Locker) rowKey(row uint64) readKey    { return readKey{xid: l.xid(), key: row} }
func (l *Locker) lookupKey(key uint64) readKey { return readKey{xid: l.xid(), key: key, lookup: true} }

// rowRead is the result of a read or a search. The zero value means that there was none.
type rowRead struct {
	query, table string
	// values is never changed in place, because local transactions share it.
	values []columnValue
	// found is the fingerprint of the row that a search has found, or 0.
	found uint64
	// exposure says whether other global transactions could change the row after the read. A second read then does not
	// replace the values, because the application may still save the first ones.
	exposure read.Exposure
	// refused is true if a save has failed since the read. The application then loads the row again, and that read counts.
	refused bool
}

// anyValue replaces the fingerprint of a column that FOR UPDATE has returned, and that may therefore be overwritten.
const anyValue = 0

type columnValue struct {
	name  string
	value uint64
}

func (r rowRead) isProtected() bool { return r.exposure == read.Protected }
func (r rowRead) isRewritten() bool { return r.exposure == read.Rewritten }

func (r rowRead) index(column string) int {
	return slices.IndexFunc(r.values, func(c columnValue) bool { return c.name == column })
}

// after returns the knowledge after a query has read the columns. A query without values has locked them.
func (r rowRead) after(query, table string, columns []string, values []uint64, exposure read.Exposure) rowRead {
	next := rowRead{query: query, table: table, values: slices.Clone(r.values), exposure: max(r.exposure, exposure)}
	if r.refused {
		next.exposure = max(min(r.exposure, read.Exposed), exposure)
	}
	for i, name := range columns {
		c := columnValue{name, anyValue}
		if len(values) > 0 {
			c.value = values[i]
		}
		if known := r.index(name); known < 0 {
			next.values = append(next.values, c)
		} else if r.isProtected() || r.refused || c.value == anyValue {
			next.values[known] = c
		}
	}
	return next
}

// RememberRead records a query's values in this data source.
func (l *Locker) RememberRead(request ext.CheckRead, exposure read.Exposure) {
	l.exposure = max(l.exposure, exposure)
	l.noteTriggers() // The query may have seen their effects, even if the local transaction rolls back.
	m := &l.shared.reads
	m.mu.Lock()
	defer m.mu.Unlock()
	m.readers.PutBounded(l.xid(), true, heldPerGeneration)
	for _, table := range request.Tables {
		for _, row := range table.Rows {
			key := l.rowKey(row[0])
			m.rows.PutBounded(key, m.rows.Get(key).after(request.Query, table.Table, table.Columns, row[1:], exposure), heldPerGeneration)
		}
		for _, lookup := range table.Lookups {
			if key := l.lookupKey(lookup[0]); m.rows.Get(key).query == "" {
				m.rows.PutBounded(key, rowRead{query: request.Query, table: table.Table, found: lookup[1], exposure: exposure}, heldPerGeneration)
			}
		}
	}
}

func (m *localReads) hasReader(xid string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.readers.Get(xid)
}

func (m *localReads) get(key readKey) rowRead {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rows.Get(key)
}

func (m *localReads) put(key readKey, read rowRead) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rows.PutBounded(key, read, heldPerGeneration)
}

// NoteCommitted updates the remembered values with the branch's writes. Call it after the local commit.
func (l *Locker) NoteCommitted() {
	for key, read := range l.readsAfterCommit {
		l.shared.reads.put(key, read)
	}
}

// readOf returns the knowledge of a row, including the writes of this branch that have been checked.
func (l *Locker) readOf(key readKey) rowRead {
	if read, found := l.readsAfterCommit[key]; found {
		return read
	}
	return l.shared.reads.get(key)
}

// checkLocalReads implements CheckWrites for the values that RememberRead has recorded.
func (l *Locker) checkLocalReads(ctx context.Context, writes iter.Seq[ext.RowWrite]) error {
	if !l.shared.reads.hasReader(l.xid()) {
		return nil
	}
	l.noteTriggers()
	l.readsAfterCommit = map[readKey]rowRead{}
	own := ownChanges{locker: l}
	for w := range writes {
		stale := l.checkLocalRead(ctx, w, &own)
		if own.err != nil {
			return own.err
		}
		if stale == nil {
			continue
		}
		key := l.rowKey(w.Row)
		read := l.shared.reads.get(key)
		read.refused = true
		l.shared.reads.put(key, read)
		return &staleWrite{error: &rm.LockConflict{FailFast: true, Message: stale.Describe(l.source.ResourceID, []ext.RowWrite{w})}}
	}
	return nil
}

// checkLocalRead checks one write, and applies it to readsAfterCommit. It returns nil if the write loses no update.
func (l *Locker) checkLocalRead(ctx context.Context, w ext.RowWrite, own *ownChanges) *ext.StaleWrite {
	key := l.rowKey(w.Row)
	read := l.readOf(key)
	if r := w.Reread; r != nil {
		l.readsAfterCommit[key] = read.after(r.Query, r.Table, r.Columns, r.Values, l.exposure)
		return nil
	}
	if stale := l.checkLookups(ctx, w, read, own); stale != nil {
		return stale
	}
	if len(read.values) == 0 {
		return nil
	}
	read.values = slices.Clone(read.values)
	for _, c := range w.Columns {
		i := read.index(c.Name)
		if i < 0 || read.values[i].value == anyValue {
			continue
		}
		known := &read.values[i].value
		if *known == c.BeforeAlias {
			*known = c.Before
		}
		switch {
		case *known != c.Before && !c.Replaces(*known):
			own.add(w.Row, c.Name, c.Before, c.After)
			own.addAlias(w.Row, c.Name, c.Before, c.BeforeAlias)
		case *known == c.Before, !read.isRewritten() && own.lead(ctx, w.Row, c.Name, *known, c.Before),
			own.acceptsUnknownWriter(ctx, read, w.Row, c.Name):
			*known = c.After
		default:
			return &ext.StaleWrite{Column: c.Name, Query: read.query}
		}
	}
	if len(w.KeysBefore) == 0 || len(w.KeysAfter) == 0 { // After an insert or a delete, the values no longer apply.
		read.values = nil
	}
	l.readsAfterCommit[key] = read
	return nil
}

// checkLookups refuses to overwrite an unread column of a row that somebody else has inserted, or given its key, since a
// query searched for that key.
func (l *Locker) checkLookups(ctx context.Context, w ext.RowWrite, read rowRead, own *ownChanges) *ext.StaleWrite {
	for _, key := range w.KeysAfter {
		if !slices.Contains(w.KeysBefore, key) && l.readOf(l.lookupKey(key)).query != "" {
			l.readsAfterCommit[l.lookupKey(key)] = rowRead{} // This write itself gives the key to a row.
		}
	}
	if !slices.ContainsFunc(w.Columns, func(c ext.ColumnWrite) bool { return c.Overwrites && read.index(c.Name) < 0 }) {
		return nil
	}
	for _, key := range w.KeysBefore {
		lookup := l.readOf(l.lookupKey(key))
		if lookup.query != "" && lookup.found != w.Row && !own.include(ctx, w.Row) && !own.acceptsUnknownWriter(ctx, lookup, w.Row, "" /* column */) {
			return &ext.StaleWrite{Query: lookup.query}
		}
	}
	return nil
}
