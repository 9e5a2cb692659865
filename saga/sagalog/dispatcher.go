package sagalog

import (
	"context"
	"slices"
	"time"
)

const (
	// maxInFlight bounds the requests that are being written at the same time, on all connections together.
	maxInFlight = 512
	// maxWriters bounds the connections that write groups. With several, a write need not wait for the round trip of the
	// one before it.
	maxWriters = 4
	// spareIdle is how long a connection other than the first is kept without work.
	spareIdle = 2 * time.Second
	// spareTimeout bounds the attempt to open such a connection, and is the pause after a failed attempt.
	spareTimeout = time.Second
	// heartbeatPatience is how long a heartbeat waits for an idle connection before another is opened for it.
	heartbeatPatience = 100 * time.Millisecond
	// slowRead is how long a query may take before it counts as waiting for a connection, as it does behind a pooler that
	// has none left.
	slowRead = 500 * time.Millisecond
	// shortagePause is how long no spare connections are used after somebody has waited for a connection.
	shortagePause = 30 * time.Second
)

// dispatcher is the group commit. It hands the waiting entries to an idle connection as one group, and sends the
// heartbeats ahead of them. One goroutine owns its fields; each job runs in a goroutine of its own, and reports back
// through finished.
type dispatcher struct {
	s *SQL
	// writers is how many connections may write groups.
	writers int
	queue   []*entry
	// idle has the most recently used connection last. open counts these, and the ones that have a job.
	idle []*connection
	open int
	// finished takes the end of a job, which runs in the dispatcher's goroutine.
	finished chan func()

	// heartbeatLate means that a heartbeat is due, and that no connection has become idle within heartbeatPatience.
	heartbeatDue, heartbeatLate, heartbeatRunning bool
	// connecting means that a spare connection is being opened. It counts in open.
	connecting bool

	// readSlots is how many places of the store's semaphore for reads the spare connections have taken. So the store needs
	// no more connections at its peak than it would without them.
	readSlots int
	// waits is the last count of waits for a connection, and shortUntil is the end of the shortagePause.
	waits      int64
	shortUntil time.Time
}

func (s *SQL) newDispatcher() *dispatcher {
	writers := maxWriters
	if limit := s.cfg.DB.Stats().MaxOpenConnections; limit > 0 { // leave most of a limited pool to the application
		writers = min(max(limit/4, 1), maxWriters)
	}
	if s.dialect == sqlite || s.shape.serializable {
		writers = 1
	}
	return &dispatcher{s: s, writers: writers, idle: []*connection{s.newConnection()}, open: 1, finished: make(chan func()),
		waits: s.countWaits()}
}

func (s *SQL) countWaits() int64 { return s.cfg.DB.Stats().WaitCount + s.slowReads.Load() }

// allowed returns how many connections may write now. The application and the reads come first: if one of them has had to
// wait for a connection, the dispatcher gives its spare ones back.
func (d *dispatcher) allowed() int {
	if waits := d.s.countWaits(); waits != d.waits {
		d.waits = waits
		d.shortUntil = time.Now().Add(shortagePause)
	}
	if time.Now().Before(d.shortUntil) {
		return 1
	}
	return d.writers
}

// takeReadSlot reports whether the semaphore for reads has a free place, and takes it.
func (d *dispatcher) takeReadSlot() bool {
	select {
	case d.s.reading <- struct{}{}:
		d.readSlots++
		return true
	default:
		return false
	}
}

// run dispatches until ctx ends, and then closes all connections.
func (d *dispatcher) run(ctx context.Context) {
	defer d.close()
	heartbeats := time.NewTicker(d.s.cfg.Lease / 3)
	defer heartbeats.Stop()
	var tidy, late <-chan time.Time
	for ctx.Err() == nil {
		d.dispatch(ctx)
		if d.open > 1 && tidy == nil {
			tidy = time.After(spareIdle / 2)
		}
		tick := heartbeats.C
		if d.heartbeatDue || d.heartbeatRunning {
			tick = nil
		}
		select {
		case e := <-d.s.entries:
			d.queue = append(d.queue, e)
		case finish := <-d.finished:
			finish()
		case <-tick:
			d.heartbeatDue = true
			late = time.After(min(heartbeatPatience, d.s.cfg.Lease/6))
		case <-late:
			d.heartbeatLate = d.heartbeatDue
		case <-tidy:
			tidy = nil
			d.closeSpares()
		case <-ctx.Done():
		}
	}
}

func (d *dispatcher) close() {
	for len(d.idle) < d.open {
		(<-d.finished)()
	}
	for _, c := range d.idle {
		c.drop()
	}
	for range d.readSlots {
		<-d.s.reading
	}
}

// dispatch gives the idle connections work.
func (d *dispatcher) dispatch(ctx context.Context) {
	for range len(d.s.entries) {
		d.queue = append(d.queue, <-d.s.entries)
	}
	if d.heartbeatDue && len(d.idle) > 0 {
		d.startHeartbeat(ctx)
	}
	// No group starts during a heartbeat. A write takes a shared lock on the node's row, and PostgreSQL would let it
	// overtake the heartbeat's request for an exclusive one.
	for len(d.queue) > 0 && len(d.idle) > 0 && !d.heartbeatRunning {
		d.startGroup(ctx)
	}
	if len(d.idle) > 0 || d.connecting || d.s.dialect == sqlite {
		return
	}
	if d.heartbeatLate || len(d.queue) > 0 && d.open < d.allowed() && d.takeReadSlot() {
		d.openSpare(ctx)
	}
}

// start runs a job on an idle connection. The function that the job returns runs in the dispatcher's goroutine.
func (d *dispatcher) start(job func(*connection) (finish func())) {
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

// takeBack makes a connection idle. It closes one that has failed or is surplus, unless that is the last.
func (d *dispatcher) takeBack(c *connection) {
	if n := d.established(); n > 1 && (c.conn == nil || n > d.allowed() && !d.heartbeatDue) {
		d.closeSpare(c)
		return
	}
	d.idle = append(d.idle, c)
}

// established counts the connections without one that is still being opened. That attempt may fail, so no other connection
// must be closed in its favour.
func (d *dispatcher) established() int {
	if d.connecting {
		return d.open - 1
	}
	return d.open
}

func (d *dispatcher) closeSpare(c *connection) {
	d.open--
	if d.readSlots >= d.open {
		d.readSlots--
		<-d.s.reading
	}
	d.s.stopped.Go(c.drop) // which may wait for the network
}

func (d *dispatcher) closeSpares() {
	for d.established() > 1 && len(d.idle) > 0 && (d.established() > d.allowed() || time.Since(d.idle[0].lastUsed) > spareIdle) {
		d.closeSpare(d.idle[0])
		d.idle = d.idle[1:]
	}
}

// openSpare adds a connection. No work waits for it, because the pool or the database may have none to give.
func (d *dispatcher) openSpare(ctx context.Context) {
	d.connecting = true
	d.open++
	d.idle = append(d.idle, d.s.newConnection())
	d.start(func(c *connection) func() {
		attempt, cancel := context.WithTimeout(ctx, spareTimeout)
		defer cancel()
		// A pooler accepts the login, and only lets the first statement wait for a server.
		if c.connect(attempt) != nil || c.conn.PingContext(attempt) != nil {
			c.drop()
			<-attempt.Done()
		}
		return func() { d.connecting = false }
	})
}

func (d *dispatcher) startHeartbeat(ctx context.Context) {
	d.heartbeatDue = false
	d.heartbeatLate = false
	d.heartbeatRunning = true
	d.start(func(c *connection) func() {
		c.heartbeat(ctx)
		return func() { d.heartbeatRunning = false }
	})
}

func (d *dispatcher) startGroup(ctx context.Context) {
	// The epoch is read before any entry counts as sent. So if a caller abandons one, a later epoch makes it fail.
	epoch, term := d.s.epochs.present()
	group := d.takeGroup(term)
	if len(group) == 0 {
		return
	}
	d.start(func(c *connection) func() {
		again := c.attempt(ctx, group, epoch, packed)
		return func() {
			again = slices.DeleteFunc(again, func(e *entry) bool { return !e.state.CompareAndSwap(sending, queued) })
			d.queue = append(again, d.queue...)
		}
	})
}

// takeGroup takes entries from the front of the queue, up to the first that does not fit into the group.
func (d *dispatcher) takeGroup(term int64) (group []*entry) {
	limit := maxInFlight / d.writers
	claimed := map[exclusiveKey]bool{}
	var skipped []*entry
	for ; len(d.queue) > 0 && len(skipped) < limit; d.queue = d.queue[1:] {
		e := d.queue[0]
		// On MySQL only steps have a single statement. In a group with other writes they would need a whole transaction.
		if d.s.upsertsRows && len(group) > 0 && e.changesOnlyRows() != group[0].changesOnlyRows() {
			skipped = append(skipped, e)
			continue
		}
		if e.groupLimit > 0 {
			limit = min(limit, e.groupLimit)
		}
		if len(group) >= limit || !claim(claimed, e.conditions) {
			break
		}
		switch {
		case !e.state.CompareAndSwap(queued, sending):
		case e.term != term:
			e.done <- d.s.fenced()
		default:
			group = append(group, e)
		}
	}
	d.queue = slices.Insert(d.queue, 0, skipped...)
	return group
}

// exclusiveKey identifies an instance, a business key or a row that only one request of a group may use. The conditions of
// a group are checked before any of its changes, so they could not tell that one request invalidates another.
type exclusiveKey struct {
	kind          conditionKind
	first, second any
}

// claim adds the keys of a request to those of its group, and reports whether they were all free.
func claim(claimed map[exclusiveKey]bool, conditions []condition) bool {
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
