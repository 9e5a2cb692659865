package coordinator

import (
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// While a commit is being written, the next writer of its rows already gets its reservation, and works in its database
// during the sync. A reservation promises nothing. Registrations and lock queries still wait for the store, and meet
// the lock if the commit is lost.

// handsOff reports whether the Batch is a commit that others may be waiting for, in a store that writes in order.
func (l *lane) handsOff() bool {
	f := &l.run.folded
	return l.c.queue != nil && f.batch.UnlockAll && l.c.locks.some.Load() > 0 && !txn.RollingBack(txn.Status(f.next))
}

// submitCommit submits such a Batch. The lane may have moved on by the time that Submit returns.
func (l *lane) submitCommit() error {
	locks := &l.c.locks
	x := l.xid
	locks.committing.Store(x, nil)
	err := l.c.cfg.Store.Submit(l.run.folded.batch, func(err error) {
		locks.committing.Delete(x)
		l.applied(err)
	})
	if err != nil {
		locks.committing.Delete(x)
		return err
	}
	locks.step(lockqueue.Committing{XID: x})
	return nil
}

// releasing reports whether a row will be free once the commit of its holder is written.
func (l *lockWaits) releasing(held *storage.LockHeld) bool {
	_, is := l.committing.Load(held.Holder.XID)
	return is && !held.Holder.Shared
}

// prepareHandoff returns what the queue must know of the commit of a lock's holder, and shows it the row's grant if that
// is on the fast path. The mutex is locked.
func (r *lockRequest) prepareHandoff(held *storage.LockHeld) lockqueue.Handoff {
	if r.c.queue == nil || !r.MayAwaitHandoff(held) {
		return lockqueue.NoHandoff
	}
	r.c.locks.promoteOwners([]storage.RowKey{held.Key}, 0)
	if r.c.locks.releasing(held) {
		return lockqueue.HandoffPending
	}
	return lockqueue.HandoffPossible
}
