package coordinator

import (
	"context"

	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// Presumed abort: a transaction that has done no work yet has nothing to lose in a crash. So if the store writes in
// order, the coordinator replies to a begin before it is durable.
//
// If the begin is lost, in a crash or a change of leader, all later requests of the transaction are refused, and status
// queries report that it does not exist. That report must never turn out to be wrong. Two rules ensure this:
//   - Every read on this node sees a begin that is still being written (see currentState).
//   - The id is durably reserved first (see ids), so that no other transaction can ever get it.

// acknowledgeBeginEarly applies presumed abort to the lane's Batch. A lane is the
// event queue of one transaction, and its Batch is the atomic change that it is
// about to write. If that Batch begins a transaction that may be lost,
// acknowledgeBeginEarly queues the write, and sends the replies without waiting for
// it. It returns false if the Batch must be submitted normally.
func (l *lane) acknowledgeBeginEarly() bool {
	r := &l.run
	next := r.folded.next
	isBegin := !r.state.Exists()
	if l.c.orderedStore == nil || !isBegin || !txn.MayBeLost(next) {
		return false
	}
	l.begun.Store(next)
	if err := l.c.orderedStore.Enqueue(r.folded.batch, r.onBeginWritten); err != nil {
		l.begun.Store(nil)
		return false
	}
	return l.handleStoreResult(nil) // continue as if the write had succeeded, which sends the replies
}

// onBeginWritten is the store's callback for a begin that acknowledgeBeginEarly has queued. It ignores the error: if
// the begin was lost, the transaction's next request finds that out from the store.
func (l *lane) onBeginWritten(error) {
	s := l.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	l.begun.Store(nil)
	if s.lanes[l.xid] == l { // otherwise Close has already removed the lane
		s.markIdle(l)
	}
}

// currentState loads a transaction. Unlike Store.Load, it also finds a transaction whose begin is acknowledged but not
// yet durable.
func (c *Coordinator) currentState(ctx context.Context, xid string) (storage.State, error) {
	var begun *storage.State
	if c.orderedStore != nil {
		s := c.shard(xid)
		s.mu.Lock()
		if l := s.lanes[xid]; l != nil {
			begun = l.begun.Load()
		}
		s.mu.Unlock()
	}
	return c.loadOrBegun(ctx, xid, begun)
}

// loadOrBegun loads a transaction, and falls back to begun if the store does not have it yet. The caller must read begun
// from the lane before the load, or it could miss a begin that becomes durable in between.
func (c *Coordinator) loadOrBegun(ctx context.Context, xid string, begun *storage.State) (storage.State, error) {
	s, err := c.cfg.Store.Load(ctx, xid)
	if err == nil && begun != nil && !s.Exists() {
		return *begun, nil
	}
	return s, err
}
