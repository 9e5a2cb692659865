package rowlock

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// This file has the waits of a statement that has not locked its rows in the database. It does not block their holder's
// rollback, so it may wait until its deadline, and not only for HoldWait. The argument keepsLocks marks the exception:
// a transaction that has SQLite's write lock, or whose plain reads lock, as under InnoDB's SERIALIZABLE.

// maxBlockingWait limits the wait of a transaction whose database locks the holder may need.
const maxBlockingWait = time.Second

// AcquireUnlocked reserves and acquires rows that the transaction has not locked in the database.
func (l *Locker) AcquireUnlocked(ctx context.Context, keys lockkey.Set, keepsLocks bool) error {
	if keys.Empty() {
		return nil
	}
	reserve := l.TryReserve
	if l.QueuesInPlace() && !keepsLocks {
		reserve = l.Queue
	}
	if err := reserve(ctx, keys); err != nil {
		return err
	}
	register := l.lockRequest(keys)
	return l.pollUnlocked(ctx, keys, keepsLocks, func(ctx context.Context) error { return register(ctx, 0) })
}

// AwaitDecided waits until no other global transaction holds the rows, without locking them. It ignores holders that
// share a row in the same way as keys.
func (l *Locker) AwaitDecided(ctx context.Context, keys lockkey.Set, keepsLocks bool) error {
	var cursor int64
	return l.pollUnlocked(ctx, keys, keepsLocks, func(ctx context.Context) error { return l.checkDecided(ctx, keys, &cursor) })
}

// CheckDecided is like AwaitDecided, but returns a lock conflict instead of waiting.
func (l *Locker) CheckDecided(ctx context.Context, keys lockkey.Set) error {
	return l.checkDecided(ctx, keys, new(int64))
}

// CheckFree is like CheckDecided, but also reports a row that another transaction has only locked.
func (l *Locker) CheckFree(ctx context.Context, keys lockkey.Set) error {
	if keys.Empty() || keys.HasShared() { // A lock query has no shared mode.
		return l.CheckDecided(ctx, keys)
	}
	return l.source.Coordinator.CheckLocks(ctx, l.Owner(ctx), protocol.TypeAT, l.source.ResourceID, keys.String())
}

// checkDecided sends one ext.CheckDecided. It stores the cursor of the first response.
func (l *Locker) checkDecided(ctx context.Context, keys lockkey.Set, cursor *int64) error {
	if keys.Empty() {
		return nil
	}
	query := ext.CheckDecided{Cursor: *cursor, Shared: keys.SharedBytes(), Groups: keys.Groups()}
	decided, err := l.source.Optional.DecisionChecker.CheckDecided(ctx, l.xid(), l.source.ResourceID, keys.String(), query)
	*cursor = cmp.Or(*cursor, decided.Cursor)
	return err
}

// pollUnlocked calls ask until it meets no lock conflict, or the statement's deadline passes. A transaction that can wait
// outside of the database gets a *Taken instead.
func (l *Locker) pollUnlocked(ctx context.Context, keys lockkey.Set, keepsLocks bool, ask func(context.Context) error) error {
	err := ask(ctx)
	if !CanWait(err) {
		return err
	}
	if l.tx.Implicit() || (keepsLocks && l.MayWait()) {
		return &Taken{Conflict: err, XID: l.xid(), Keys: keys}
	}
	changed := l.journal.Keys().Members()
	blocksHolder := keepsLocks || !keys.Filter(func(row lockkey.Row) bool { return changed[row] }).Empty()
	wait := time.Until(l.deadline)
	if blocksHolder {
		wait = min(wait, maxBlockingWait)
	}
	poller := sidepool.Poller{
		For:      "global locks",
		Wait:     wait,
		Interval: l.source.LockPoll,
		Retry: func(err error) bool {
			conflict, ok := errors.AsType[*rm.LockConflict](err)
			blocksRollback := ok && conflict.FailFast && blocksHolder
			return CanWait(err) && !blocksRollback
		},
	}
	waitCtx, pause := StartPause(ctx, l.session, poolwatch.Waiter{XID: l.xid()}, keys.String(), false /* idle */)
	err = pause.End(poller.Do(waitCtx, func(time.Duration) error { return ask(waitCtx) }))
	return cmp.Or(pause.Unpark(ctx), err)
}
