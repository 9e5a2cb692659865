package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/protocol"
)

// autocommit runs work in a local transaction of its own, and again while other global transactions hold its rows or the
// database reports a deadlock. In between it holds no local locks.
func (c *Conn) autocommit(ctx context.Context, scope Scope, work func(*Tx) error) error {
	attempt := func(t *Tx) error {
		if err := c.begin(ctx, t); err != nil {
			return err
		}
		if err := work(t); err != nil {
			return t.abort(err)
		}
		return t.Commit(ctx)
	}
	s := c.source
	queues := s.Optional.Awaiter != nil
	retry := func(err error) bool { return canWait(err) || c.dialect.Classify(err).Is(dialect.Deadlock) }
	var taken *takenRows
	var waitCtx context.Context
	var waiting *pause // it lasts over the intervals of polling
	// Our coordinator answers when it is this statement's turn. Others answer at once, and are polled.
	err := sidepool.Poller{For: "global locks", Wait: s.LockWait, Interval: s.LockPoll, Retry: retry}.Do(ctx, func(left time.Duration) error {
		for end := time.Now().Add(left); ; {
			t := &Tx{scope: scope, implicit: true}
			if taken != nil {
				if waiting == nil {
					waitCtx, waiting = c.pause(ctx, scope.XID, taken.keys.text, !c.broken)
				}
				if err := s.awaitTurn(waitCtx, t, taken, time.Until(end)); canWait(err) && waitCtx.Err() == nil {
					return taken // which names the row
				} else if err != nil {
					return waiting.end(err)
				}
				err := cmp.Or(waiting.end(nil), waiting.unpark(ctx))
				if taken, waiting = nil, nil; err != nil {
					t.locker.release()
					return err
				}
			}
			if err := attempt(t); !queues || !retry(err) || !errors.As(err, &taken) || time.Until(end) <= 0 {
				return err
			}
		}
	})
	if waiting != nil {
		err = waiting.end(err)
	}
	if db := s.Watch.DB.Load(); db != nil && canWait(err) {
		if stats := db.Stats(); stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections {
			return fmt.Errorf("%w; all %d connections of the pool are in use, and the transaction that has the row may be waiting for one: "+
				"run no more transactions at once than SetMaxOpenConns allows connections", err, stats.MaxOpenConnections)
		}
	}
	return err
}

// awaitTurn waits for the rows that an earlier attempt did not get, and reserves them for the next one where it can.
func (s *Source) awaitTurn(ctx context.Context, next *Tx, taken *takenRows, wait time.Duration) error {
	if supported, _ := s.Optional.Reservations(); supported && next.scope.XID != "" {
		next.locker = locker{tx: next, source: s}
		err := next.locker.reserve(ctx, taken.keys, wait)
		if err != nil {
			next.locker.release()
		}
		if !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	return s.Optional.Awaiter.AwaitLocks(ctx, taken.xid, protocol.TypeAT, s.ResourceID, taken.keys.text, wait)
}
