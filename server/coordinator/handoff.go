package coordinator

import (
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// A handoff lets the next writer of a row start early. Suppose that transaction A
// holds the row stock:1, and transaction B waits for it in the lock queue with a
// reservation, a request for the next turn on the row. While A's commit is still
// being written, B's reservation is already granted, and B runs its UPDATE during
// the fsync.
//
// This is safe because a reservation guarantees nothing. Registrations and lock
// queries still wait for the store, and run into the lock if the commit is lost.
//
// Below, a lane is the event queue of one transaction, and its Batch is the atomic
// change that it is about to write to the store.

// allowsHandoff reports whether the lane's Batch allows a handoff. It must be a commit, the lock queue must not be empty,
// and the store must write in order.
func (l *lane) allowsHandoff() bool {
	f := &l.run.folded
	// UnlockAll marks a Batch that releases all of the transaction's locks.
	return l.c.orderedStore != nil && f.batch.UnlockAll &&
		l.c.locks.queueLen.Load() > 0 && !txn.RollingBack(txn.Status(f.next))
}

// submitCommit submits a Batch for which allowsHandoff is true, and lets waiting reservations proceed. It must not read the
// lane after a successful Submit, because the callback may already have continued or recycled it.
func (l *lane) submitCommit() error {
	locks := &l.c.locks
	xid := l.xid
	locks.committing.Store(xid, nil)
	err := l.c.cfg.Store.Submit(l.run.folded.batch, func(err error) {
		locks.committing.Delete(xid)
		l.onApplied(err)
	})
	if err != nil {
		locks.committing.Delete(xid)
		return err
	}
	locks.step(lockqueue.Committing{XID: xid})
	return nil
}

// releasing reports whether held is an exclusive lock whose holder's commit is being written, so that the row is about
// to be free.
func (l *lockWaits) releasing(held *storage.LockHeld) bool {
	_, committing := l.committing.Load(held.Holder.XID)
	return committing && !held.Holder.Shared
}

// prepareHandoff returns the handoff state of the lock held. The queue needs it to
// handle a conflict: B's registration may run into A's old lock, and should then
// wait for A's write instead of failing. If the row's grant is on the fast path,
// which keeps uncontended requests outside of the queue, prepareHandoff first moves
// the grant to the queue. The caller must hold lockWaits.mu.
func (r *lockRequest) prepareHandoff(held *storage.LockHeld) lockqueue.Handoff {
	if r.c.orderedStore == nil || !r.MayAwaitHandoff(held) {
		return lockqueue.NoHandoff
	}
	r.c.locks.promoteOwners([]storage.RowKey{held.Key}, 0 /* n */)
	if r.c.locks.releasing(held) {
		return lockqueue.HandoffPending
	}
	return lockqueue.HandoffPossible
}
