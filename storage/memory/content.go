package memory

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// content holds the data of a Store and its indexes. It is a separate type so that
// Restore can replace all of it at once. Store.mu guards it.
//
// It changes only by applying a batch, which is one atomic change of a transaction.
// A batch can also write notes, small key-value records such as accounts. A finished
// transaction leaves a tombstone, which keeps its outcome for a while.
type content struct {
	// live holds the unfinished transactions by id, sharded by shardOf. Even with a million transactions, a snapshot
	// can list one shard in about the time that a batch takes.
	live            [shardCount]map[int64]*txn
	locks           lockTable
	due             dueIndex
	idIndex         buckets // index by id, for Scan
	tombstones      tombstones
	notes           map[noteKey]string // copied on write, because snapshots share it
	idempotencyKeys idempotencyKeys
	usage           memoryUsage
	// lastID is the latest transaction or branch id ever seen, in the order of storage.LaterID.
	lastID int64
	clock  int64 // the highest Batch.At, which drives expiry
	// snapshot is the snapshot in progress, or nil. It is notified before each change of a transaction.
	snapshot *Snapshot

	globals, branches int64
	// prefetched receives the result of prefetch, so that the compiler cannot optimize its loads away.
	prefetched int
}

const shardCount = 256

// txn is a live (unfinished) transaction, with its links in the indexes.
type txn struct {
	state *storage.State // immutable; each batch replaces it

	// account is the memory account of the application that began the transaction.
	account *applicationUsage
	bytes   int64 // this transaction's share of account.bytes

	// dueAt is the time under which the due index lists the transaction, or 0.
	dueAt int64
	links [indexCount]neighbours
}

func newContent() *content {
	c := &content{
		locks: newLockTable(), due: dueIndex{newBuckets(byDue)}, idIndex: newBuckets(byID),
		tombstones: tombstones{cap: tombstoneCap}, usage: memoryUsage{byApplication: make(map[string]*applicationUsage)},
	}
	for i := range c.live {
		c.live[i] = make(map[int64]*txn)
	}
	return c
}

// shardOf returns the index of the shard for a transaction id.
func shardOf(id int64) int { return int(hashID(id) >> 56) } // The top 8 bits select one of the 256 shards.

// find returns the live transaction with the XID x, or nil. It also returns the transaction id contained in x, or 0 if
// x is malformed.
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

// check returns the errors of apply that depend on other batches: a revision mismatch, a finished transaction, or a
// lock conflict. It changes nothing. An unknown transaction is not an error, because the batch that begins it may still
// be waiting to be applied.
func (c *content) check(b *storage.Batch) error {
	t, id := c.find(b.XID)
	finished := t == nil && c.hasTombstone(id)
	changed := t != nil && t.state.Revision != b.Revision
	if finished || changed {
		return storage.ErrMoved
	}
	return c.checkLocks(t, b)
}

// checkLocks returns an error if a branch that b adds cannot lock its rows, because of a conflict or an invalid lock
// key. t is the transaction, or nil if it has not begun yet.
func (c *content) checkLocks(t *txn, b *storage.Batch) error {
	for i := range b.Add {
		branch := &b.Add[i]
		if !branch.Locked {
			continue
		}
		if !storage.HasFewRows(branch.ResourceID, branch.LockKey) { // Only a long lock key can exceed the limits.
			if err := storage.CheckRows(branch.ResourceID, branch.LockKey); err != nil {
				return fmt.Errorf("branch %d of %s: %w", branch.ID, b.XID, err)
			}
		}
		if c.locks.isBulk(branch) { // A branch with very many rows is stored and checked as a unit.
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

func (c *content) hasTombstone(id int64) bool { return c.tombstones.find(id) != protocol.StatusUnKnown }

// notBegun is the state of a transaction before its first batch. Like every state, it is immutable.
var notBegun storage.State

// apply applies b atomically, and reports it to hook, which may be nil. It runs all checks before it changes anything,
// so a refused batch leaves no trace.
func (c *content) apply(b *storage.Batch, hook finishHook) error {
	if isNotesOnly(b) {
		c.storeNotes(b.Notes)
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
	if err := c.idempotencyKeys.record(b); err != nil { // This must be the last check, because it also makes the first change.
		return err
	}

	if c.snapshot != nil {
		c.snapshot.saveState(id, t)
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
		c.idIndex.insert(t, bucketOf(id))
		c.globals++
	}
	c.branches += int64(len(next.Branches) - len(state.Branches))
	t.state = next
	c.usage.add(t, b)
	c.lock(t, b.Add)
	c.unlock(b, state.Branches)
	c.storeNotes(b.Notes)

	if b.Finish != nil {
		c.due.move(t, 0)
		c.idIndex.remove(t, bucketOf(id))
		delete(c.live[shardOf(id)], id)
		c.globals--
		c.usage.drop(t)
		c.tombstones.add(id, *b.Finish, c.clock)
		if hook != nil {
			hook.Finished(state, b)
		}
	} else {
		c.due.move(t, next.Global.DueAt)
		reportProgress(hook, state, b)
	}
	return nil
}

// reportProgress passes a batch that does not finish a transaction to hook, if hook is a storage.ProgressObserver.
func reportProgress(hook finishHook, before *storage.State, b *storage.Batch) {
	if o, ok := hook.(storage.ProgressObserver); ok {
		o.Progressed(before, b)
	}
}

// checkBegin validates a batch whose transaction is not live. Such a batch must begin a new transaction, with an id
// that no live transaction or tombstone has.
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

// lock acquires the row locks of a transaction's new branches.
func (c *content) lock(t *txn, branches []storage.Branch) {
	for i := range branches {
		if b := &branches[i]; b.Locked {
			c.locks.acquire(t, b)
		}
	}
}

// unlock releases the row locks of the branches that b unlocks or removes, or of all branches if b says so or finishes
// the transaction. It considers both the existing branches and the branches that b adds.
func (c *content) unlock(b *storage.Batch, existing []storage.Branch) {
	all := b.UnlockAll || b.Finish != nil
	if !all && len(b.Unlock)+len(b.Remove) == 0 {
		return
	}
	for _, branches := range [2][]storage.Branch{existing, b.Add} {
		for i := range branches {
			branch := &branches[i]
			if !branch.Locked {
				continue
			}
			if all || slices.Contains(b.Unlock, branch.ID) || slices.Contains(b.Remove, branch.ID) {
				c.locks.release(branch)
			}
		}
	}
}
