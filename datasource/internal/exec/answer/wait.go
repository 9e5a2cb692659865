package answer

import (
	"context"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/rm"
)

// holderWait describes a wait for the decisions of other transactions. It takes no place in the lock queue, so it delays no writer.
type holderWait struct {
	// keys is the lock key of the rows that the holders have changed.
	keys string
	// ask returns a *rm.LockConflict while there is a holder.
	ask   func(context.Context) error
	limit time.Duration
	// idle is set if the connection has no open transaction, and blocksRollback if its locks may block a holder's rollback.
	idle, blocksRollback bool
	// optional is set if the statement can continue after a failed wait.
	optional bool
}

// poll asks until there is no holder. It returns the conflict if waiting cannot help, or the limit has passed.
func (a *Checker) poll(ctx context.Context, w holderWait) (conflict, err error) {
	limit := a.state.Scope().Timeout.LimitWait(w.limit)
	interval := a.conn.Source.LockPoll
	began := time.Now()
	waitCtx, pause := rowlock.StartPause(ctx, a.conn, poolwatch.Waiter{XID: a.state.Scope().XID, Optional: w.optional}, w.keys, w.idle)
	var holder *rm.LockConflict
	for polls := 0; ; polls++ {
		err = w.ask(waitCtx) // The first request goes out at once, to make the wait known to the coordinator.
		latest, held := errors.AsType[*rm.LockConflict](err)
		if !held || !rowlock.IsHolder(err) {
			break
		}
		if w.optional && latest.FailFast && (holder == nil || !holder.FailFast) { // The rollback may be waiting for this transaction.
			limit = min(limit, time.Since(began)+rollbackWait)
		}
		holder = latest
		if holder.Deadlock || w.blocksRollback && holder.FailFast || time.Since(began) >= limit { // FailFast means a rollback.
			break
		}
		// The longest delay grows with the time already waited.
		maxDelay := max(interval/2, min(time.Since(began)/8, 5*interval))
		_ = sleep.For(waitCtx, backoff.Delay(polls, interval/4, maxDelay))
	}
	err = pause.End(err)
	if err != nil && ctx.Err() != nil && holder != nil { // Report the holder, so that the timeout is not blamed on the coordinator.
		return nil, errors.Join(holder, ctx.Err())
	}
	if unparkErr := pause.Unpark(ctx); unparkErr != nil {
		return nil, unparkErr
	}
	if rowlock.IsHolder(err) {
		return err, nil
	}
	return nil, err
}
