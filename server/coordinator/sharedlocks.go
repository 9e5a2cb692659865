package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/storage"
)

// maxSharedKey caps a lock key with shared rows. The store keeps longer ones as a whole, which it cannot share.
const maxSharedKey = 32 << 10

// sharedPrefix returns how much of a shared prefix of n bytes is granted. In any doubt that is 0: exclusive locks.
func (c *Coordinator) sharedPrefix(lockKey string, n int) int {
	if n == 0 || n > len(lockKey) || len(lockKey) >= maxSharedKey || !storage.SharesLocks(c.cfg.Store) {
		return 0
	}
	return n
}

// sharingQuery answers ext.AskSharing.
func (c *Coordinator) sharingQuery(reply Replier) {
	var head map[string]string
	if storage.SharesLocks(c.cfg.Store) {
		head = ext.OpAskSharing.Confirm(nil)
	}
	reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK(), Lockable: true}, head)
}

// share marks the rows that the lock key names only within its shared prefix.
func (r *lockRequest) share(prefix int) {
	if prefix == 0 {
		return
	}
	r.Shared = make(map[storage.RowKey]bool)
	_ = storage.EachRowAt(r.lockKey, func(table, pk string, offset int) error { // the store reports a bad key
		r.Shared[storage.NewRowKey(r.resource, table, pk)] = offset < prefix
		return nil
	})
}

// checkLocks returns the conflict that a registration of the same rows would meet in the store.
func (r *reservation) checkLocks(ctx context.Context) error {
	if r.Shared == nil && r.c.queue == nil {
		return r.c.cfg.Store.CheckLocks(ctx, r.m.XID, r.Rows)
	}
	for i, row := range r.Rows { // a store that shares locks, or writes in order, is in memory
		err := r.c.cfg.Store.CheckLocks(ctx, r.m.XID, r.Rows[i:i+1])
		if held := lockHeld(err); held != nil && (held.Holder.Shared && r.Shared[row] || r.c.locks.releasing(held)) {
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// maxKeptPlace bounds how long a polling caller holds up the sharers behind it. Then it goes to the end of the queue,
// before their default wait is over.
const maxKeptPlace = 2 * time.Second

// keepPlace queues a lock query on behalf of a caller that polls, as Java's do, until it stops asking. Otherwise
// overlapping sharers would never leave the row free.
func (r *lockRequest) keepPlace() {
	l, now, window := &r.c.locks, r.c.nowMillis(), lockRetryWindow.Milliseconds()
	l.mu.Lock()
	kept := l.queue.Of(r.XID, func(w *lockqueue.Waiter) bool {
		return w.Holder == "" && w.Until != 0 && slices.Contains(w.Rows, r.waitedAt)
	})
	for _, w := range kept {
		w.Until = max(w.Until, min(now+window, w.Since+maxKeptPlace.Milliseconds()))
	}
	l.mu.Unlock()
	if len(kept) == 0 {
		q := &lockQuestion{
			lockRequest: lockRequest{c: r.c, resource: r.resource, lockKey: r.lockKey},
			standIn:     true, reply: func(protocol.Message, map[string]string) {},
		}
		q.XID, q.asker = r.XID, q
		q.waitFor(window)
		q.start(true)
	}
}
