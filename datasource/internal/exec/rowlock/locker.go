// Package rowlock gets the global locks of a local transaction's rows.
//
// Safety rests on the registration, or on AwaitFree, which run while the rows are locked in the database. Reservations
// only let writers queue before they take those locks.
package rowlock

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// Shared is what the lockers of one data source learn from each other. The zero value knows nothing.
type Shared struct {
	held         heldRows
	speculations speculations
	advisor      advisor
	// exclusiveUntil is the Unix time, in nanoseconds, that suspendSharing has set.
	exclusiveUntil atomic.Int64
	// bargingUntil is the one that noteBarging has set.
	bargingUntil atomic.Int64
}

// Locker serves one local transaction.
type Locker struct {
	shared  *Shared
	source  *config.Source
	session *session.Session
	journal *journal.Journal
	tx      txstate.View

	// owner is the global transaction whose locks are no obstacle, such as that of a TCC try.
	owner string
	// alias is set by queuesAs.
	alias string
	// requestKey names the local transaction to the coordinator.
	requestKey string
	// requested has the reservations under that name, and whether they were granted. grants lists those under all names.
	requested map[lockkey.Set]bool
	grants    []grant
	// early is a registration that did not wait for the commit.
	early *registration
	// noReads receives rm.Registration.NoReads.
	noReads bool

	// queues means that the current statement reserves its rows, for which it waits until deadline.
	queues   bool
	deadline time.Time
	// plan is that statement's, or nil if it has none yet or runs in a segment.
	plan *plan.Plan
	// waited receives rm.Reservation.Waited. A variable would be allocated.
	waited bool
	// reservesLast means that an implicit transaction makes one reservation for all statements of its batch.
	reservesLast bool
	// timedOut is the conflict after which the transaction has used up its wait.
	timedOut *queueTimeout
}

// Locker returns that of a new transaction.
func (s *Shared) Locker(conn *session.Session, j *journal.Journal, tx txstate.View) Locker {
	return Locker{shared: s, source: conn.Source, session: conn, journal: j, tx: tx}
}

// SetOwner takes the global transaction of ctx as the one whose locks are no obstacle.
func (l *Locker) SetOwner(ctx context.Context) { l.owner = xid.Owner(ctx) }

// Owner returns the XID under which a statement asks whether rows are free. It may be "".
func (l *Locker) Owner(ctx context.Context) string {
	return cmp.Or(l.xid(), xid.Owner(ctx), l.owner, l.alias)
}

func (l *Locker) xid() string { return l.tx.Scope().XID }

// limitWait shortens a wait that would outlast the time-out of the handler's caller.
func (l *Locker) limitWait(wait time.Duration) time.Duration {
	return l.tx.Scope().Timeout.LimitWait(wait)
}

// holder returns the request key, and draws one if there is none.
func (l *Locker) holder() string {
	if l.requestKey == "" {
		l.requestKey = l.tx.Scope().Caller.NewRequestKey()
	}
	return l.requestKey
}

// Taken is a lock conflict that the caller resolves by rolling back and waiting for Keys.
type Taken struct {
	Conflict error
	XID      string
	Keys     lockkey.Set
	plan     *plan.Plan
}

func (t *Taken) Error() string { return t.Conflict.Error() }
func (t *Taken) Unwrap() error { return t.Conflict }

// CanWait reports whether err is a lock conflict that waiting may resolve.
func CanWait(err error) bool {
	_, stale := errors.AsType[*staleWrite](err)
	return errors.Is(err, rm.ErrLockConflict) && !errors.Is(err, rm.ErrDeadlock) && !stale
}
