package at

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// wantedLocks is the refusal of a single statement because of global locks, with the locks
// that it needs.
type wantedLocks struct {
	error
	xid, key string
}

func (w *wantedLocks) Unwrap() error { return w.error }

// awaitLocks makes attempts until one does not fail with a lock conflict or a
// deadlock in the database, at most for LockWait. It makes at least one. An attempt must be
// a local transaction of its own. In between it holds no local locks, and asks the
// coordinator for the global ones: ours answers when it is this statement's turn, others at
// once, so that they are asked again at ever longer intervals. After a deadlock of global
// transactions only the end of this one helps.
func (r *Resource) awaitLocks(ctx context.Context, attempt func() error) error {
	coordinator, waits := r.cfg.Coordinator.(rm.LockAwaiter)
	var wanted *wantedLocks
	again := func(err error) bool {
		return errors.Is(err, rm.ErrLockConflict) && !errors.Is(err, rm.ErrDeadlock) || r.db.deadlock(err)
	}
	err := r.poll(ctx, r.cfg.LockWait, "global locks", again, func(left time.Duration) error {
		for end := time.Now().Add(left); ; {
			if wanted == nil {
				err := attempt()
				if !waits || !again(err) || !errors.As(err, &wanted) || time.Until(end) <= 0 {
					return err
				}
			}
			err := coordinator.AwaitLocks(ctx, wanted.xid, protocol.TypeAT, r.id, wanted.key, time.Until(end))
			switch {
			case err == nil:
				wanted = nil
			case again(err):
				return wanted // which names the row
			default:
				return err
			}
		}
	})
	if errors.Is(err, rm.ErrLockConflict) && !errors.Is(err, rm.ErrDeadlock) {
		return r.starving(err)
	}
	return err
}

// starving adds the likely reason why a row did not become free. A statement that waits keeps its connection, as database/sql has no
// other way, and so the transaction that has the row may get none for its next statement.
func (r *Resource) starving(err error) error {
	db := r.users.Load()
	if db == nil {
		return err
	}
	if s := db.Stats(); s.MaxOpenConnections > 0 && s.InUse >= s.MaxOpenConnections {
		return fmt.Errorf("%w; all %d connections of the pool are in use, and the transaction that has the row may be waiting for one: "+
			"run no more transactions at once than SetMaxOpenConns allows connections", err, s.MaxOpenConnections)
	}
	return err
}

// holdLocks makes attempts for a caller that holds local locks meanwhile: it
// waits shortly, and not at all when the holder of the global lock rolls back,
// which may need the very rows that the caller holds. On SQLite the caller
// holds the whole file, so it never waits.
func (r *Resource) holdLocks(ctx context.Context, attempt func(left time.Duration) error) error {
	if !r.db.rowLocks {
		return attempt(0)
	}
	return r.poll(ctx, r.cfg.HoldWait, "global locks, with local locks held", func(err error) bool {
		var conflict *rm.LockConflict
		return errors.As(err, &conflict) && !conflict.FailFast
	}, attempt)
}

// poll repeats attempt while again says so of its error. An attempt is told how much
// time is left: for so long the coordinator may keep its request.
func (r *Resource) poll(ctx context.Context, wait time.Duration, what string, again func(error) bool, attempt func(left time.Duration) error) error {
	end := time.Now().Add(wait)
	for n := 0; ; n++ {
		interval := backoff.Delay(n, r.cfg.LockPoll, maxPollGrowth*r.cfg.LockPoll)
		left := time.Until(end)
		if left < interval {
			left = 0
		}
		err := attempt(left)
		if err == nil || !again(err) {
			return err
		}
		if time.Until(end) < interval {
			return fmt.Errorf("waited %v for %s: %w", wait, what, err)
		}
		select {
		case <-time.After(interval):
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w (last: %w)", what, ctx.Err(), err)
		}
	}
}
