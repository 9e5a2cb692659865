package rowlock

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/internal/hybrid"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// This file prevents a lost update when a transaction loads a row under AT, and saves it in an XA branch. An XA branch
// has no images, so it counts as overwriting each row that the transaction has loaded from its tables. Other connections
// still see these rows as they were before the branch, and those values are checked like a before image.

const (
	// maxLoadedRows and maxMissingKeys limit the lists for one transaction and table, so that they are quick to read again.
	// Beyond them, the table is checked as a whole.
	maxLoadedRows       = 300
	maxMissingKeys      = 16
	loadedPerGeneration = 2048
)

// loadedRows lists the rows that recent global transactions have read through a data source with XA branches. The keys
// have unqualified table names.
type loadedRows struct {
	mu     sync.Mutex
	tables aging.Map[readTable, *loadedTable]
}

type loadedTable struct {
	table *schema.Table
	// listed is false if the rows cannot be listed.
	listed  bool
	columns map[string]bool
	// keys maps the fingerprint of each row to its primary key.
	keys map[uint64]image.Row
	// missing holds the searches by key that have found no row, by the fingerprint of the key.
	missing map[uint64]plan.Conflict
}

// NoteLoaded records the rows that a query has read, for CheckXABranch.
func (l *Locker) NoteLoaded(table *schema.Table, columns []schema.Column, rows []image.Row) {
	l.updateLoaded(table, func(loaded *loadedTable) {
		for _, c := range columns {
			loaded.columns[c.Name] = true
		}
		for _, row := range rows {
			if key, err := row.Key(table); err == nil {
				loaded.keys[image.RowFingerprint(table, row)] = key
			}
		}
	})
}

// NoteMissing records that a query has searched for a key in vain, for CheckXABranch.
func (l *Locker) NoteMissing(table *schema.Table, fingerprint uint64, search plan.Conflict) {
	l.updateLoaded(table, func(loaded *loadedTable) { loaded.missing[fingerprint] = search })
}

func (l *Locker) updateLoaded(table *schema.Table, update func(*loadedTable)) {
	if !l.source.BesideXA {
		return
	}
	m := &l.shared.loaded
	m.mu.Lock()
	defer m.mu.Unlock()
	name := readTable{l.xid(), protocol.UnqualifiedTable(cmp.Or(table.Root, table.Name))}
	loaded := m.tables.Get(name)
	if loaded == nil {
		loaded = &loadedTable{table, true, map[string]bool{}, map[uint64]image.Row{}, map[uint64]plan.Conflict{}}
	}
	if loaded.listed {
		update(loaded)
	}
	if len(loaded.keys) > maxLoadedRows || len(loaded.missing) > maxMissingKeys || loaded.table.FullName() != table.FullName() {
		loaded = &loadedTable{table: table}
	}
	m.tables.PutBounded(name, loaded, loadedPerGeneration)
}

// get returns a copy of the list for one table.
func (m *loadedRows) get(xid, table string) loadedTable {
	m.mu.Lock()
	defer m.mu.Unlock()
	loaded := cmp.Or(m.tables.Get(readTable{xid, table}), &loadedTable{})
	return loadedTable{loaded.table, loaded.listed, maps.Clone(loaded.columns), maps.Clone(loaded.keys), maps.Clone(loaded.missing)}
}

// CheckXABranch implements hybrid.Link.CheckBranch. It also tells the coordinator the branch's tables.
func (s *Shared) CheckXABranch(ctx context.Context, source *config.Source, b hybrid.Branch) error {
	state := txstate.New(txstate.Explicit, txstate.Scope{XID: b.XID})
	l := &Locker{shared: s, source: source, journal: new(journal.Journal), tx: &state}
	request := ext.CheckWrites{Branch: b.ID}
	for _, name := range b.Tables {
		request.XATables = append(request.XATables, protocol.UnqualifiedTable(name))
	}
	all := journal.OverwritesOf(source.Dialect, b.Statements, request.XATables)
	for _, name := range request.XATables {
		loaded := s.loaded.get(b.XID, name)
		overwrites := all.In(name)
		if loaded.table != nil && (loaded.table.Partitioned || loaded.table.Root != "") {
			overwrites = all // A statement may name any partition.
		}
		overwrites = overwrites.WithoutRelative(loaded.table)
		if len(overwrites) == 0 {
			continue
		}
		if loaded.table != nil {
			l.journal.Unimaged = append(l.journal.Unimaged, loaded.table)
		}
		if !loaded.listed || b.LocksTables { // Another process may have loaded the rows.
			request.Unlisted = append(request.Unlisted, name)
			continue
		}
		writes, complete, err := loaded.readAgain(ctx, source, overwrites)
		if err != nil {
			return fmt.Errorf("read the loaded rows of %s again: %w", name, err)
		}
		request.Rows = append(request.Rows, writes...)
		if !complete {
			request.Unlisted = append(request.Unlisted, name)
		}
	}
	if err := l.checkLocalReads(ctx, slices.Values(request.Rows)); err != nil || source.Optional.ReadTracker == nil {
		return err
	}
	return l.sendWrites(ctx, request)
}

// readAgain describes the committed state of the loaded rows as writes. complete is false if a row was not found, because
// it has been deleted or a policy hides it.
func (t loadedTable) readAgain(
	ctx context.Context, source *config.Source, overwrites journal.XAOverwrites,
) (writes []ext.RowWrite, complete bool, _ error) {
	// The read can queue behind a migration that waits for the XA branch.
	readCtx, cancel := context.WithTimeout(ctx, source.LockWait+session.SideWait)
	defer cancel()
	err := source.Side.Do(readCtx, func(side *sidepool.Session) error {
		reader := rowread.Reader{Dialect: source.Dialect, Session: side}
		current, err := t.currentValues(readCtx, reader, source.EmptyLocks, overwrites)
		if err != nil {
			return err
		}
		complete = len(current) == len(t.keys)
		appeared, err := t.appearedRows(readCtx, reader, source.EmptyLocks)
		writes = append(current, appeared...)
		return err
	})
	if err != nil && readCtx.Err() != nil && ctx.Err() == nil {
		err = &rm.LockConflict{Message: "the table is locked, perhaps by a migration"}
	}
	return writes, complete, err
}

// currentValues returns a write for each loaded row, which replaces the overwritten columns by the same values.
func (t loadedTable) currentValues(ctx context.Context, r rowread.Reader, empty image.Locks, overwrites journal.XAOverwrites) (writes []ext.RowWrite, _ error) {
	keys, err := rowread.Keys(t.table, image.Image{Rows: slices.Collect(maps.Values(t.keys))})
	if err != nil || len(keys) == 0 {
		return nil, err
	}
	isChecked := func(column string) bool {
		return t.columns[column] && overwrites.Include(column)
	}
	columns := slices.DeleteFunc(slices.Clone(t.table.Columns), func(c schema.Column) bool { return !t.table.IsKey(c.Name) && !isChecked(c.Name) })
	where, args := r.Dialect.WhereKeys("", t.table, keys)
	rows, err := t.selectRows(ctx, r, columns, where, args)
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		w := t.writeOf(row, image.RowFingerprint(t.table, row), empty)
		for _, f := range row {
			if value := image.Fingerprint(f.Value); isChecked(f.Name) && !journal.IsUpdateStamp(t.table, f, time.Now()) {
				w.Columns = append(w.Columns, ext.ColumnWrite{
					Name: f.Name, Before: value, BeforeAlias: image.FingerprintAlias(t.table, f), After: value, Overwrites: true,
				})
			}
		}
		writes = append(writes, w)
	}
	return writes, nil
}

// appearedRows returns a write of an unread column for each row that has a key which a query did not find.
func (t loadedTable) appearedRows(ctx context.Context, r rowread.Reader, empty image.Locks) (writes []ext.RowWrite, _ error) {
	for key, search := range t.missing {
		where, args := search.Where(r.Dialect, t.table, nil)
		rows, err := t.selectRows(ctx, r, rowread.KeyColumns(t.table), where, args)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			w := t.writeOf(row, key, empty)
			w.Columns = []ext.ColumnWrite{{Overwrites: true}}
			writes = append(writes, w)
		}
	}
	return writes, nil
}

func (t loadedTable) selectRows(ctx context.Context, r rowread.Reader, columns []schema.Column, where string, args []any) ([]image.Row, error) {
	found, err := r.Select(ctx, t.table, columns, t.table.Quoted(r.Dialect.ID())+" WHERE "+where+r.Dialect.NoLimit(), args)
	return found.Rows, err
}

// writeOf returns a write without columns of a row that has the primary key or unique value with the fingerprint key.
func (t loadedTable) writeOf(row image.Row, key uint64, lock image.Locks) ext.RowWrite {
	_ = lock.Add(t.table, image.Image{Rows: []image.Row{row}}) // cannot fail: the row has its primary key
	return ext.RowWrite{Row: image.RowFingerprint(t.table, row), LockKey: []byte(lock.String()), KeysBefore: []uint64{key}, KeysAfter: []uint64{key}}
}
