package sqldb

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// This file keeps shared row locks: see "Shared rows" in DESIGN.md.

const (
	// guardPrefix begins lock_table.xid of a shared row. The whole value is the key of a note of sharersKind, which lists
	// the row's holders.
	guardPrefix = "shared:"
	sharersKind = "sharers"
	// guardAge is how far a guard's gmt_create lies ahead. A node that is too old to know guards cannot be kept away
	// from the tables, and would delete an old lock that has no transaction.
	guardAge = 5 * 365 * 24 * time.Hour
	// sharersOfLock selects the note n for the lock l.
	sharersOfLock = "n.kind='" + sharersKind + "' AND n.note_key=l.xid"
)

func isGuard(x string) bool { return strings.HasPrefix(x, guardPrefix) }

// sharedRow is a row that has a guard, before or after a group.
type sharedRow struct {
	guard        string
	stored, next shared.Sharers
}

// readSharers locks and reads the shared rows that the group wants, or that its transactions hold.
func (g *group) readSharers(ctx context.Context, tx querier, d *dialect, c keyComparison) error {
	g.sharedRows = map[storage.RowKey]*sharedRow{}
	if err := g.lockSharers(ctx, tx, d, append(c.fitAll(g.hiddenRows()), g.unreadGuards()...)); err != nil {
		return err
	}

	// Another writer may have removed a guard since the group read g.holders. If its row is free now, the INSERT
	// notices a later lock. A guard that still has no note is damaged, and keeps its row locked.
	missing := g.unreadGuards()
	now, err := readHolders(ctx, tx, d, missing)
	if err != nil {
		return err
	}
	for _, row := range missing {
		switch h, held := now[row]; {
		case !held:
			delete(g.holders, row)
		case h.sharers != "":
			return fmt.Errorf("%w: a shared row has just been freed and taken again", errRaced)
		default:
			g.holders[row] = h
		}
	}
	return nil
}

// unreadGuards lists the wanted rows that have a guard, and are not in g.sharedRows.
func (g *group) unreadGuards() (rows []storage.RowKey) {
	for row, h := range g.holders {
		if isGuard(h.xid) && g.sharedRows[row] == nil {
			rows = append(rows, row)
		}
	}
	return rows
}

// lockSharers adds those of the rows that have a guard to g.sharedRows.
func (g *group) lockSharers(ctx context.Context, tx querier, d *dialect, rows []storage.RowKey) error {
	slices.Sort(rows)
	queries := chunkedQueries(slices.Compact(rows), func(part []storage.RowKey) *statement {
		st := d.statement("SELECT l.row_key, l.xid, n.value FROM lock_table l" + d.IndexHint("PRIMARY") + " JOIN qiao_note n ON " + sharersOfLock)
		inList(st.add(" WHERE l.row_key IN "), part)
		if !d.lockingJoin { // Two groups must lock in the same order. The others follow the hinted index.
			st.add(" ORDER BY l.row_key")
		}
		return st.add(" FOR UPDATE")
	}, func(result *sql.Rows) error {
		var row, guard, text string
		err := result.Scan(&row, &guard, &text)
		sharers := shared.ParseSharers(text)
		g.sharedRows[storage.RowKey(row)] = &sharedRow{guard: guard, stored: sharers, next: sharers}
		return err
	})
	return wrap("read the holders of shared rows", d.runQueries(ctx, tx, queries...))
}

// hiddenRows lists the rows that the group's transactions hold behind guards before the group. It ignores the
// untouched branches.
func (g *group) hiddenRows() (rows []storage.RowKey) {
	for _, r := range g.before {
		rows = slices.AppendSeq(rows, maps.Keys(hiddenFrom(&r.State, g.untouched[r.XID], shared.Itself)))
	}
	return rows
}

// hiddenFrom is like shared.Hidden, but ignores the first n branches.
func hiddenFrom(s *storage.State, n int, normalize func(storage.RowKey) storage.RowKey) map[storage.RowKey]storage.Lock {
	return shared.Hidden(&storage.State{XID: s.XID, Global: s.Global, Branches: s.Branches[n:]}, normalize)
}

// changesEarlierSharers reports whether b may change the entries that the first n branches of s have among the sharers of
// their rows. An entry has the transaction's status, and the mode of its strongest lock. It may keep storage.SeveralGroups
// after a removal, which only makes other debits wait until the transaction has ended.
func changesEarlierSharers(s *storage.State, b *storage.Batch, n int) bool {
	if b.Global != nil && b.Global.Status != s.Global.Status {
		return shared.Hides(s)
	}
	removed := slices.Collect(maps.Values(hiddenFrom(s, n, shared.Itself)))
	return n > 0 && slices.ContainsFunc(removed, func(l storage.Lock) bool { return !l.Shared })
}

// hiddenLocks returns the locks that s holds behind guards on the rows of before and of its touched branches. before is the
// result for the previous state, or nil. An untouched branch counts through its entry among the row's sharers.
func (g *group) hiddenLocks(s *storage.State, before map[storage.RowKey]storage.Lock) map[storage.RowKey]storage.Lock {
	n := g.untouched[s.XID]
	locks := hiddenFrom(s, n, g.classes.representative)
	if n == 0 || len(locks)+len(before) == 0 {
		return locks
	}
	all := map[storage.RowKey]storage.Lock{}
	maps.Copy(all, locks)
	untouched := storage.State{Branches: s.Branches[:n]}
	for _, row := range slices.AppendSeq(slices.Collect(maps.Keys(locks)), maps.Keys(before)) {
		for _, entry := range g.sharersOf(row) {
			if entry.XID != s.XID || untouched.Branch(entry.BranchID) == nil {
				continue
			}
			if later, held := locks[row]; held {
				entry = shared.Merge(entry, later)
			}
			all[row] = entry
		}
	}
	return all
}

// sharersOf returns the holders of a row after the Batches accepted so far. It is empty unless the row has a guard.
func (g *group) sharersOf(row storage.RowKey) shared.Sharers {
	if r := g.sharedRows[row]; r != nil {
		return r.next
	}
	return nil
}

// hide returns the stored form of b.
func (g *group) hide(r *record, b *storage.Batch) *storage.Batch {
	return shared.Hide(&r.State, b, g.classes.representative, func(row storage.RowKey) shared.Holding {
		switch {
		case g.holders[row].xid == b.XID:
			return shared.HeldAlone
		case g.sharersOf(row).Has(b.XID):
			return shared.HeldBehindGuard
		}
		return shared.NotHeld
	})
}

// updateSharers is like updateHolders, for the locks behind guards. before and after are results of hiddenLocks.
func (g *group) updateSharers(x string, before, after map[storage.RowKey]storage.Lock, wanted []storage.RowKey) {
	for row := range before {
		if _, kept := after[row]; !kept && g.sharersOf(row).Has(x) {
			g.setSharers(row, g.sharersOf(row).Without(x))
		}
	}
	for row, lock := range after {
		if g.sharersOf(row).Has(x) { // Otherwise the row is new, or an operator has freed it.
			g.setSharers(row, g.sharersOf(row).With(lock))
		}
	}
	for _, row := range wanted {
		row = g.classes.representative(row)
		if lock, hidden := after[row]; hidden {
			g.setSharers(row, g.sharersOf(row).With(lock))
		}
	}
}

func (g *group) setSharers(row storage.RowKey, sharers shared.Sharers) {
	r := g.sharedRows[row]
	if r == nil {
		sum := sha256.Sum256([]byte(row))
		r = &sharedRow{guard: guardPrefix + hex.EncodeToString(sum[:16])}
		g.sharedRows[row] = r
	}
	r.next = sharers
	if len(sharers) == 0 {
		delete(g.holders, row)
	} else {
		g.holders[row] = holder{xid: r.guard}
	}
}

// diffSharers records the guards that come and go, and the notes that change.
func (c *change) diffSharers(rows map[storage.RowKey]*sharedRow) {
	for _, row := range slices.Sorted(maps.Keys(rows)) {
		r := rows[row]
		switch {
		case slices.Equal(r.stored, r.next):
			continue
		case len(r.stored) == 0:
			c.newLocks = append(c.newLocks, lockRow{row: row, xid: r.guard})
		case len(r.next) == 0:
			c.unlockedXIDs = append(c.unlockedXIDs, r.guard)
		}
		c.notes = append(c.notes, storage.Note{Kind: sharersKind, Key: r.guard, Value: r.next.Text()})
	}
}

// dropFinishedSharers removes the holders whose transactions Seata's coordinator has finished.
func (s *Store) dropFinishedSharers(ctx context.Context) error {
	notes, err := s.Notes(ctx, sharersKind)
	if err != nil {
		return err
	}
	finished := map[string]bool{}
	for _, n := range notes {
		for _, l := range shared.ParseSharers(n.Value) {
			_, _, err := xid.Parse(l.XID)
			finished[l.XID] = err == nil // An unreadable holder stays.
		}
	}
	queries := chunkedQueries(slices.Sorted(maps.Keys(finished)), func(part []string) *statement {
		return inList(s.dialect.statement("SELECT xid FROM global_table WHERE xid IN "), part)
	}, func(rows *sql.Rows) error {
		var x string
		err := rows.Scan(&x)
		finished[x] = false
		return err
	})
	if err := s.dialect.runQueries(ctx, retryingQuerier{s}, queries...); err != nil {
		return wrap("find the finished holders of shared rows", err)
	}
	for _, n := range notes {
		all := shared.ParseSharers(n.Value)
		if live := slices.DeleteFunc(slices.Clone(all), func(l storage.Lock) bool { return finished[l.XID] }); len(live) < len(all) {
			if err := s.swapSharers(ctx, n, live); err != nil {
				return wrap("remove the finished holders of a shared row", err)
			}
		}
	}
	return nil
}

// swapSharers replaces a list of holders, unless it has changed since it was read.
func (s *Store) swapSharers(ctx context.Context, old storage.Note, live shared.Sharers) error {
	return s.inTransaction(ctx, func(tx *sql.Tx) error {
		result, err := s.swapStatement(old.Value, storage.Note{Kind: old.Kind, Key: old.Key, Value: live.Text()}).exec(ctx, tx)
		if err != nil {
			return err
		}
		if swapped, err := result.RowsAffected(); err != nil || swapped == 0 || len(live) > 0 {
			return err
		}
		_, err = s.dialect.statement(s.dialect.DeleteByKey("lock_table", s.indexes.locksByXID)+" WHERE xid=").param(old.Key).exec(ctx, tx)
		return err
	})
}
