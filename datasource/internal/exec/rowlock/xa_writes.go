package rowlock

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/internal/hybrid"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file prevents a lost update when a transaction loads a row under AT, and saves it in an XA branch. An XA branch
// has no images, so it counts as overwriting each row that the transaction has loaded from its tables. Other connections
// still see these rows as they were before the branch, and those values are checked like a before image.

const (
	// maxLoadedRows limits the rows that are listed for one transaction and table, so that one query can read them
	// again. A longer list is checked as a whole table.
	maxLoadedRows       = 300
	loadedPerGeneration = 2048
)

// loadedRows lists the rows that recent global transactions have read through a data source with XA branches. The keys
// have unqualified table names.
type loadedRows struct {
	mu     sync.Mutex
	tables aging.Map[readTable, *loadedTable]
}

type loadedTable struct {
	table   *schema.Table
	columns map[string]bool
	// keys maps the fingerprint of each row to its primary key. It is nil if the rows cannot be listed.
	keys map[uint64]image.Row
}

// NoteLoaded records the rows that a query has read, for CheckXABranch.
func (l *Locker) NoteLoaded(table *schema.Table, columns []schema.Column, rows []image.Row) {
	if !l.source.BesideXA || len(rows) == 0 {
		return
	}
	m := &l.shared.loaded
	m.mu.Lock()
	defer m.mu.Unlock()
	name := readTable{l.xid(), protocol.UnqualifiedTable(cmp.Or(table.Root, table.Name))}
	loaded := cmp.Or(m.tables.Get(name), &loadedTable{table: table, columns: map[string]bool{}, keys: map[uint64]image.Row{}})
	m.tables.PutBounded(name, loaded, loadedPerGeneration)
	if loaded.keys == nil || len(loaded.keys)+len(rows) > maxLoadedRows || loaded.table.FullName() != table.FullName() {
		loaded.keys = nil
		return
	}
	for _, c := range columns {
		loaded.columns[c.Name] = true
	}
	for _, row := range rows {
		if key, err := row.Key(table); err == nil {
			loaded.keys[image.RowFingerprint(table, row)] = key
		}
	}
}

// get returns a copy of the list for one table.
func (m *loadedRows) get(xid, table string) loadedTable {
	m.mu.Lock()
	defer m.mu.Unlock()
	loaded := cmp.Or(m.tables.Get(readTable{xid, table}), &loadedTable{})
	return loadedTable{loaded.table, maps.Clone(loaded.columns), maps.Clone(loaded.keys)}
}

// CheckXABranch implements hybrid.Link.CheckBranch. It also tells the coordinator the branch's tables.
func (s *Shared) CheckXABranch(ctx context.Context, source *config.Source, b hybrid.Branch) error {
	state := txstate.New(txstate.Explicit, txstate.Scope{XID: b.XID})
	l := &Locker{shared: s, source: source, journal: new(journal.Journal), tx: &state}
	overwrites := journal.OverwritesOf(source.Dialect, b.Statements)
	request := ext.CheckWrites{Branch: b.ID}
	for _, name := range b.Tables {
		name = protocol.UnqualifiedTable(name)
		request.XATables = append(request.XATables, name)
		if overwrites.IsEmpty() {
			continue
		}
		loaded := s.loaded.get(b.XID, name)
		writes, err := loaded.currentValues(ctx, source, overwrites)
		if err != nil {
			return fmt.Errorf("read the loaded rows of %s again: %w", name, err)
		}
		if loaded.table != nil {
			l.journal.Unimaged = append(l.journal.Unimaged, loaded.table)
		}
		request.Rows = append(request.Rows, writes...)
		// Another process may have loaded the rows. And a missing row is either deleted, or hidden by a policy.
		if len(writes) == 0 || len(writes) < len(loaded.keys) {
			request.Unlisted = append(request.Unlisted, name)
		}
	}
	if err := l.checkLocalReads(ctx, slices.Values(request.Rows)); err != nil || source.Optional.ReadTracker == nil {
		return err
	}
	return l.sendWrites(ctx, request)
}

// currentValues reads the loaded rows again, and describes each as a write that replaces its columns by the same values.
func (t loadedTable) currentValues(ctx context.Context, source *config.Source, overwrites journal.XAOverwrites) (writes []ext.RowWrite, _ error) {
	if len(t.keys) == 0 {
		return nil, nil
	}
	isChecked := func(column string) bool {
		return t.columns[column] && overwrites.Include(column) && !counter.IsTimestamp(t.table, column)
	}
	columns := slices.DeleteFunc(slices.Clone(t.table.Columns), func(c schema.Column) bool { return !t.table.IsKey(c.Name) && !isChecked(c.Name) })
	keys, err := rowread.Keys(t.table, image.Image{Rows: slices.Collect(maps.Values(t.keys))})
	if err != nil {
		return nil, err
	}
	d := source.Dialect
	where, args := d.WhereKeys("", t.table, keys)
	var current image.Image
	err = source.Side.Do(ctx, func(side *sidepool.Session) (err error) {
		current, err = rowread.Reader{Dialect: d, Session: side}.Select(ctx, t.table, columns, t.table.Quoted(d.ID())+" WHERE "+where+d.NoLimit(), args)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, row := range current.Rows {
		lock := source.EmptyLocks
		if err := lock.Add(t.table, image.Image{Rows: []image.Row{row}}); err != nil {
			return nil, err
		}
		key := image.RowFingerprint(t.table, row)
		w := ext.RowWrite{Row: key, LockKey: []byte(lock.String()), KeysBefore: []uint64{key}, KeysAfter: []uint64{key}}
		for _, f := range row {
			if value := image.Fingerprint(f.Value); isChecked(f.Name) {
				w.Columns = append(w.Columns, ext.ColumnWrite{
					Name: f.Name, Before: value, BeforeAlias: image.FingerprintAlias(t.table, f), After: value, Overwrites: true,
				})
			}
		}
		writes = append(writes, w)
	}
	return writes, nil
}
