package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// A poller is a caller that asks for its rows again and again, as Seata's clients do. It has locked them in the database
// while it asks, so it is answered at once. This file lets it take turns with the callers that queue; see "Waiting for
// locks" in docs/internals.md. Only the order of writers depends on it, never their exclusion.

const (
	// placeWindow is how long a place outlasts a refusal. Between two polls, all other pollers have the row in the database.
	placeWindow = 2 * lockRetryWindow
	// maxKeptPlace bounds how long a poller holds up those behind it. Then it goes to the end of the queue, before their
	// default wait is over.
	maxKeptPlace = 2 * time.Second
)

// standIn waits for a row on behalf of a poller, and then reserves it until the poller comes back.
type standIn struct{ lockRequest }

func (s *standIn) try() {
	s.c.query(func(ctx context.Context) {
		if held := lockHeld(s.c.cfg.Store.CheckLocks(ctx, s.XID, s.Rows)); held != nil {
			s.onConflict(held)
		} else { // an error of the store is for the poller to meet
			s.grant(lockRetryWindow)
		}
	})
}

func (*standIn) refuse(*storage.LockHeld, string) {}

// keepPlace follows the refusal of a poller. Overlapping sharers, and writers that hand the row on, would never leave it
// free. The lock is held.
func (r *lockRequest) keepPlace(held *storage.LockHeld, now int64) []*lockqueue.Waiter {
	l := &r.c.locks
	if w := l.queue.PlaceOf(r.XID, held.Key); w != nil {
		w.Until = min(now+placeWindow.Milliseconds(), w.Since+maxKeptPlace.Milliseconds())
		return l.queue.Polled(w, !isReservation(held), now)
	}
	if l.closed || !held.Holder.Shared && !(r.Yields && l.queue.Contested(held.Key)) {
		return nil
	}
	l.reservedAt.Store(now) // or registrations that do not wait would not look at the queue
	s := &standIn{lockRequest{c: r.c}}
	s.XID, s.Rows, s.Polls, s.Place, s.asker = r.XID, []storage.RowKey{held.Key}, true, new(lockqueue.Place), s
	s.waitFor(placeWindow.Milliseconds())
	return s.enqueue()
}

// endsByItself reports whether a conflict is only about a poller's turn. That passes whatever the transactions do, so it
// is no part of a deadlock. The lock is held.
func (r *lockRequest) endsByItself(held *storage.LockHeld) bool {
	keepsRow := func(w *lockqueue.Waiter) bool { return w.Polls && slices.Contains(w.Rows, held.Key) }
	return isReservation(held) && (r.Polls || len(r.c.locks.queue.Of(held.Holder.XID, keepsRow)) > 0)
}

// readsHotRow reports whether a poller that has found its rows free keeps them until it registers. It has them in the
// database by SELECT … FOR UPDATE, so nobody else could use a turn. Only one does so at a time, or readers that never
// register could starve the queue.
func (r *lockRequest) readsHotRow() bool {
	l := &r.c.locks
	l.mu.Lock()
	defer l.mu.Unlock()
	hot := func(row storage.RowKey) bool { return l.hot.current[row] != nil || l.queue.Contested(row) }
	return slices.ContainsFunc(r.Rows, hot) && !slices.ContainsFunc(r.Rows, l.queue.KeptForReader)
}

// awaitPasser reports whether a poller has taken a row during the turn of this request. An autocommit statement then
// waits for its commit with the row locked in the database: if it let go, the next poller would pass it, too. The lock is
// held.
func (r *lockRequest) awaitPasser(held *storage.LockHeld, now int64) bool {
	if r.Holder != "" || r.Polls || r.Removed() || !r.c.locks.queue.Passed(r.XID, held.Key) {
		return false
	}
	if txn.RollingBack(held.Holder.Status) {
		r.Until = 0
	} else if r.Since == 0 && !r.holds {
		r.Since, r.Until = now, now+lockRetryWindow.Milliseconds()
	}
	return true
}
