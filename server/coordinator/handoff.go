package coordinator

import (
	"time"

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
	locks, x := &l.c.locks, l.xid
	locks.committing.Store(x, nil)
	err := l.c.cfg.Store.Submit(l.run.folded.batch, func(err error) {
		locks.committing.Delete(x)
		l.applied(err)
	})
	if err != nil {
		locks.committing.Delete(x)
		return err
	}
	locks.mu.Lock()
	next := locks.queue.Released(x)
	locks.unlock()
	try(next)
	return nil
}

// releasing reports whether a row will be free once the commit of its holder is written.
func (w *lockWaits) releasing(held *storage.LockHeld) bool {
	_, is := w.committing.Load(held.Holder.XID)
	return is && !held.Holder.Shared
}

// handoffGrace covers a commit that is written between a request's look at the store and the handling of its conflict.
const handoffGrace = 20 * time.Millisecond

// awaitsHandoff reports whether a request has its turn at a row whose holder may be committing, and then extends its
// wait: it must not lose that turn because the sync is slow. The lock is held.
func (r *lockRequest) awaitsHandoff(held *storage.LockHeld, now int64) bool {
	if r.c.queue == nil || r.Holder != "" || r.Polls || r.Removed() || txn.RollingBack(held.Holder.Status) {
		return false
	}
	l, row := &r.c.locks, []storage.RowKey{held.Key}
	l.promoteOwners(row, 0)
	if !l.queue.Covers(r.XID, row) || r.graced && !l.releasing(held) {
		return false
	}
	r.graced, r.Until = true, max(r.Until, now+handoffGrace.Milliseconds())
	return true
}
