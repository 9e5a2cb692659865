package outbox

import (
	"context"
	"database/sql"
	"log/slog"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
	"weak"

	"github.com/qiao-tx/qiao/internal/backlog"
)

// collectTimeout is how long a collection of metrics waits for the databases. A count that takes longer continues, and its
// result is used by the next collection.
const collectTimeout = 2 * time.Second

// monitors holds a monitor for each connection pool on which an outbox has been opened.
//
// It is global because neither type is a suitable owner. A process without a Relay must also report its messages, and
// an Outbox has no Close method that could stop a monitor.
var monitors = struct {
	sync.Mutex
	byPool map[weak.Pointer[sql.DB]]*monitor
}{byPool: map[weak.Pointer[sql.DB]]*monitor{}}

// registerCollector registers collectSamples with the metrics on its first call.
var registerCollector = sync.OnceFunc(func() { backlog.Observe(collectSamples) })

// monitor counts the messages of one outbox when metrics are collected.
type monitor struct {
	pool         weak.Pointer[sql.DB]
	driver, name string
	log          *backlog.Failures

	mu sync.Mutex
	// last is the result of the latest successful count (a census), or nil if there
	// has been none.
	last *census
	// unknownSince is the start time of the first count since last that has not succeeded, because it has failed or is
	// still running. It is zero if last is up to date.
	unknownSince time.Time
	// counting is closed when the running count ends. It is nil if no count is running.
	counting chan struct{}
}

// addMonitor adds o to the metrics until its pool is closed.
func addMonitor(o *Outbox) {
	registerCollector()
	pool := weak.Make(o.pool.DB)
	monitors.Lock()
	defer monitors.Unlock()
	if monitors.byPool[pool] == nil {
		monitors.byPool[pool] = &monitor{pool: pool, driver: o.driver, name: o.name,
			log: backlog.NewFailureLog(backlog.Outbox, slog.Default())}
		runtime.AddCleanup(o.pool.DB, removeMonitor, pool)
	}
}

// removeMonitor removes the monitor of a pool that was closed or garbage collected.
func removeMonitor(pool weak.Pointer[sql.DB]) {
	monitors.Lock()
	defer monitors.Unlock()
	delete(monitors.byPool, pool)
}

func allMonitors() []*monitor {
	monitors.Lock()
	defer monitors.Unlock()
	return slices.Collect(maps.Values(monitors.byPool))
}

// collectSamples returns the metrics of all outboxes. It queries the databases concurrently, so that a hanging database does
// not hide the metrics of the others.
func collectSamples(ctx context.Context) []backlog.Sample {
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()
	var counts []<-chan struct{}
	for _, m := range allMonitors() {
		counts = append(counts, m.startCount())
	}
	for _, done := range counts {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	// Two pools may connect to the same table. So for databases with the same name, report the worst value instead of
	// the sum.
	worst := map[backlog.Sample]backlog.Sample{}
	for _, m := range allMonitors() {
		for _, s := range m.samples() {
			series := backlog.Sample{Kind: s.Kind, Resource: s.Resource}
			s.Size = max(s.Size, worst[series].Size)
			s.Oldest = backlog.Earlier(s.Oldest, worst[series].Oldest)
			worst[series] = s
		}
	}
	return slices.Collect(maps.Values(worst))
}

// startCount starts a count in the background unless one is already running. The returned channel is closed when the
// count ends.
func (m *monitor) startCount() (done <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.counting == nil {
		m.counting = make(chan struct{})
		m.unknownSince = backlog.Earlier(m.unknownSince, time.Now())
		go m.count(m.last)
	}
	return m.counting
}

// count takes a census of the outbox and stores the result. It removes the monitor if the pool has been closed or
// garbage collected.
func (m *monitor) count(previous *census) {
	defer m.endCount()
	db := m.pool.Value()
	if db == nil {
		removeMonitor(m.pool)
		return
	}
	ctx, cancel := context.WithTimeout(withoutGlobalTx(context.Background()), databaseTimeout)
	defer cancel()
	o := &Outbox{database: newDatabase(db, m.driver)}
	c, err := o.takeCensus(ctx, previous)
	switch {
	case err == nil:
		m.log.Done(ctx, m.name, "count")
		m.record(c)
	case strings.HasSuffix(err.Error(), "sql: database is closed"): // database/sql does not export this error
		removeMonitor(m.pool)
	default:
		m.log.Failed(ctx, m.name, "count", "the messages of the outbox cannot be counted; its metrics report them as overdue",
			"database", m.name, "error", err)
	}
}

func (m *monitor) record(c *census) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last = c
	m.unknownSince = time.Time{}
}

func (m *monitor) endCount() {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.counting)
	m.counting = nil
}

// samples returns the result of the last count as metrics.
//
// While the database does not respond, it may hold unsent messages. So at least one waiting message is reported, with
// an age that keeps growing.
func (m *monitor) samples() (all []backlog.Sample) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var due tally
	if m.last != nil {
		due = m.last.due
		all = append(all, m.sample(backlog.OutboxSetAside, m.last.aside))
	}
	if !m.unknownSince.IsZero() {
		due = tally{max(due.size, 1), backlog.Earlier(due.oldest, m.unknownSince)}
	}
	return append(all, m.sample(backlog.Outbox, due))
}

func (m *monitor) sample(kind backlog.Kind, t tally) backlog.Sample {
	return backlog.Sample{Kind: kind, Resource: m.name, Size: t.size, Oldest: t.oldest}
}
