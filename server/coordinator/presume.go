package coordinator

import (
	"context"

	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// Presumed abort: a transaction in which nothing has been done has nothing to lose. So where the store writes in order, its begin is
// answered at once. If that is lost, with the process or with the lead, all that follows is refused, and whoever asks is told
// that there is no such transaction. That must stay true: a begin that is under way is found by all who ask here, and its id
// is reserved, so that no other transaction can ever have it.

// presume has a transaction begin whose begin is under way, if it has nothing to lose, and reports whether it did.
func (l *lane) presume() bool {
	r := &l.run
	next := r.folded.next
	if l.c.queue == nil || r.state.Exists() || !txn.MayBeLost(next) || !l.c.reserved(next.Global.ID) {
		return false
	}
	l.begun.Store(next)
	if l.c.queue.Enqueue(r.folded.batch, r.ended) != nil {
		l.begun.Store(nil)
		return false
	}
	return l.outcome(nil)
}

// beginEnded is told when a begin that nobody waited for is durable, or lost. What follows finds out which.
func (l *lane) beginEnded(error) {
	s := l.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	l.begun.Store(nil)
	if s.lanes[l.xid] == l { // else the coordinator has closed
		s.markIdle(l)
	}
}

// currentState returns a transaction as it stands, even if it has begun a moment ago.
func (c *Coordinator) currentState(ctx context.Context, x string) (storage.State, error) {
	var begun *storage.State
	if c.queue != nil {
		s := c.shard(x)
		s.mu.Lock()
		if l := s.lanes[x]; l != nil {
			begun = l.begun.Load()
		}
		s.mu.Unlock()
	}
	return c.loadAfter(ctx, x, begun)
}

// loadAfter loads a transaction whose begin may have been under way just before.
func (c *Coordinator) loadAfter(ctx context.Context, x string, begun *storage.State) (storage.State, error) {
	s, err := c.cfg.Store.Load(ctx, x)
	if err == nil && begun != nil && !s.Exists() {
		return *begun, nil
	}
	return s, err
}
