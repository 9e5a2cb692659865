// Package poolwatch prevents, detects and breaks deadlocks between row locks and a connection pool of limited size. AT and
// XA both use it.
//
// For example, transaction A has locked a row and needs a connection for its next statement. Meanwhile, all connections
// of the pool are in use by statements that wait for A's row. Neither the database nor the coordinator can detect this
// cycle, because they cannot see the pool.
//
// Under AT, two mechanisms prevent most of these cycles. Waiters that have given up their connections do not count towards
// SetMaxOpenConns (handles.go), and waiters that keep their connections do not get the last one (gate.go).
//
// A pool is "stalled" while all its connections wait for rows. A stall alone is not a deadlock, since the lock holder
// may be in a slow call. It is a deadlock if the lock holders are themselves queued for a connection. The newest waiter
// is then chosen as the victim and fails, which frees its connection. database/sql gives the freed connection to a
// random caller, so this repeats until a lock holder gets the connection.
//
// Start reading at [Watch].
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

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/internal/connwait"
	"github.com/qiao-tx/qiao/rm"
)

const (
	// gracePeriod is how long a lock holder must have been queued before the first deadlock is declared. The delay is needed
	// because the holder may be queued at a different pool.
	gracePeriod = 200 * time.Millisecond
	// deadlockMemory is how long a deadlock is remembered. During that time, further deadlocks are declared without the
	// grace period.
	deadlockMemory = 5 * time.Second
	// slowPoll is the usual interval between checks for a deadlock.
	slowPoll = 25 * time.Millisecond
	// fastPoll is the interval between checks after a recent deadlock.
	fastPoll = time.Millisecond
	// longStall and shortStall are a fallback for queued holders that package connwait fails to notice. If a waiter
	// times out in a stall that has lasted at least longStall, a deadlock is suspected. While the suspicion lasts, any
	// stall of shortStall counts as a deadlock.
	longStall  = 500 * time.Millisecond
	shortStall = 5 * time.Millisecond
	// shedAfter is the number of consecutive victims after which Admit starts to refuse writes. So many victims show
	// that the pool's queue consists of statements that would also wait for the rows. After a recent deadlock, one
	// victim is enough.
	shedAfter = 2
	// calmAfter is how long after the latest wait for rows a raised limit and a reserved connection are kept.
	calmAfter = time.Second
	// busyMemory is how long a pool counts as busy after it was full, or after a wait for rows.
	busyMemory = 5 * time.Second
)

// Watch detects pool deadlocks for one data source. The data source calls Hold when a transaction locks rows, Enter and
// Leave around each wait for rows, and Admit before each statement.
//
// Its mutex is never held during a call of database/sql.
type Watch struct {
	// DB is the application's pool, if it is known.
	DB atomic.Pointer[sql.DB]
	// Open is the number of connections that pools of database/sql have open on this data source.
	Open atomic.Int32
	// MaxConns is the limit of a pool that reports its own queue to package connwait, such as AT's pool under
	// Config.MaxConns or a pgx pool. It is zero if there is no such pool. Set it before the Watch is first used.
	MaxConns int

	handles handleLimit
	// waitedAt is when a statement was last seen to wait for rows, in Unix nanoseconds.
	waitedAt atomic.Int64

	mu   sync.Mutex
	gate gate
	// queued counts the handles between Queue and Dequeue.
	queued  int
	holders holders
	// awaited holds the rows of the latest waits.
	awaited aging.Map[lockkey.Row, bool]
	waiters []*Waiter // oldest first
	// polling is set while a check is scheduled or running.
	polling bool
	// victims counts the waiters that have been made to fail since the pool last made progress.
	victims int
	// victimErr is the error of the latest victim.
	victimErr error
	// failedAt is when the latest victim failed.
	failedAt time.Time
	// deadlockConfirmedAt is when a lock holder last got a connection that a victim had freed, which confirms that there was a
	// deadlock.
	deadlockConfirmedAt time.Time
	// suspectUntil is the time until which any stall counts as a deadlock (see longStall).
	suspectUntil time.Time
}

// Waiter represents a statement that is waiting for locked rows, or that may be waiting for them.
type Waiter struct {
	// XID identifies the statement's global transaction.
	XID string
	// Keys holds the lock keys of the rows. It is empty if only the database knows them, as under XA.
	Keys string
	// Parked is set if the statement has given up its connection during the wait, so it does not count towards
	// the pool's limit.
	Parked bool
	// Optional is set if the statement continues even when the wait fails. Optional waiters are preferred as victims.
	Optional bool
	// BlockedBy reports whether the statement is waiting for the transaction xid, or for any transaction if xid is "".
	// It may be slow, and may be called concurrently.
	BlockedBy func(xid string) bool
	// Fail makes the statement return err. It must not block, and is called at most once, before Leave returns.
	Fail func(err error)

	// since is when the wait began.
	since time.Time
}

type sharedKey struct{}

// Share returns a context with which all connectors that are opened use the same Watch. It is for connectors that serve
// a single pool together.
func Share(ctx context.Context) context.Context { return context.WithValue(ctx, sharedKey{}, New(ctx)) }

// New returns the Watch for a connector that is opened with ctx. This is a new Watch unless ctx comes from Share.
func New(ctx context.Context) *Watch {
	if shared, ok := ctx.Value(sharedKey{}).(*Watch); ok {
		return shared
	}
	calibrate()
	return new(Watch)
}

// Admit must be called when a transaction has obtained a connection and is about to run a statement. It normally
// returns nil.
//
// While a deadlock is being broken, Admit returns the deadlock error for writes of transactions that hold no locks.
// This passes the connection on to a lock holder much faster than letting each of these writes block on the lock and
// become a victim.
func (w *Watch) Admit(xid string, writes bool) error {
	if xid == "" {
		return nil
	}
	connwait.Stop(xid)
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if w.victims == 0 {
		return nil // No deadlock is being broken.
	}
	if now.Sub(w.failedAt) > gracePeriod {
		w.victims = 0 // The latest victim failed too long ago to matter.
		return nil
	}
	if w.holders.has(xid) {
		// A lock holder has obtained a connection, so the deadlock is broken.
		w.victims = 0
		w.deadlockConfirmedAt = now
		if now.Before(w.suspectUntil) {
			w.suspectUntil = now.Add(deadlockMemory)
		}
		return nil
	}

	hadRecentDeadlock := now.Sub(w.deadlockConfirmedAt) <= deadlockMemory
	shedsWrites := w.victims >= shedAfter || hadRecentDeadlock
	if !writes || !shedsWrites {
		return nil
	}
	// Refuse the write only while a lock holder is queued for a connection, or is suspected to be.
	if now.Before(w.suspectUntil) || slices.ContainsFunc(connwait.Queued(0), w.holders.has) {
		return w.victimErr
	}
	return nil
}

// deadlockError returns the error for a victim. setting names the pool limit that was reached.
func (w *Watch) deadlockError(setting string) error {
	remedy := "raise the limit, or run fewer transactions at once"
	if setting != "MaxConns" && w.DB.Load() == nil {
		remedy += "; under AT with Wrap or Register, set datasource.Config.MaxConns instead"
	}
	return &rm.LockConflict{Deadlock: true, Message: fmt.Sprintf(
		"all connections that %s allows wait for rows whose holder waits for a connection: %s", setting, remedy)}
}

// Enter registers a waiter until Leave is called. If a deadlock is being broken, waiter.Fail may be called before Enter
// returns.
func (w *Watch) Enter(waiter *Waiter) {
	waiter.since = time.Now()
	w.mu.Lock()
	w.waiters = append(w.waiters, waiter)
	breaking := w.victims > 0
	w.noteWait(waiter)
	w.noteAwaited(waiter.Keys)
	w.admitLocal()
	w.scheduleCheck()
	w.mu.Unlock()
	w.adjustLimit()
	if breaking {
		w.breakDeadlock()
	}
}

// Leave unregisters a waiter. err is the outcome of the wait: success shows that the pool is making progress, and a
// failure after a long stall suggests an undetected deadlock.
func (w *Watch) Leave(waiter *Waiter, err error) {
	suspect := false
	failed := err != nil && !errors.Is(err, context.Canceled)
	if failed && w.DB.Load() != nil && w.MaxConns == 0 {
		waiters, _ := w.stalledWaiters()
		suspect = waiters != nil && time.Since(waiters[len(waiters)-1].since) >= longStall
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.noteWait(waiter)
	if w.remove(waiter) && err == nil {
		w.victims = 0
	}
	if suspect {
		w.suspectUntil = time.Now().Add(longStall)
	}
}

// noteWait records that a wait for rows has begun or ended. The caller must hold mu.
func (w *Watch) noteWait(waiter *Waiter) {
	w.waitedAt.Store(time.Now().UnixNano())
	if !waiter.Parked {
		w.gate.reserveFor(calmAfter)
	}
}

func (w *Watch) waitedWithin(d time.Duration) bool {
	at := w.waitedAt.Load()
	return at != 0 && time.Since(time.Unix(0, at)) < d
}

// remove unregisters a waiter, and reports whether it was still registered. The caller must hold mu.
func (w *Watch) remove(waiter *Waiter) bool {
	i := slices.Index(w.waiters, waiter)
	if i >= 0 {
		w.waiters = slices.Delete(w.waiters, i, i+1)
	}
	return i >= 0
}

// scheduleCheck starts periodic checks, which continue as long as there are waiters or the pool's limit is raised. The
// caller must hold mu.
func (w *Watch) scheduleCheck() {
	if w.polling || (len(w.waiters) == 0 && w.gate.queued() == 0 && !w.Raised()) {
		return
	}
	w.polling = true
	interval := slowPoll
	if time.Since(w.deadlockConfirmedAt) < deadlockMemory {
		interval = fastPoll
	}
	time.AfterFunc(interval, func() {
		w.breakDeadlock()
		w.adjustLimit()
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.waiters) > 0 {
			w.waitedAt.Store(time.Now().UnixNano())
		}
		w.admitLocal()
		w.polling = false
		w.scheduleCheck()
	})
}

// stalledWaiters returns the waiters, oldest first, if they occupy all connections of a pool. It also returns the name of the
// setting that limits the pool. It returns nil if the pool is not stalled.
func (w *Watch) stalledWaiters() (waiters []*Waiter, setting string) {
	limit := 0
	db := w.DB.Load()
	switch {
	case db != nil:
		if w.Raised() {
			limit = w.MaxOpenConns()
		} else if stats := db.Stats(); stats.WaitCount > 0 { // The pool has been full at some time.
			limit = stats.MaxOpenConnections
		}
	case w.MaxConns == 0:
		// The pool's limit is unknown, so assume that it has been reached. Only a queued lock holder can confirm that
		// there is a limit.
		limit = int(w.Open.Load())
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	waiters = slices.DeleteFunc(slices.Clone(w.waiters), func(waiter *Waiter) bool { return waiter.Parked })
	if limit > 0 && len(waiters) >= limit {
		return waiters, "SetMaxOpenConns"
	}
	if w.MaxConns > 0 && len(waiters) >= w.MaxConns {
		return waiters, "MaxConns"
	}
	return nil, ""
}

// breakDeadlock looks for a deadlock, and breaks it by making one waiter fail.
func (w *Watch) breakDeadlock() {
	waiters, setting := w.stalledWaiters()
	if waiters == nil || !w.isDeadlocked(waiters) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.ContainsFunc(waiters, func(waiter *Waiter) bool { return !slices.Contains(w.waiters, waiter) }) {
		return // a wait has ended in the meantime
	}
	// Prefer a waiter that continues after a failed wait. Its statement does not
	// fail, so it is not counted as a victim.
	if i := slices.IndexFunc(waiters, func(waiter *Waiter) bool { return waiter.Optional }); i >= 0 {
		w.remove(waiters[i])
		waiters[i].Fail(w.deadlockError(setting))
		return
	}
	victim := waiters[len(waiters)-1]
	w.remove(victim)
	w.victims++
	w.victimErr = w.deadlockError(setting)
	w.failedAt = time.Now()
	victim.Fail(w.victimErr)
}

// isDeadlocked reports whether every waiter is blocked by a transaction that is queued for a connection, either directly
// or through other waiters. While a deadlock is suspected, it is enough that every waiter is blocked by some
// transaction.
func (w *Watch) isDeadlocked(waiters []*Waiter) bool {
	w.mu.Lock()
	minQueueTime := gracePeriod
	if time.Since(w.deadlockConfirmedAt) < deadlockMemory {
		minQueueTime = 0
	}
	newest := waiters[len(waiters)-1]
	suspected := time.Now().Before(w.suspectUntil) && (w.victims > 0 || time.Since(newest.since) >= shortStall)
	// stuck lists the lock holders that cannot continue. At first these are the holders that are queued for a
	// connection.
	stuck := slices.DeleteFunc(connwait.Queued(minQueueTime), func(xid string) bool { return !w.holders.has(xid) })
	w.mu.Unlock()
	if suspected {
		return !slices.ContainsFunc(waiters, func(waiter *Waiter) bool { return !waiter.BlockedBy("") })
	}

	// Remove each waiter that a stuck holder blocks. If that waiter holds locks too, it is stuck as well, so stuck
	// grows during the loop.
	unexplained := slices.Clone(waiters)
	for i := 0; i < len(stuck) && len(unexplained) > 0; i++ {
		unexplained = slices.DeleteFunc(unexplained, func(waiter *Waiter) bool {
			blocked := waiter.XID != stuck[i] && waiter.BlockedBy(stuck[i])
			if blocked && w.IsHolder(waiter.XID) {
				stuck = append(stuck, waiter.XID)
			}
			return blocked
		})
	}
	return len(unexplained) == 0
}
