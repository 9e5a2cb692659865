package sagalog

import (
	"context"
	"slices"
	"time"
)

// This file combines a node's requests into groups. If 50 sagas each log a step at the same moment, they share their
// commits. A request waits in the queue as an entry, which is abandoned if its caller stops waiting.

const (
	// maxInFlight limits the number of requests that are being written at the same time, across all connections.
	maxInFlight = 512
	// maxMySQLGroup limits a group on MySQL and MariaDB, whose memory for a statement grows with each request.
	maxMySQLGroup = 32
	// maxWriters limits the number of connections that write groups. With several connections, a write need not wait
	// for the round trip of the previous write.
	maxWriters = 4
	// spareIdleTimeout is how long a spare connection may stay idle before it is closed.
	spareIdleTimeout = 2 * time.Second
	// spareTimeout limits an attempt to open a spare connection. After a failed attempt, the next one starts only when
	// this time has passed.
	spareTimeout = time.Second
	// heartbeatConnectionWait is how long a heartbeat waits for an idle connection before a new connection is opened for it.
	heartbeatConnectionWait = 100 * time.Millisecond
	// slowRead is the duration after which a query is assumed to be waiting for a connection. That happens behind a
	// connection pooler that has no free connections.
	slowRead = 500 * time.Millisecond
	// shortagePause is how long the dispatcher avoids spare connections after any user of the pool has had to wait for
	// a connection.
	shortagePause = 30 * time.Second
)

// dispatcher implements group commit. It takes the queued entries, and gives them to an idle connection as one group,
// which is written in one transaction. It also sends the node's heartbeats, which have priority over the queue.
//
// The dispatcher always keeps one connection. Under load it opens more, called spare connections, and closes them when
// they are idle or the pool is short of connections.
//
// Only the goroutine in run accesses the fields. Each job (a group, a heartbeat or a connection attempt) runs in its
// own goroutine, and reports back through the channel finished.
type dispatcher struct {
	store *SQL
	// writerLimit is the maximum number of connections that write groups.
	writerLimit int
	queue       []*entry
	// idle holds the connections that have no job. The most recently used connection is last.
	idle []*connection
	// open counts the idle connections and the connections that are running a job.
	open int
	// finished receives a callback from each job that has ended. The callback runs in the dispatcher's goroutine.
	finished chan func()

	// heartbeatDue is true from the heartbeat's tick until it has a connection. heartbeatRunning is true from then
	// until it ends.
	heartbeatDue, heartbeatRunning bool
	// heartbeatLate is true if a heartbeat is due and no connection has become idle within heartbeatConnectionWait.
	heartbeatLate bool
	// connecting is true while a spare connection is being opened. That connection is already counted in open.
	connecting bool

	// readSlots is the number of slots of SQL.readSemaphore, which limits the
	// store's concurrent queries, that spare connections hold. Because spare
	// connections use these slots, they do not raise the store's peak number of
	// connections.
	readSlots int
	// lastWaitCount is the last result of countWaits.
	lastWaitCount int64
	// shortageUntil is the end of the current shortagePause.
	shortageUntil time.Time
}

func (s *SQL) newDispatcher() *dispatcher {
	writers := maxWriters
	if limit := s.cfg.DB.Stats().MaxOpenConnections; limit > 0 { // leave most of a limited pool to the application
		writers = min(max(limit/4, 1), maxWriters)
	}
	if s.dialect == sqlite || s.traits.serializable {
		writers = 1
	}
	return &dispatcher{
		store:         s,
		writerLimit:   writers,
		idle:          []*connection{s.newConnection()},
		open:          1,
		finished:      make(chan func()),
		lastWaitCount: s.countWaits(),
	}
}

// countWaits returns how often a user of the connection pool has had to wait for a connection so far. Slow reads count
// as waits.
func (s *SQL) countWaits() int64 { return s.cfg.DB.Stats().WaitCount + s.slowReads.Load() }

// allowedWriters returns the number of connections that may write at the moment. The application and the store's reads have
// priority. If either has had to wait for a connection, only one writer is allowed for the next shortagePause, so the
// spare connections are closed.
func (d *dispatcher) allowedWriters() int {
	if waits := d.store.countWaits(); waits != d.lastWaitCount {
		d.lastWaitCount = waits
		d.shortageUntil = time.Now().Add(shortagePause)
	}
	if time.Now().Before(d.shortageUntil) {
		return 1
	}
	return d.writerLimit
}

// takeReadSlot tries to take a slot of the read semaphore without blocking, and reports whether it succeeded.
func (d *dispatcher) takeReadSlot() bool {
	select {
	case d.store.readSemaphore <- struct{}{}:
		d.readSlots++
		return true
	default:
		return false
	}
}

// run dispatches until ctx ends, and then closes all connections.
func (d *dispatcher) run(ctx context.Context) {
	defer d.close()
	heartbeats := time.NewTicker(d.store.cfg.Lease / 3)
	defer heartbeats.Stop()
	var closeSparesTimer, heartbeatLateTimer <-chan time.Time
	for ctx.Err() == nil {
		d.dispatch(ctx)
		if d.open > 1 && closeSparesTimer == nil {
			closeSparesTimer = time.After(spareIdleTimeout / 2)
		}
		tick := heartbeats.C
		if d.heartbeatDue || d.heartbeatRunning {
			tick = nil
		}
		select {
		case e := <-d.store.entries:
			d.queue = append(d.queue, e)
		case finish := <-d.finished:
			finish()
		case <-tick:
			d.heartbeatDue = true
			heartbeatLateTimer = time.After(min(heartbeatConnectionWait, d.store.cfg.Lease/6))
		case <-heartbeatLateTimer:
			d.heartbeatLate = d.heartbeatDue
		case <-closeSparesTimer:
			closeSparesTimer = nil
			d.closeSpares()
		case <-ctx.Done():
		}
	}
}

// close waits for the running jobs, closes all connections and releases their read slots.
func (d *dispatcher) close() {
	for len(d.idle) < d.open {
		finish := <-d.finished
		finish()
	}
	for _, c := range d.idle {
		c.drop()
	}
	for range d.readSlots {
		<-d.store.readSemaphore
	}
}

// dispatch assigns a due heartbeat and the queued entries to idle connections. If work remains, it may open a spare
// connection.
func (d *dispatcher) dispatch(ctx context.Context) {
	for range len(d.store.entries) {
		d.queue = append(d.queue, <-d.store.entries)
	}
	if d.heartbeatDue && len(d.idle) > 0 {
		d.startHeartbeat(ctx)
	}
	// Do not start a group during a heartbeat. A write takes a shared lock on the node's row, and PostgreSQL would
	// grant it ahead of the heartbeat's request for an exclusive lock.
	for len(d.queue) > 0 && len(d.idle) > 0 && !d.heartbeatRunning {
		d.startGroup(ctx)
	}
	if len(d.idle) > 0 || d.connecting || d.store.dialect == sqlite {
		return
	}
	// A late heartbeat always gets a new connection. Queued entries get one only within the limits.
	if d.heartbeatLate {
		d.openSpare(ctx)
		return
	}
	if len(d.queue) > 0 && d.open < d.allowedWriters() && d.takeReadSlot() {
		d.openSpare(ctx)
	}
}

// startJob runs a job on an idle connection. The function that the job returns runs in the dispatcher's goroutine.
func (d *dispatcher) startJob(job func(*connection) (finish func())) {
	c := d.idle[len(d.idle)-1]
	d.idle = d.idle[:len(d.idle)-1]
	go func() {
		finish := job(c)
		d.finished <- func() {
			finish()
			d.takeBack(c)
		}
	}()
}

// takeBack returns a connection to the idle list after its job. It closes the
// connection instead if the connection has failed, or if it exceeds the allowed
// number and no heartbeat is waiting for it. It never closes the last connection.
func (d *dispatcher) takeBack(c *connection) {
	if n := d.established(); n > 1 {
		failed := c.conn == nil
		if failed || (n > d.allowedWriters() && !d.heartbeatDue) {
			d.closeSpare(c)
			return
		}
	}
	d.idle = append(d.idle, c)
}

// established counts the connections, excluding a spare connection that is still being opened. That attempt may fail,
// so it must not cause a working connection to be closed.
func (d *dispatcher) established() int {
	if d.connecting {
		return d.open - 1
	}
	return d.open
}

// closeSpare closes a connection in the background, and releases a read slot if the remaining spare connections do not
// need it.
func (d *dispatcher) closeSpare(c *connection) {
	d.open--
	// The remaining spare connections need at most d.open-1 slots. A connection that
	// was opened for a late heartbeat has no slot.
	if d.readSlots >= d.open {
		d.readSlots--
		<-d.store.readSemaphore
	}
	d.store.goroutines.Go(c.drop) // Closing may block on the network.
}

// closeSpares closes the spare connections that have been idle for spareIdleTimeout or that exceed the allowed number.
func (d *dispatcher) closeSpares() {
	for d.established() > 1 && len(d.idle) > 0 {
		oldest := d.idle[0]
		tooMany := d.established() > d.allowedWriters()
		if !tooMany && time.Since(oldest.lastUsed) <= spareIdleTimeout {
			return
		}
		d.closeSpare(oldest)
		d.idle = d.idle[1:]
	}
}

// openSpare opens a spare connection in the background. No work is assigned to it until it is open, because the pool or
// the database may have no connection available.
func (d *dispatcher) openSpare(ctx context.Context) {
	d.connecting = true
	d.open++
	d.idle = append(d.idle, d.store.newConnection())
	d.startJob(func(c *connection) func() {
		attempt, cancel := context.WithTimeout(ctx, spareTimeout)
		defer cancel()
		// Ping as well, because a connection pooler accepts the login at once. Only the first statement waits for a
		// free server connection.
		if c.connect(attempt) != nil || c.conn.PingContext(attempt) != nil {
			c.drop()
			<-attempt.Done() // Wait for spareTimeout to pass, which delays the next attempt.
		}
		return func() { d.connecting = false }
	})
}

func (d *dispatcher) startHeartbeat(ctx context.Context) {
	d.heartbeatDue = false
	d.heartbeatLate = false
	d.heartbeatRunning = true
	d.startJob(func(c *connection) func() {
		c.heartbeat(ctx)
		return func() { d.heartbeatRunning = false }
	})
}

// startGroup takes a group from the queue and writes it on an idle connection. Entries that must be retried return to
// the front of the queue.
func (d *dispatcher) startGroup(ctx context.Context) {
	// Read the epoch before any entry is marked as sending. If a caller then abandons its entry, the new epoch that
	// settleUnknownWrites stores is certain to differ from this one, and fences the write off.
	epoch, term := d.store.epochs.currentAndTerm()
	group := d.takeGroup(term)
	if len(group) == 0 {
		return
	}
	d.startJob(func(c *connection) func() {
		again := c.attemptGroup(ctx, group, epoch, packed)
		return func() {
			again = slices.DeleteFunc(again, func(e *entry) bool {
				requeued := e.state.CompareAndSwap(sending, queued) // This fails if the entry was abandoned.
				return !requeued
			})
			d.queue = append(again, d.queue...)
		}
	})
}

// takeGroup removes entries from the front of the queue, until it reaches an entry that does not fit into the group. It
// drops abandoned entries, and fails the entries of an earlier term with ErrFenced.
func (d *dispatcher) takeGroup(term int64) (group []*entry) {
	limit := maxInFlight / d.writerLimit
	if d.store.dialect == mysql {
		limit = maxMySQLGroup * maxWriters / d.writerLimit
	}
	claimed := map[exclusiveKey]bool{}
	var skipped []*entry
	for ; len(d.queue) > 0 && len(skipped) < limit; d.queue = d.queue[1:] {
		e := d.queue[0]
		// On MySQL, only writes that change nothing but step rows can be sent as a single statement. Keep them apart
		// from other writes, because a mixed group would need a full transaction.
		if d.store.upsertsRows && len(group) > 0 && e.changesOnlyRows() != group[0].changesOnlyRows() {
			skipped = append(skipped, e)
			continue
		}
		// After a group has failed for an unknown reason, its entries are retried in
		// smaller groups to find the cause.
		if e.groupLimit > 0 {
			limit = min(limit, e.groupLimit)
		}
		if len(group) >= limit || !claimExclusiveKeys(claimed, e.conditions) {
			break
		}
		switch {
		case !e.state.CompareAndSwap(queued, sending): // The entry was abandoned, so drop it.
		case e.term != term:
			e.done <- d.store.fencedError()
		default:
			group = append(group, e)
		}
	}
	d.queue = slices.Insert(d.queue, 0, skipped...)
	return group
}

// exclusiveKey identifies an instance, a business key or a step row that at most one request of a group may use. All
// conditions of a group are checked before any of its changes are made. So the check would not detect that one request
// invalidates another request's condition.
type exclusiveKey struct {
	kind          conditionKind
	first, second any
}

// claimExclusiveKeys reports whether all exclusive keys of a request's conditions are still unused in the group. If so, it adds them
// to claimed.
func claimExclusiveKeys(claimed map[exclusiveKey]bool, conditions []condition) bool {
	var keys []exclusiveKey
	for _, c := range conditions {
		switch c.kind {
		case instanceUnchanged, instanceIsNew:
			keys = append(keys, exclusiveKey{kind: instanceUnchanged, first: c.key[0]})
		case keyIsNew, rowIsNew, rowExists:
			keys = append(keys, exclusiveKey{c.kind, c.key[0], c.key[1]})
		}
	}
	if slices.ContainsFunc(keys, func(k exclusiveKey) bool { return claimed[k] }) {
		return false
	}
	for _, k := range keys {
		claimed[k] = true
	}
	return true
}
