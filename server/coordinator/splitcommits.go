package coordinator

import (
	"hash/maphash"
	"math"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// splitCommits records the commits of which a query may have seen only a part, which is called a fractured read. For
// example, a transfer debits account 1 in one branch, and credits account 2 in another. A sum in between sees only values
// that will commit, and is wrong all the same.
//
// An entry pairs a row that one branch has changed with a table that another branch has changed. The second branch is
// known only by its table, because it may insert a row that the query would have found. An order that changes stock in one
// branch and a wallet in another therefore disturbs only the queries that join these tables.
type splitCommits struct {
	releaseTimes
	// recent is a ring of the latest changes by such commits, and next is its write position. Both are guarded by mu.
	recent []branchChange
	next   int
}

// branchChange records that a branch has changed a row.
type branchChange struct {
	transaction, branch, resource, table, row uint64
	committedAt                               time.Time
}

// noteBranch adds the changes of b to recent.
func (c *splitCommits) noteBranch(transaction int64, b *storage.Branch, now time.Time) {
	if ext.LocksOnly(b.ApplicationData) || b.Status == protocol.BranchPhaseOneFailed {
		return
	}
	resource := maphash.String(dirtySeed, b.ResourceID)
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = storage.EachRowAt(b.LockKey, func(table, pk string, offset int) error { // The store has accepted the lock key.
		c.addRecent(branchChange{uint64(transaction), uint64(b.ID), resource, maphash.String(dirtySeed, table), changeHash(b, table, pk, offset), now})
		return nil
	})
}

// addRecent must be called with mu held.
func (c *splitCommits) addRecent(change branchChange) {
	if c.next == len(c.recent) {
		c.recent = append(c.recent, branchChange{})
	}
	c.recent[c.next] = change
	c.next = (c.next + 1) % releasesPerGeneration
}

// noteXACommit records that the XA branch b has committed, later than its transaction's changes of the rows.
func (c *splitCommits) noteXACommit(transaction int64, b *storage.Branch, rows []uint64, clock func() time.Time) {
	if len(rows) == 0 {
		return
	}
	table := xaTable(b.ResourceID)
	c.note(appendPairs(nil, rows, table), clock)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addRecent(branchChange{
		transaction: uint64(transaction), branch: uint64(b.ID), committedAt: clock(),
		resource: maphash.String(dirtySeed, b.ResourceID), table: maphash.String(dirtySeed, table),
	})
}

// missesBranch computes ext.ReadChecked.MissesBranch.
func (c *splitCommits) missesBranch(rows []uint64, resources []string, read ext.CheckRead, began time.Time) bool {
	ids := map[uint64]bool{} // Transactions and branches get their ids from one sequence.
	for _, pair := range read.Branches {
		ids[pair[0]] = true
		ids[pair[1]] = true
	}
	slices.Sort(rows)
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.recent, func(change branchChange) bool {
		if change.committedAt.Before(began) || !ids[change.transaction] || ids[change.branch] {
			return false
		}
		_, wasRead := slices.BinarySearch(rows, change.row)
		return (wasRead || hasHash(read.From, change.table)) && hasHash(resources, change.resource)
	})
}

// completeSince reports whether recent has every change that was committed at t or later.
func (c *splitCommits) completeSince(t time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.horizon.Before(t) && (c.next == len(c.recent) || c.recent[c.next].committedAt.Before(t))
}

func hasHash(names []string, hash uint64) bool {
	return slices.ContainsFunc(names, func(name string) bool { return maphash.String(dirtySeed, name) == hash })
}

// noteCommit must be called before the commit of s releases its rows.
func (c *splitCommits) noteCommit(s *storage.State, clock func() time.Time) {
	if len(s.Branches) < 2 {
		return
	}
	// writers maps each table to the index of the branch that has changed it, or to several.
	const several = -1
	writers := map[string]int{}
	for i := range s.Branches {
		if b := &s.Branches[i]; !ext.LocksOnly(b.ApplicationData) {
			_ = storage.EachRow(b.LockKey, func(table, _ string) error { // The store has accepted the lock key.
				if writer, found := writers[table]; !found {
					writers[table] = i
				} else if writer != i {
					writers[table] = several
				}
				return nil
			})
		}
	}

	rows, pairs := make([]uint64, 0, 16), make([]uint64, 0, 64)
	for i := range s.Branches {
		rows = appendChangedRows(rows[:0], &s.Branches[i])
		c.noteBranch(s.Global.ID, &s.Branches[i], clock())
		for table, writer := range writers {
			if writer == i {
				continue
			}
			if len(pairs)+len(rows) > releasesPerGeneration {
				c.noteAll(clock)
				return
			}
			pairs = appendPairs(pairs, rows, table)
		}
	}
	c.note(pairs, clock)
}

func appendPairs(pairs, rows []uint64, table string) []uint64 {
	hash := maphash.String(dirtySeed, table)
	for _, row := range rows {
		pairs = append(pairs, row^hash)
	}
	return pairs
}

// wholeFor returns the time since the last commit that could fracture a query of the tables that has read the rows. It
// is at least a microsecond.
func (c *splitCommits) wholeFor(rows []uint64, tables []string, clock func() time.Time) time.Duration {
	shortest := time.Duration(math.MaxInt64)
	var pairs []uint64
	for _, table := range tables {
		pairs = appendPairs(pairs[:0], rows, table)
		shortest = min(shortest, c.since(pairs, clock))
	}
	return max(shortest, time.Microsecond)
}
