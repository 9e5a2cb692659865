// Package poolwatch breaks deadlocks between row locks and a limited connection pool: every connection waits for a row,
// and the transaction that holds the row waits for a connection. Neither the database nor the coordinator sees that.
//
// A pool is stalled while all its connections wait. That alone is no deadlock, since the holder may be in a slow call.
// It is one if the transactions that they wait for are queued for a connection. Then the newest waiter fails.
// database/sql gives the freed connection to a random caller, so this repeats until a holder has it.
package poolwatch

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/connwait"
	"github.com/qiao-tx/qiao/rm"
)

const (
	// grace is how long a holder must be queued before the first deadlock is declared, as it may be queued at another pool.
	grace = 200 * time.Millisecond
	// memory is how long after a deadlock the next one gets no grace.
	memory = 5 * time.Second
	// slowPoll and fastPoll are the intervals of checking a stalled pool, before and after a deadlock.
	slowPoll, fastPoll = 25 * time.Millisecond, time.Millisecond
	// longStall is the least stall that counts as a deadlock once a waiter has timed out in it. From then on, shortStall
	// is enough. This covers the holders that package connwait misses.
	longStall, shortStall = 500 * time.Millisecond, 5 * time.Millisecond
	// shedAfter is the number of victims in a row that shows the pool's queue to consist of further waiters. After a
	// recent deadlock, one is enough.
	shedAfter = 2
)

// Watch observes the connections of one data source. Its mutex is never held while database/sql is called.
type Watch struct {
	// DB is the application's pool, if it is known.
	DB atomic.Pointer[sql.DB]
	// Open counts the connections of pools of database/sql.
	Open atomic.Int32
	// MaxConns is the limit of a pool that reports its queue to package connwait itself. Set it before the first use.
	MaxConns int

	mu      sync.Mutex
	holders holders
	waiters []*Waiter // oldest first
	polling bool
	// victims counts the waiters that have failed since the last progress, the latest with failure at failedAt.
	victims  int
	failure  error
	failedAt time.Time
	// confirmed is when a holder last got a victim's connection. Until suspectUntil, any stall counts as a deadlock.
	confirmed, suspectUntil time.Time
}

// Waiter is a statement that waits for rows, or may do so.
type Waiter struct {
	XID string
	// Parked means that it holds none of the connections that MaxConns counts.
	Parked bool
	// Optional means that its statement goes on when the wait fails, so it is the first choice as a victim.
	Optional bool
	// BlockedBy reports whether it waits for a transaction, or with "" for any. Calls may be slow and concurrent.
	BlockedBy func(xid string) bool
	// Fail makes the statement return err. It must not block, and is called at most once, before Leave returns.
	Fail func(err error)

	since time.Time
}

type sharedKey struct{}

// Share makes the connectors that are opened with the result use one Watch, because they serve one pool.
func Share(ctx context.Context) context.Context { return context.WithValue(ctx, sharedKey{}, New(ctx)) }

// New returns the Watch for a connector that is opened with ctx.
func New(ctx context.Context) *Watch {
	if shared, ok := ctx.Value(sharedKey{}).(*Watch); ok {
		return shared
	}
	calibrate()
	return new(Watch)
}

// Admit is called when a transaction has got a connection and runs a statement. During a deadlock it refuses the writes
// of all but holders, which passes the connection on much faster than letting each run into the lock.
func (w *Watch) Admit(xid string, writes bool) error {
	if xid == "" {
		return nil
	}
	connwait.Stop(xid)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch now := time.Now(); {
	case w.victims == 0:
	case now.Sub(w.failedAt) > grace:
		w.victims = 0
	case w.holders.has(xid):
		w.victims, w.confirmed = 0, now
		if now.Before(w.suspectUntil) {
			w.suspectUntil = now.Add(memory)
		}
	case !writes, w.victims < shedAfter && now.Sub(w.confirmed) > memory:
	case now.Before(w.suspectUntil), slices.ContainsFunc(connwait.Queued(0), w.holders.has):
		return w.failure
	}
	return nil
}

func deadlock(setting string) error {
	remedy := "raise the limit, or run fewer transactions at once"
	if setting != "MaxConns" {
		remedy += "; under AT, set datasource.Config.MaxConns instead"
	}
	return &rm.LockConflict{Deadlock: true, Message: fmt.Sprintf(
		"all connections that %s allows wait for rows whose holder waits for a connection: %s", setting, remedy)}
}

// Enter registers a waiter until Leave. It may fail it at once.
func (w *Watch) Enter(waiter *Waiter) {
	waiter.since = time.Now()
	w.mu.Lock()
	w.waiters = append(w.waiters, waiter)
	breaking := w.victims > 0
	w.schedule()
	w.mu.Unlock()
	if breaking {
		w.check()
	}
}

// Leave ends a wait with its outcome.
func (w *Watch) Leave(waiter *Waiter, err error) {
	suspect := false
	if err != nil && !errors.Is(err, context.Canceled) && w.DB.Load() != nil && w.MaxConns == 0 {
		waiters, _ := w.stalled()
		suspect = waiters != nil && time.Since(waiters[len(waiters)-1].since) >= longStall
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.remove(waiter) && err == nil {
		w.victims = 0
	}
	if suspect {
		w.suspectUntil = time.Now().Add(longStall)
	}
}

func (w *Watch) remove(waiter *Waiter) bool {
	i := slices.Index(w.waiters, waiter)
	if i >= 0 {
		w.waiters = slices.Delete(w.waiters, i, i+1)
	}
	return i >= 0
}

// schedule keeps checks going while there are waiters. The caller holds mu.
func (w *Watch) schedule() {
	if w.polling || len(w.waiters) == 0 {
		return
	}
	w.polling = true
	interval := slowPoll
	if time.Since(w.confirmed) < memory {
		interval = fastPoll
	}
	time.AfterFunc(interval, func() {
		w.check()
		w.mu.Lock()
		defer w.mu.Unlock()
		w.polling = false
		w.schedule()
	})
}

// stalled returns the waiters that occupy a whole pool, and the name of its limit.
func (w *Watch) stalled() (waiters []*Waiter, setting string) {
	limit := 0
	if db := w.DB.Load(); db == nil && w.MaxConns == 0 {
		limit = int(w.Open.Load()) // only a queued holder shows that there is a limit
	} else if db != nil {
		if stats := db.Stats(); stats.WaitCount > 0 {
			limit = stats.MaxOpenConnections
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if limit > 0 && len(w.waiters) >= limit {
		return slices.Clone(w.waiters), "SetMaxOpenConns"
	}
	waiters = slices.DeleteFunc(slices.Clone(w.waiters), func(waiter *Waiter) bool { return waiter.Parked })
	if w.MaxConns > 0 && len(waiters) >= w.MaxConns {
		return waiters, "MaxConns"
	}
	return nil, ""
}

// check fails a waiter if there is a deadlock.
func (w *Watch) check() {
	waiters, setting := w.stalled()
	if waiters == nil || !w.deadlocked(waiters) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.ContainsFunc(waiters, func(waiter *Waiter) bool { return !slices.Contains(w.waiters, waiter) }) {
		return // one has moved on meanwhile
	}
	if i := slices.IndexFunc(waiters, func(waiter *Waiter) bool { return waiter.Optional }); i >= 0 {
		w.remove(waiters[i])
		waiters[i].Fail(deadlock(setting))
		return
	}
	victim := waiters[len(waiters)-1]
	w.remove(victim)
	w.victims, w.failure, w.failedAt = w.victims+1, deadlock(setting), time.Now()
	victim.Fail(w.failure)
}

// deadlocked reports whether each waiter waits for a queued transaction, perhaps through other waiters.
func (w *Watch) deadlocked(waiters []*Waiter) bool {
	w.mu.Lock()
	age := grace
	if time.Since(w.confirmed) < memory {
		age = 0
	}
	suspected := time.Now().Before(w.suspectUntil) &&
		(w.victims > 0 || time.Since(waiters[len(waiters)-1].since) >= shortStall)
	stuck := slices.DeleteFunc(connwait.Queued(age), func(xid string) bool { return !w.holders.has(xid) })
	w.mu.Unlock()
	if suspected {
		return !slices.ContainsFunc(waiters, func(waiter *Waiter) bool { return !waiter.BlockedBy("") })
	}
	rest := slices.Clone(waiters)
	for i := 0; i < len(stuck) && len(rest) > 0; i++ {
		rest = slices.DeleteFunc(rest, func(waiter *Waiter) bool {
			blocked := waiter.XID != stuck[i] && waiter.BlockedBy(stuck[i])
			if blocked && w.IsHolder(waiter.XID) {
				stuck = append(stuck, waiter.XID)
			}
			return blocked
		})
	}
	return len(rest) == 0
}
