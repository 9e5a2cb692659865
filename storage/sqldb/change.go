package sqldb

import (
	"cmp"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// change is what a group writes, each list in the order of its keys, so that
// several nodes take the database's locks in one order.
type change struct {
	// begun are new transactions, moved those whose row in global_table differs,
	// touched others that differ.
	begun, moved, touched []*record
	// ended are the transactions that finish.
	ended []ended
	added []branchRow
	other []branchRow // changed in branch_table
	held  []branchRow // that hold their locks again, or do not any more
	gone  []int64     // ids of branches
	taken []lockRow
	// unlocked are the transactions that hold no lock any more, unlockedBranches the
	// branches of others that do not.
	unlocked         []string
	unlockedBranches []int64
	// turned are the transactions that begin to roll back: Java marks their locks.
	turned []string
	// frees and marks are the branches whose locks go, and whose locks are marked, in parts for a statement each, where that concerns
	// very many rows.
	frees, marks [][]int64
	ids          map[int64]int64 // by worker
	notes        []storage.Note
}

type ended struct {
	xid string
	id  int64
	storage.Tombstone
	// lived: it is in global_table.
	lived bool
}

// branchRow is a branch with what its rows say of its transaction.
type branchRow struct {
	*storage.Branch
	xid     string
	id      int64
	created int64
}

// lockRow is a row lock.
type lockRow struct {
	row    storage.RowKey
	xid    string
	id     int64
	branch int64
	rolls  bool
}

// rowOwner is a row and who counts it as locked. Two transactions may: see locksOf.
type rowOwner struct {
	row storage.RowKey
	xid string
}

func rowOwnerOrder(a, b rowOwner) int {
	return cmp.Or(cmp.Compare(a.row, b.row), cmp.Compare(a.xid, b.xid))
}

// change compares what was with what is.
func (g *group) change() *change {
	c := &change{ids: make(map[int64]int64)}
	was, is := make(map[rowOwner]lockRow), make(map[rowOwner]lockRow)
	for _, x := range slices.Sorted(maps.Keys(g.after)) {
		before, after := g.before[x], g.after[x]
		if before == nil {
			before = &record{}
		}
		c.transaction(g, x, before, after)
		c.branches(x, before, after)
		g.locksOf(was, x, before, g.found)
		if !after.Finished() {
			g.locksOf(is, x, after, g.holders)
		}
	}
	c.locks(was, is, g.untouched)
	for i, b := range g.batches {
		if g.results[i] == nil {
			c.usedIDs(b)
			c.notes = append(c.notes, b.Notes...)
		}
	}
	slices.SortFunc(c.added, branchOrder)
	slices.SortFunc(c.other, branchOrder)
	slices.SortFunc(c.held, branchOrder)
	slices.Sort(c.gone)
	return c
}

func branchOrder(a, b branchRow) int { return cmp.Compare(a.ID, b.ID) }

func (c *change) transaction(g *group, x string, before, after *record) {
	switch {
	case after.Finished():
		c.ended = append(c.ended, ended{
			xid: x, id: after.Global.ID, Tombstone: g.tombstone(x), lived: before.Exists(),
		})
	case !before.Exists():
		c.begun = append(c.begun, after)
	case before.overwritten == protocol.StatusUnKnown && sameRow(&before.Global, &after.Global):
		c.touched = append(c.touched, after)
	default:
		was := before.Global
		was.Status = after.Global.Status
		after.statusOnly = sameRow(&was, &after.Global)
		c.moved = append(c.moved, after)
	}
	if shared.Rolls(after.Global.Status) && !shared.Rolls(before.Global.Status) {
		c.turned = append(c.turned, x)
	}
}

// sameRow reports whether global_table has the same of both.
func sameRow(a, b *storage.Global) bool {
	return a.Status == b.Status && a.ApplicationID == b.ApplicationID && a.Group == b.Group && a.Name == b.Name &&
		a.TimeoutMillis == b.TimeoutMillis && a.BeganAt == b.BeganAt && a.Labels == b.Labels
}

// tombstone is what the last Batch of a finished transaction leaves.
func (g *group) tombstone(x string) storage.Tombstone {
	for i := len(g.batches) - 1; ; i-- {
		if b := g.batches[i]; b.XID == x && g.results[i] == nil && b.Finish != nil {
			return *b.Finish
		}
	}
}

func (c *change) branches(x string, before, after *record) {
	old := before.Branches // those that stay keep their order, and new ones follow them
	after.freed = !slices.ContainsFunc(after.Branches, func(b storage.Branch) bool { return b.Locked })
	for i := range after.Branches {
		b := &after.Branches[i]
		row := func() branchRow { return branchRow{b, x, after.Global.ID, after.created[b.ID]} }
		for len(old) > 0 && old[0].ID != b.ID {
			c.gone, old = append(c.gone, old[0].ID), old[1:]
		}
		if len(old) == 0 {
			c.added = append(c.added, row())
			continue
		}
		was := &old[0]
		old = old[1:]
		if was.Status != b.Status || was.ApplicationData != b.ApplicationData {
			c.other = append(c.other, row())
		}
		if !after.freed && (before.freed || was.Locked != b.Locked) {
			c.held = append(c.held, row())
		}
	}
	for i := range old {
		c.gone = append(c.gone, old[i].ID)
	}
}

// locksOf adds the row locks of a transaction to rows. Of the rows that the group wants holders has the holders: a transaction may believe
// to have locked one that a Java coordinator has released, and perhaps locked for another one.
func (g *group) locksOf(rows map[rowOwner]lockRow, x string, r *record, holders map[storage.RowKey]holder) {
	for row, branch := range g.held(&r.State) {
		if _, wanted := g.wantedRows[row]; !wanted || holders[row].xid == x {
			rows[rowOwner{row, x}] = lockRow{row: row, xid: x, id: r.Global.ID, branch: branch, rolls: shared.Rolls(r.Global.Status)}
		}
	}
}

// locks finds out who lets go of rows, and which rows are locked anew. A row that
// passes to another branch is both.
func (c *change) locks(was, is map[rowOwner]lockRow, untouched map[string]int) {
	keeps := make(map[string]bool)
	for _, row := range is {
		keeps[row.xid] = true
	}
	ends, branches := make(map[string]struct{}), make(map[int64]struct{})
	for _, e := range c.ended {
		ends[e.xid] = struct{}{} // with what Java may have locked for it meanwhile
	}
	for key, row := range was {
		now, held := is[key]
		switch {
		case held && now.branch == row.branch:
		case keeps[row.xid] || untouched[row.xid] > 0:
			branches[row.branch] = struct{}{}
		default:
			ends[row.xid] = struct{}{}
		}
	}
	c.frees = inParts(was, func(row lockRow) bool {
		_, all := ends[row.xid]
		_, one := branches[row.branch]
		return all || one
	})
	if c.marks = inParts(was, func(row lockRow) bool { return slices.Contains(c.turned, row.xid) }); c.marks != nil {
		c.turned = nil
	}
	for _, key := range slices.SortedFunc(maps.Keys(is), rowOwnerOrder) {
		now := is[key]
		old, held := was[key]
		_, released := branches[old.branch]
		if !held || released || old.branch != now.branch {
			c.taken = append(c.taken, now)
		}
	}
	c.unlocked, c.unlockedBranches = slices.Sorted(maps.Keys(ends)), slices.Sorted(maps.Keys(branches))
}

// timeLimit is how long the SQL transaction may take: a transaction that has locked very many rows, in several steps that were each in time,
// must be able to end.
func (c *change) timeLimit(timeout time.Duration) time.Duration {
	return time.Duration(1+len(c.frees)+len(c.marks)) * timeout
}

// manyRows is for how many row locks a statement that frees or marks them is long enough.
const manyRows = 10_000

// inParts lists the branches that hold the rows which pick names, in parts with about manyRows of these; nil if there are fewer.
func inParts(rows map[rowOwner]lockRow, pick func(lockRow) bool) (parts [][]int64) {
	if len(rows) <= manyRows {
		return nil
	}
	held, all := make(map[int64]int), 0 // by branch
	for _, row := range rows {
		if pick(row) {
			held[row.branch]++
			all++
		}
	}
	if all <= manyRows {
		return nil
	}
	size := manyRows // of the last part
	for _, id := range slices.Sorted(maps.Keys(held)) {
		if size >= manyRows {
			parts, size = append(parts, nil), 0
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], id)
		size += held[id]
	}
	return parts
}

// usedIDs notes the ids that b uses for the first time.
func (c *change) usedIDs(b *storage.Batch) {
	use := func(id int64) {
		worker := id >> storage.SequenceBits
		if last, known := c.ids[worker]; !known || storage.LaterID(last, id) == id {
			c.ids[worker] = id
		}
	}
	if b.Revision == 0 && b.Global != nil {
		use(b.Global.ID)
	}
	for i := range b.Add {
		use(b.Add[i].ID)
	}
}

// stockFingerprint is the fingerprint of what stands in the stock tables. When it is another
// one than this program left, another program has written.
func (r *record) stockFingerprint() int64 {
	h := fnv.New64a()
	text := strconv.AppendInt(nil, int64(r.Global.Status), 10)
	for i := range r.Branches {
		b := &r.Branches[i]
		h.Write(text)
		text = strconv.AppendInt(append(text[:0], ' '), b.ID, 10)
		text = strconv.AppendInt(append(text, ':'), int64(b.Status), 10)
		text = append(append(text, ':'), b.ApplicationData...)
	}
	h.Write(text)
	return int64(h.Sum64())
}
