package coordinator

import (
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/internal/readset"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file protects AT's queries from XA branches on the same database. Such a branch has no global locks, and its
// changes appear at an unknown moment between the decision to commit and the end of its phase two. During that time the
// branch is "committing". See "XA branches" in the DESIGN.md of package readset.

// xaCommits holds the committing XA branches.
type xaCommits struct {
	// used is false until the first XA branch commits, so that other installations pay nothing.
	used atomic.Bool

	mu sync.Mutex
	// committing is keyed by resource id, and then by branch id.
	committing map[string]map[int64]*xaCommit
	// finishedAt holds, by tableHash, the sequence number at which the latest writer of a table ended its phase two.
	finishedAt [1 << 10]int64
}

// xaCommit describes one committing XA branch. Its slices hold hashes.
type xaCommit struct {
	holder storage.Lock
	// tables holds the tableHash of each table that the branch may have changed.
	tables []uint64
	// saved holds the rows that the branch may have overwritten after a load, each combined with savedMark.
	saved []uint64
	// siblings holds the rows that the transaction's AT branches have changed, in ascending order.
	siblings []uint64
	// pairs combines each of tables with each table of the transaction's other XA branches, as appendPairs does.
	pairs []uint64
}

// savedMark separates the entries of xaCommit.saved from the other entries of dirtyRows.
var savedMark = maphash.String(dirtySeed, "saved by an XA branch")

// anyTable stands for all tables of a database.
const anyTable = ""

func tableHash(resource, table string) uint64 {
	return rowHash(resource, protocol.UnqualifiedTable(table))
}

// tableHashesOf returns the values of xaCommit.tables that cover a table, under each id of its database.
func tableHashesOf(resources []string, table string) (hashes []uint64) {
	for _, resource := range resources {
		hashes = append(hashes, tableHash(resource, table), tableHash(resource, anyTable))
	}
	return hashes
}

// tableHashesOfRows is like tableHashesOf for the tables of rows.
func tableHashesOfRows(rows ...storage.RowKey) (hashes []uint64) {
	for _, row := range rows {
		resource, table, _ := row.Split()
		hashes = append(hashes, tableHashesOf([]string{resource}, table)...)
	}
	slices.Sort(hashes)
	return slices.Compact(hashes)
}

// xaTable is the name under which splitCommits knows the changes of a database's XA branches.
func xaTable(resource string) string { return xaTablePrefix + resource }

const xaTablePrefix = "XA branch on "

func isXATable(name string) bool { return strings.HasPrefix(name, xaTablePrefix) }

func changesUnderXA(b *storage.Branch) bool {
	return b.Type == protocol.TypeXA && b.Status != protocol.BranchPhaseOneFailed && b.Status != protocol.BranchPhaseOneRDONLY &&
		b.Status != protocol.BranchPhaseTwoCommitted && !ext.LocksOnly(b.ApplicationData)
}

// xaWritesOf returns the report of an XA branch of s, and the value of xaCommit.tables.
func (c *Coordinator) xaWritesOf(s *storage.State, b *storage.Branch) (writes readset.XAWrites, tables []uint64) {
	c.reads.Lock()
	writes = c.reads.XAWrites(c.ids.sequenceOf(s.XID), b.ID)
	c.reads.Unlock()
	for _, table := range writes.Tables {
		tables = append(tables, tableHash(b.ResourceID, table))
	}
	if writes.Lost {
		tables = append(tables, tableHash(b.ResourceID, anyTable))
	}
	return writes, tables
}

// noteXACommits records the XA branches that begin or cease to be committing in the transition from the state before to
// the state next. Call it before the transition is submitted to the store, and so before it releases any lock.
func (c *Coordinator) noteXACommits(before, next *storage.State) {
	for i := range before.Branches {
		b := &before.Branches[i]
		if !changesUnderXA(b) {
			continue
		}
		commit := c.xa.get(b)
		// A branch that was decided under an earlier leader has no entry yet.
		if commit == nil && (txn.Committing(txn.Status(next)) || txn.Committing(txn.Status(before))) {
			commit = c.newXACommit(before, b)
			c.xa.add(b, commit)
		}
		if after := next.Branch(b.ID); commit != nil && (after == nil || !changesUnderXA(after)) {
			c.finishXACommit(before, b, commit)
		}
	}
}

func (c *Coordinator) newXACommit(s *storage.State, b *storage.Branch) *xaCommit {
	writes, tables := c.xaWritesOf(s, b)
	commit := &xaCommit{holder: storage.Lock{XID: s.XID, BranchID: b.ID, Status: protocol.StatusCommitting}, tables: tables}
	for _, lockKey := range writes.Saved {
		_ = storage.EachRow(lockKey, func(table, pk string) error { // A malformed key names no rows.
			commit.saved = append(commit.saved, rowHash(table, pk)^savedMark)
			return nil
		})
	}
	for i := range s.Branches {
		other := &s.Branches[i]
		commit.siblings = appendChangedRows(commit.siblings, other)
		if other.ID == b.ID || other.ResourceID != b.ResourceID || !changesUnderXA(other) {
			continue
		}
		otherWrites, _ := c.xaWritesOf(s, other)
		for _, table := range otherWrites.Tables {
			commit.pairs = appendPairs(commit.pairs, tables, table)
		}
	}
	slices.Sort(commit.siblings)
	slices.Sort(commit.pairs)
	commit.pairs = slices.Compact(commit.pairs)
	return commit
}

// finishXACommit makes the queries that have waited for a branch, or overlapped its commit, run again.
func (c *Coordinator) finishXACommit(s *storage.State, b *storage.Branch, commit *xaCommit) {
	c.repeatable.noteXACommit(s, commit.tables)
	c.dirty.note(commit.saved, c.cfg.Clock)
	c.splits.note(commit.pairs, c.cfg.Clock)
	c.splits.noteXACommit(s.Global.ID, b, commit.siblings, c.cfg.Clock)
	c.xa.remove(b, c.ids.counter.Load())
}

func (x *xaCommits) get(b *storage.Branch) *xaCommit {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.committing[b.ResourceID][b.ID]
}

func (x *xaCommits) add(b *storage.Branch, commit *xaCommit) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.used.Swap(true) {
		x.committing = map[string]map[int64]*xaCommit{}
	}
	if x.committing[b.ResourceID] == nil {
		x.committing[b.ResourceID] = map[int64]*xaCommit{}
	}
	x.committing[b.ResourceID][b.ID] = commit
}

func (x *xaCommits) remove(b *storage.Branch, now int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	branches := x.committing[b.ResourceID]
	for _, table := range branches[b.ID].tables {
		*x.finishSlot(table) = now
	}
	delete(branches, b.ID)
	if len(branches) == 0 {
		delete(x.committing, b.ResourceID)
	}
}

func (x *xaCommits) finishSlot(table uint64) *int64 {
	return &x.finishedAt[(table>>1)%uint64(len(x.finishedAt))] // The lowest bit is always 0.
}

// find returns a committing branch of the database that matches, or nil.
func (x *xaCommits) find(resources []string, matches func(*xaCommit) bool) *xaCommit {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, resource := range resources {
		for _, commit := range x.committing[resource] {
			if matches(commit) {
				return commit
			}
		}
	}
	return nil
}

// wrote implements readset.Caller.XAWrote.
func (x *xaCommits) wrote(resources []string, table string, since int64) bool {
	if !x.used.Load() {
		return false
	}
	hashes := tableHashesOf(resources, table)
	if x.find(resources, func(commit *xaCommit) bool { return intersect(commit.tables, hashes) }) != nil {
		return true
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.ContainsFunc(hashes, func(hash uint64) bool { return *x.finishSlot(hash) >= since })
}

// pairsOfTables returns the values of xaCommit.pairs that can fracture a query of the tables.
func pairsOfTables(resources, tables []string) (pairs []uint64) {
	var hashes []uint64
	for _, table := range tables {
		hashes = append(hashes, tableHashesOf(resources, table)...)
	}
	for _, table := range tables {
		pairs = appendPairs(pairs, hashes, protocol.UnqualifiedTable(table))
	}
	return pairs
}

func intersect(a, b []uint64) bool {
	return slices.ContainsFunc(a, func(hash uint64) bool { return slices.Contains(b, hash) })
}

// hasSibling reports whether an AT branch of the transaction has changed the row. It ignores debits of the rows in counters.
func (x *xaCommit) hasSibling(row storage.RowKey, counters map[storage.RowKey]bool) bool {
	return slices.ContainsFunc(hashesOfRead([]storage.RowKey{row}, counters), func(hash uint64) bool {
		_, found := slices.BinarySearch(x.siblings, hash)
		return found
	})
}

// checkReadAgainstXA returns a conflict if a query must wait for a committing XA branch. Otherwise it adjusts read and
// decided, so that the query runs again if it has overlapped such a branch. Only three kinds of query are affected:
//   - A repeatable read needs the latest values of the branch's tables.
//   - A queued read is about to be saved, so it needs the values that the previous holder of its rows has saved.
//   - A query of several rows must not show the transaction's other branches without this one.
func (c *Coordinator) checkReadAgainstXA(q *decisionQuery, resources []string, read *ext.CheckRead, decided *ext.Decided) *storage.LockHeld {
	rows, _ := q.rowKeys() // check has parsed the same keys.
	if len(rows) > 1 {
		q.tablePairs = pairsOfTables(resources, read.From)
	}
	var saved []uint64 // has one element for each row, if the read is queued
	if read.Queued {
		for _, row := range rows {
			_, table, pk := row.Split()
			saved = append(saved, rowHash(table, pk)^savedMark)
		}
	}
	var blocked int
	commit := c.xa.find(resources, func(commit *xaCommit) bool {
		for i, row := range rows {
			blocked = i
			if read.Repeatable && intersect(commit.tables, tableHashesOfRows(row)) ||
				read.Queued && slices.Contains(commit.saved, saved[i]) ||
				len(read.From) > 0 && commit.hasSibling(row, q.Shared) {
				return true
			}
		}
		blocked = 0
		return intersect(commit.pairs, q.tablePairs)
	})
	if commit != nil {
		return &storage.LockHeld{Key: rows[blocked], Holder: commit.holder}
	}
	decided.CleanFor = min(decided.CleanFor, c.dirty.since(saved, c.cfg.Clock))
	if len(read.From) > 0 {
		for _, resource := range resources {
			read.From = append(read.From, xaTable(resource))
		}
	}
	return nil
}
