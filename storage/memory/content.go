package memory

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// content is what a store holds, with its indexes. It has no lock of its own.
type content struct {
	// live holds the transactions by id, sharded by shardOf: a shard of a
	// million transactions is small enough to be listed within a batch's time.
	live            [shardCount]map[int64]*txn
	locks           lockTable
	due             dueIndex
	order           buckets // by id
	tombstones      tombstones
	notes           map[note]string // replaced, never changed
	idempotencyKeys idempotencyKeys
	holdings        memoryUsage
	lastID          int64
	clock           int64 // the highest Batch.At
	// snapshot, when not nil, is told of every change.
	snapshot *Snapshot

	globals, branches int64
	// prefetched keeps the compiler from dropping the loads of prefetch.
	prefetched int
}

const shardCount = 256

// txn is a live transaction with its places in the indexes.
type txn struct {
	state *storage.State // replaced, never changed

	holder *holding
	bytes  int64 // of the holder's

	dueAt  int64
	beside [indexes]neighbours
}

func newContent() *content {
	c := &content{
		locks: newLockTable(), due: dueIndex{newBuckets(byDue)}, order: newBuckets(byID),
		tombstones: tombstones{cap: tombstoneCap}, holdings: memoryUsage{of: make(map[string]*holding)},
	}
	for i := range c.live {
		c.live[i] = make(map[int64]*txn)
	}
	return c
}

// shardOf is the index of the shard for a transaction id.
func shardOf(id int64) int { return int(hashID(id) >> 56) }

// find returns the live transaction, or nil, and the id in its XID, or 0 when
// the XID has none.
func (c *content) find(x string) (*txn, int64) {
	id := xid.ID(x)
	if t := c.live[shardOf(id)][id]; t != nil && t.state.XID == x {
		return t, id
	}
	if _, _, err := xid.Parse(x); err != nil {
		return nil, 0
	}
	return nil, id
}

// check reports what apply would, as far as it depends on other batches. A transaction that is not there may begin with
// a batch that is still on its way.
func (c *content) check(b *storage.Batch) error {
	t, id := c.find(b.XID)
	if t == nil && c.hasTombstone(id) || t != nil && t.state.Revision != b.Revision {
		return storage.ErrMoved
	}
	return c.checkLocks(t, b)
}

// checkLocks reports why the branches that b adds to t, which is nil before it begins, cannot have the rows that they
// lock.
func (c *content) checkLocks(t *txn, b *storage.Batch) error {
	for i := range b.Add {
		branch := &b.Add[i]
		if !branch.Locked {
			continue
		}
		if !storage.HasFewRows(branch.ResourceID, branch.LockKey) {
			if err := storage.CheckRows(branch.ResourceID, branch.LockKey); err != nil {
				return fmt.Errorf("branch %d of %s: %w", branch.ID, b.XID, err)
			}
		}
		if c.locks.isBulk(branch) {
			if err := c.locks.conflictOfBulk(t, branch); err != nil {
				return err
			}
			continue
		}
		err := storage.EachRowAt(branch.LockKey, func(name, pk string, offset int) error {
			group, shared := branch.SharedAt(offset)
			return c.locks.conflict(t, branch.ResourceID, name, pk, group, shared)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// hasTombstone reports whether id has a tombstone. An id later than all that were ever seen has none.
func (c *content) hasTombstone(id int64) bool {
	return storage.LaterID(c.lastID, id) == c.lastID && c.tombstones.find(id) != 0
}

// notBegun is the state before a first batch. Like every state, it is never changed.
var notBegun storage.State

// apply checks everything that can be refused before it changes anything.
func (c *content) apply(b *storage.Batch, hook finishHook) error {
	if isNotes(b) {
		c.keepNotes(b.Notes)
		reportProgress(hook, &notBegun, b)
		return nil
	}
	t, id := c.find(b.XID)
	state := &notBegun
	if t != nil {
		state = t.state
	} else if err := c.checkBegin(b, id); err != nil {
		return err
	}
	next, err := state.After(b)
	if err != nil {
		return err
	}
	if err := c.checkLocks(t, b); err != nil {
		return err
	}
	if err := c.idempotencyKeys.take(b); err != nil { // the last check, as it is also the first change
		return err
	}

	if c.snapshot != nil {
		c.snapshot.keep(id, t)
	}
	c.lastID = storage.LaterID(c.lastID, next.Global.ID)
	for i := range b.Add {
		c.lastID = storage.LaterID(c.lastID, b.Add[i].ID)
	}
	if b.At > c.clock {
		c.clock = b.At
		c.tombstones.expire(c.clock)
		c.idempotencyKeys.expire(c.clock)
	}
	if t == nil {
		t = &txn{}
		c.live[shardOf(id)][id] = t
		c.order.insert(t, id/idWidth)
		c.globals++
	}
	c.branches += int64(len(next.Branches) - len(state.Branches))
	t.state = next
	c.holdings.add(t, b)
	c.lock(t, b.Add)
	c.unlock(b, state.Branches)
	c.keepNotes(b.Notes)
	if b.Finish != nil {
		c.due.move(t, 0)
		c.order.remove(t, id/idWidth)
		delete(c.live[shardOf(id)], id)
		c.globals--
		c.holdings.drop(t)
		c.tombstones.add(id, *b.Finish)
		if hook != nil {
			hook.Finished(state, b)
		}
	} else {
		c.due.move(t, next.Global.DueAt)
		reportProgress(hook, state, b)
	}
	return nil
}

func reportProgress(hook finishHook, before *storage.State, b *storage.Batch) {
	if o, ok := hook.(storage.ProgressObserver); ok {
		o.Progressed(before, b)
	}
}

// checkBegin refuses a batch for a transaction that does not live, unless it
// begins a new one under an id of its own.
func (c *content) checkBegin(b *storage.Batch, id int64) error {
	if b.Revision != 0 {
		return storage.ErrMoved
	}
	if b.Global == nil || id == 0 || id != b.Global.ID {
		return fmt.Errorf("%w: %q does not begin a transaction: want a global record with the id that ends the XID", storage.ErrInvalidBatch, b.XID)
	}
	if other := c.live[shardOf(id)][id]; other != nil {
		return fmt.Errorf("%w: the id of %s belongs to %s: two coordinators use one identity", storage.ErrInvalidBatch, b.XID, other.state.XID)
	}
	if c.hasTombstone(id) {
		return storage.ErrMoved
	}
	return nil
}

// lock takes the rows of new branches of a transaction.
func (c *content) lock(t *txn, branches []storage.Branch) {
	for i := range branches {
		if b := &branches[i]; b.Locked {
			c.locks.acquire(t, b)
		}
	}
}

// unlock gives back the rows that b lets go, which the transaction's branches had, or those that b has added.
func (c *content) unlock(b *storage.Batch, had []storage.Branch) {
	all := b.UnlockAll || b.Finish != nil
	if !all && len(b.Unlock)+len(b.Remove) == 0 {
		return
	}
	for _, branches := range [2][]storage.Branch{had, b.Add} {
		for i := range branches {
			branch := &branches[i]
			if branch.Locked && (all || slices.Contains(b.Unlock, branch.ID) || slices.Contains(b.Remove, branch.ID)) {
				c.locks.release(branch)
			}
		}
	}
}
