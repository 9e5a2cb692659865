package exec

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// locker gets the global locks of one local transaction. Safety rests on register and awaitFree, which run while the
// rows are locked in the database. Reservations only let writers wait for their turn before they take those locks.
type locker struct {
	tx     *Tx
	source *Source
	// owner is the global transaction whose locks are no obstacle, such as that of a TCC try.
	owner string
	// alias is set by queuesAs.
	alias string
	// key names the local transaction to the coordinator.
	key string
	// reserved is the set of lock keys whose turn it has under that name, and grants lists its turns under all names.
	reserved map[lockKey]bool
	grants   []grant
	// queues means that the current statement takes its turn, for which it waits until deadline.
	queues   bool
	deadline time.Time
	// reservesLast means that an implicit transaction takes one turn for all statements of its batch.
	reservesLast bool
	// atThreshold means that it waits because a threshold update has matched, which is too rare to suspend sharing for.
	atThreshold bool
	// timedOut is the conflict after which the transaction has used up its wait.
	timedOut error
}

// takenRows is a lock conflict that the caller resolves by rolling back and waiting for keys.
type takenRows struct {
	error
	xid  string
	keys lockKey
}

func (t *takenRows) Unwrap() error { return t.error }

// canWait reports whether err is a lock conflict that waiting may resolve.
func canWait(err error) bool {
	return errors.Is(err, rm.ErrLockConflict) && !errors.Is(err, rm.ErrDeadlock)
}

func (l *locker) holder() string {
	if l.key == "" {
		l.key = rand.Text() + l.tx.scope.Caller.Mark()
	}
	return l.key
}

// register makes the transaction a branch.
func (l *locker) register(ctx context.Context, keys lockKey) (id int64, err error) {
	data := l.source.BranchData
	if l.tx.scope.Caller.Checked() {
		data = ext.BranchChecked.AddTo(data)
	}
	err = l.holding(ctx, l.tx.scope.XID, keys, func(wait time.Duration) (err error) {
		id, err = l.source.Coordinator.RegisterBranch(ctx, rm.Registration{
			XID: l.tx.scope.XID, Type: protocol.TypeAT, ResourceID: l.source.ResourceID, LockKey: keys.text, Shared: keys.shared, Groups: keys.groups,
			ApplicationData: data, RequestKey: l.holder(), HoldsLocks: !l.tx.implicit, Wait: wait,
		})
		return err
	})
	if err == nil {
		l.reserved = nil // the registration has ended them
		l.tx.scope.Caller.Registered()
		l.source.Watch.Hold(l.tx.scope.XID, keys.text)
	}
	l.notePassed(err)
	return id, err
}

// awaitFree returns a lock conflict if another global transaction holds one of the rows.
func (l *locker) awaitFree(ctx context.Context, keys string) error {
	x := cmp.Or(l.tx.scope.XID, xid.Owner(ctx), l.owner, l.alias)
	if supported, _ := l.source.Optional.Reservations(); supported && l.tx.scope.LocksOnly && !l.tx.implicit {
		// A check that waits would queue behind reservations, whose holders may be waiting for these rows in the database.
		if err := l.source.Coordinator.CheckLocks(ctx, x, protocol.TypeAT, l.source.ResourceID, keys); !canWait(err) {
			return err
		}
	}
	return l.holding(ctx, x, lockKey{text: keys}, func(wait time.Duration) error {
		if c := l.source.Optional.HoldingAwaiter; c != nil {
			return c.AwaitLocksHolding(ctx, x, protocol.TypeAT, l.source.ResourceID, keys, wait)
		}
		return l.source.Coordinator.CheckLocks(ctx, x, protocol.TypeAT, l.source.ResourceID, keys)
	})
}

// holding asks for rows that are locked in the database meanwhile. So it waits only briefly, and not for a holder that
// rolls back, nor with the whole database locked. An implicit transaction rolls back before it waits.
func (l *locker) holding(ctx context.Context, x string, keys lockKey, ask func(wait time.Duration) error) error {
	if l.tx.implicit || !l.tx.conn.caps.RowLocks || l.timedOut != nil {
		err := ask(0)
		switch {
		case !errors.Is(err, rm.ErrLockConflict):
		case l.tx.implicit:
			return &takenRows{err, x, keys}
		case l.timedOut != nil:
			return fmt.Errorf("%w; before that it %w", err, l.timedOut)
		}
		return err
	}
	return sidepool.Poller{
		For: "global locks, with local locks held", Wait: l.source.HoldWait, Interval: l.source.LockPoll,
		Retry: func(err error) bool {
			conflict, ok := errors.AsType[*rm.LockConflict](err)
			return ok && !conflict.FailFast
		},
	}.Do(ctx, ask)
}

// deadlockVictim is the error of a statement that the database has ended to resolve a deadlock.
type deadlockVictim struct{ error }

func (d deadlockVictim) Unwrap() error { return d.error }
func (deadlockVictim) Is(target error) bool {
	return target == rm.ErrLockConflict || target == rm.ErrDeadlock
}

// markDeadlock lets callers retry a deadlock in the database as they do one of global locks.
func (c *Conn) markDeadlock(err error) error {
	if err == nil || !c.dialect.Classify(err).Is(dialect.Victim) {
		return err
	}
	if !c.source.BareDeadlockErrors {
		return deadlockVictim{err}
	}
	for c.dialect.Classify(errors.Unwrap(err)).Is(dialect.Victim) {
		err = errors.Unwrap(err)
	}
	return err
}
