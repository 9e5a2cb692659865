package coordinator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// maxTicking caps the Ticks that are under way at once.
const maxTicking = 1024

// dueLoop is the one scheduler of transaction work: it serves time-outs,
// retries, what a crash left, and what waits for a resource manager to return.
type dueLoop struct {
	mu sync.Mutex
	// ticking are transactions whose Tick is not decided yet.
	ticking map[string]struct{}
	// forced are transactions to look at although their time has not come.
	forced []string
	// troubled is when the store last failed; silent is how many failures the log has not
	// been told since its last line about them.
	troubled time.Time
	silent   int
	alarm    Alarm
	// looked is the time of the last Poll, in milliseconds.
	looked atomic.Int64
}

// logStoreFailure logs a failure of the store, with a rate limit.
func (c *Coordinator) logStoreFailure(message string, err error, more ...any) {
	if c.cfg.Leads && (errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrLeadLost)) {
		return // the end of a leadership, of which the store tells
	}
	d, now := &c.due, c.cfg.Clock()
	d.mu.Lock()
	d.troubled = now
	if !d.alarm.Ring(now) {
		d.silent++
		d.mu.Unlock()
		return
	}
	silent := d.silent
	d.silent = 0
	d.mu.Unlock()
	c.cfg.Logger.Error(message, append(more, "error", err, "untold_failures", silent)...)
}

// storeRecoveredAfter is how long the store must work before it counts as recovered.
const storeRecoveredAfter = 5 * time.Second

// logStoreRecovery logs that the store works again.
func (c *Coordinator) logStoreRecovery(now time.Time) {
	d := &c.due
	d.mu.Lock()
	over := now.Sub(d.troubled) >= storeRecoveredAfter && d.alarm.End()
	silent := d.silent
	if over {
		d.silent = 0
	}
	d.mu.Unlock()
	if over {
		c.cfg.Logger.Info("the store answers again", "untold_failures", silent)
	}
}

func (d *dueLoop) init() {
	d.ticking = make(map[string]struct{})
}

// ResourceUp tells that a channel for the resource was registered: what waits
// for it is tried again at once.
func (c *Coordinator) ResourceUp(resourceID string) { c.tryAgain(c.waits.up(resourceID)) }

// ApplicationUp tells that a client of the application was registered that does not name
// its resources: what waits for any of them is tried again at once.
func (c *Coordinator) ApplicationUp(applicationID string) {
	c.tryAgain(c.waits.upOf(applicationID))
}

func (c *Coordinator) tryAgain(xids []string) {
	d := &c.due
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forced = append(d.forced, xids...)
}

// Resume has every transaction in phase two tried again: nobody else knows which requests a stopped node had sent. With
// other nodes on the store that is what this one began in an earlier life: the requests of the others may be under way,
// and what a dead one left comes with its due time. A leader has the store to itself: it resumes all, and does not wait
// for times that another clock has set.
func (c *Coordinator) Resume(ctx context.Context) error {
	d := &c.due
	found := 0
	err := c.cfg.Store.Scan(ctx, 0, func(s storage.State) bool {
		if c.parked.found(&s) {
			found++
		}
		c.rememberDatabases(&s)
		if txn.InPhaseTwo(s.Global.Status) && (c.cfg.Sole || c.cfg.Leads || strings.HasPrefix(s.XID, c.cfg.Address+":")) {
			d.mu.Lock()
			d.forced = append(d.forced, s.XID)
			d.mu.Unlock()
		}
		return true
	})
	if err != nil && !errors.Is(err, storage.ErrDamaged) { // of those the store tells
		return fmt.Errorf("coordinator: find the transactions to resume: %w", err)
	}
	c.stats.found.Store(uint64(found))
	return nil
}

// runDueLoop polls until the Coordinator closes.
func (c *Coordinator) runDueLoop() {
	ticker := time.NewTicker(c.cfg.PollEvery)
	defer ticker.Stop()
	for {
		select {
		case <-c.closing:
			return
		case <-ticker.C:
			if err := c.Poll(context.Background()); err != nil {
				c.logStoreFailure("cannot list the transactions that are due; trying again", err)
			}
		}
	}
}

// setBackMillis is by how much the clock may be set back before what is to be tried again does not wait until it has caught up.
const setBackMillis = 1000

// Poll looks once at the time: it ticks what is due and tells callers who have
// waited long enough how things stand. It does not wait for the Ticks.
func (c *Coordinator) Poll(ctx context.Context) error {
	now := c.nowMillis()
	c.answerOverdue(now)
	c.locks.expire(now + c.cfg.PollEvery.Milliseconds()/2) // half of them a little early, not all late
	c.rollBackAbandoned()
	c.logConditions()
	c.failing.sweep(now)
	d := &c.due
	if now < d.looked.Load()-setBackMillis {
		if err := c.Resume(ctx); err != nil {
			return err
		}
	}
	d.looked.Store(now)
	d.mu.Lock()
	room := max(0, maxTicking-len(d.ticking))
	n := min(room, len(d.forced))
	forced := d.forced[:n:n]
	d.forced = d.forced[n:]
	d.mu.Unlock()
	for _, x := range forced {
		c.tick(x, true)
	}
	if room -= n; room == 0 {
		return nil
	}
	due, err := c.cfg.Store.Due(ctx, now, room)
	if err != nil {
		return err
	}
	c.logStoreRecovery(c.cfg.Clock())
	for _, x := range due {
		c.tick(x, false)
	}
	return nil
}

// logConditions logs the lasting conditions.
func (c *Coordinator) logConditions() {
	now := c.cfg.Clock()
	c.waits.logSummary(now, takenOverAfter(c.cfg.Current.Load()), c.cfg.Logger)
	c.inherit()
	c.checkParked(now)
	c.logParked(now)
	c.late.logSummary(now, c.stats.begun.Load(), c.cfg.Logger)
}

// tick submits a Tick unless one is under way.
func (c *Coordinator) tick(x string, forced bool) {
	d := &c.due
	d.mu.Lock()
	_, under := d.ticking[x]
	d.ticking[x] = struct{}{}
	d.mu.Unlock()
	if under {
		return
	}
	c.submit(x, txn.Tick{Forced: forced}, func(_ txn.Reply, err error) {
		d.mu.Lock()
		delete(d.ticking, x)
		d.mu.Unlock()
		if err != nil && !errors.Is(err, storage.ErrDamaged) {
			c.logStoreFailure("a transaction that is due could not be continued; trying again", err, "xid", x)
		}
	})
}

// expireWaiters makes the next Poll send the current status to callers that wait for the first round of phase two: the
// store did not accept the round's results, and the retry comes late.
func (c *Coordinator) expireWaiters(x string) {
	s := c.shard(x)
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.lanes[x]; l != nil {
		for i := range l.waiters {
			l.waiters[i].until = 0
		}
	}
}

// answerOverdue tells callers whose first round takes too long how the
// transaction stands: decided, and going on.
func (c *Coordinator) answerOverdue(now int64) {
	overdue := make(map[string][]waiter)
	for i := range c.lanes {
		s := &c.lanes[i]
		s.mu.Lock()
		for x, l := range s.lanes {
			late := func(w waiter) bool { return w.until <= now }
			if !slices.ContainsFunc(l.waiters, late) {
				continue
			}
			for _, w := range l.waiters {
				if late(w) {
					overdue[x] = append(overdue[x], w)
				}
			}
			l.waiters = slices.DeleteFunc(l.waiters, late)
			s.markIdle(l)
		}
		s.mu.Unlock()
	}
	// The order of maps and shards is nobody's; server/sim needs one.
	for _, x := range slices.Sorted(maps.Keys(overdue)) {
		c.query(func(ctx context.Context) { c.answerStatus(ctx, x, overdue[x]) }) // a store that answers late must not hold up the due-loop
	}
}

// answerStatus tells callers how a transaction stands, or, while the store does not answer, how it was decided: a Java client takes an
// error for a commit that has failed, and its user would do the work again. Where there are leaders, the next one is asked.
func (c *Coordinator) answerStatus(ctx context.Context, x string, waiters []waiter) {
	s, err := c.cfg.Store.Load(ctx, x)
	for _, w := range waiters {
		switch {
		case err == nil:
			w.from.onReply(txn.Reply{Status: txn.Status(&s)}, nil)
		case c.cfg.Leads:
			w.from.onReply(txn.Reply{}, fmt.Errorf("%w: %v", errDecided, err)) // only its text, as the error itself may say that nothing was done
		default:
			w.from.onReply(txn.Reply{Status: w.decided}, nil)
		}
	}
}
