// Package failover detects that a different server has taken over a database.
//
// A promoted replica may lack commits that the old primary acknowledged, including the work of finished global
// transactions. Qiao cannot prevent that, but reports it to operators. AT and XA data sources run a [Watcher], which
// polls the server's identity. When that changes, it reports a hazard: a sign that
// transactions may not be atomic. See DESIGN.md.
package failover

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

const (
	// checkInterval is the minimum time between two checks.
	checkInterval = 3 * time.Second
	// checksAfterUse is the number of checks that follow a call of Used.
	checksAfterUse = 20
	checkTimeout   = 10 * time.Second
	// announceEvery is how often an unchanged sighting is announced again while the database is in use. It limits how
	// old the coordinator's information can get.
	announceEvery = 5 * time.Minute
	// maxProbeGap is the maximum number of checks between two probes of a server that keeps rejecting them. It equals
	// one hour of use.
	maxProbeGap = 1200
)

// Config describes the database that a Watcher watches.
type Config struct {
	Pool       *sql.DB
	Dialect    schema.Dialect
	ResourceID string
	// Log receives a warning if the server's identity cannot be read. Nil means slog.Default.
	Log *slog.Logger
	// DatabaseID is the database's fingerprint, as defined by rm.DatabaseTeller. It can change when the server
	// restarts, so each check calls ReadDatabaseID to read it again. Both are optional, but DatabaseID requires
	// ReadDatabaseID.
	DatabaseID     string
	ReadDatabaseID func(context.Context, *sql.Conn) string
}

// Watcher polls the identity of a database's server while the database is in use. The result of a poll is a sighting
// (ext.Sighting), which records the server that was seen and the time. The Watcher announces changes to the
// coordinator, and reports a hazard if another server has taken over.
//
// A Watcher does nothing until Start is called. Its first query, the probe, finds
// out which kind of server it is watching. Each later poll is called a check.
type Watcher struct {
	cfg Config
	// identityQuery is the identity query. It is empty until a probe has succeeded, and stays empty if the database has no
	// server identity.
	identityQuery string
	// readClusterOrCatalog is topology.readClusterOrCatalog for this database. It may be nil.
	readClusterOrCatalog func(context.Context, *sql.Conn, *ext.Sighting) error
	// probeGap is the number of checks between two retries of a failed probe.
	probeGap int
	// checksUntilProbe is the number of checks left until the next retry, or 0 once a probe has succeeded.
	checksUntilProbe int
	// announcedAt is the time of the last announcement.
	announcedAt time.Time
	// used and refreshRequested record pending calls of Used and Refresh.
	used, refreshRequested atomic.Bool
	// wake ends the idle wait of the polling goroutine.
	wake    chan struct{}
	stop    context.CancelFunc
	running sync.WaitGroup

	// mu protects the fields below.
	mu         sync.Mutex
	seen       ext.Sighting
	databaseID string
	announce   func(...ext.Hazard)
}

// Start reads the server's identity, and starts the polling goroutine if there is anything to watch. Call it before the
// resource registers with the coordinator.
func (w *Watcher) Start(ctx context.Context, cfg Config) {
	w.cfg = cfg
	w.databaseID = cfg.DatabaseID
	w.announcedAt = time.Now()

	err := w.readFirstSighting(ctx)
	probeFailed := err != nil
	if probeFailed {
		w.probeGap = 1
		w.checksUntilProbe = 1
		log := cmp.Or(cfg.Log, slog.Default())
		log.WarnContext(ctx, "a fail-over of the database goes unnoticed until its server's identity can be read; it is asked for again",
			"resource", protocol.HideCredentials(cfg.ResourceID), "err", err)
	}
	if w.identityQuery == "" && w.databaseID == "" && !probeFailed { // there is nothing to watch
		return
	}

	// Do not derive this from ctx, which may carry a transaction or a trace.
	pollCtx, stop := context.WithCancel(context.Background())
	w.wake = make(chan struct{}, 1)
	w.stop = stop
	w.running.Go(func() { w.run(pollCtx) })
}

// readFirstSighting probes the server, and stores the result in w.seen. Even if the probe fails, it still sets the
// sighting's time, and tries to read its Cluster or Catalog field.
func (w *Watcher) readFirstSighting(ctx context.Context) error {
	conn, err := w.cfg.Pool.Conn(ctx)
	if err != nil {
		return err
	}
	w.seen, err = w.probe(ctx, conn)
	w.seen.At = cmp.Or(w.seen.At, w.announcedAt)
	w.addClusterOrCatalog(ctx, conn, &w.seen, ext.Sighting{})
	_ = conn.Close()
	return err
}

// probe chooses the identity query for this kind of server and runs it. If the query succeeds, probe saves it in
// w.identityQuery for later checks.
func (w *Watcher) probe(ctx context.Context, conn *sql.Conn) (ext.Sighting, error) {
	t, err := topologyOf(ctx, conn, w.cfg.Dialect)
	w.readClusterOrCatalog = t.readClusterOrCatalog
	if err != nil {
		return ext.Sighting{}, err
	}
	if t.identity == "" { // a cluster has no server identity
		return ext.Sighting{}, nil
	}
	seen, _, err := identify(ctx, conn, t.identity)
	if err != nil {
		return ext.Sighting{}, err
	}
	w.identityQuery = t.identity
	return seen, nil
}

// addClusterOrCatalog sets the Cluster or Catalog field of the current sighting. If the query fails, it copies both
// fields from the previous sighting.
func (w *Watcher) addClusterOrCatalog(ctx context.Context, conn *sql.Conn, current *ext.Sighting, previous ext.Sighting) {
	if w.readClusterOrCatalog == nil {
		return
	}
	if err := w.readClusterOrCatalog(ctx, conn, current); err != nil {
		current.Cluster = previous.Cluster
		current.Catalog = previous.Catalog
	}
}

// probeAgain retries a failed probe when the retry is due. It backs off exponentially, because some servers and proxies
// always reject the probe.
func (w *Watcher) probeAgain(ctx context.Context, conn *sql.Conn) {
	w.checksUntilProbe--
	if w.checksUntilProbe > 0 {
		return
	}
	if _, err := w.probe(ctx, conn); err != nil {
		w.probeGap = min(2*w.probeGap, maxProbeGap)
		w.checksUntilProbe = w.probeGap
	}
}

// Close stops the polling goroutine, and waits for it to exit.
func (w *Watcher) Close() {
	if w.stop != nil {
		w.stop()
		w.running.Wait()
	}
}

// Used makes the Watcher poll for the next minute. It is called after each phase two.
func (w *Watcher) Used() {
	w.used.Store(true)
	w.wakeUp()
}

// Refresh requests one check, whose result is announced even if nothing has changed.
func (w *Watcher) Refresh() {
	w.refreshRequested.Store(true)
	w.wakeUp()
}

func (w *Watcher) wakeUp() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// Latest returns the most recent sighting and database fingerprint.
func (w *Watcher) Latest() (seen ext.Sighting, databaseID string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen, w.databaseID
}

// AnnounceBy implements the method of ext.Sighter. It sets the callback that reports hazards and registers the resource
// again, which sends the latest sighting to the coordinator. f must not block.
func (w *Watcher) AnnounceBy(f func(...ext.Hazard)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.announce = f
}

// run is the polling loop. It sleeps while no checks are left, so that an idle service keeps no connection open. Failed
// checks are not counted, so polling continues until the primary is back.
func (w *Watcher) run(ctx context.Context) {
	checksLeft := 0
	for {
		if err := sleep.For(ctx, checkInterval); err != nil {
			return
		}
		if checksLeft == 0 {
			select {
			case <-w.wake:
				checksLeft = 1
			case <-ctx.Done():
				return
			}
		}
		if w.used.Swap(false) {
			checksLeft = checksAfterUse
		}
		if w.check(ctx) {
			checksLeft--
		}
	}
}

// check polls the database once and records the result. It returns false if the primary cannot be reached.
func (w *Watcher) check(ctx context.Context) (succeeded bool) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	poolWasEmpty := w.cfg.Pool.Stats().OpenConnections == 0
	current := ext.Sighting{At: time.Now()}
	conn, err := w.cfg.Pool.Conn(ctx)
	if err != nil {
		return false
	}
	defer func() {
		// Discard the connection in two cases. After a failed check it may lead to a former primary, which keeps its
		// connections open. And if the pool was empty, an idle connection would take a slot from the application behind
		// a pooler.
		if !succeeded || poolWasEmpty {
			_ = conn.Raw(func(any) error { return driver.ErrBadConn }) // makes database/sql discard the connection
		}
		_ = conn.Close()
	}()

	if w.checksUntilProbe > 0 {
		w.probeAgain(ctx, conn)
	}
	previous, databaseID := w.Latest()
	var sinceReplay time.Duration
	if w.identityQuery != "" {
		current, sinceReplay, err = identify(ctx, conn, w.identityQuery)
		if current.Server == "" {
			// The query has failed, or the server is not the primary. The latter counts as a successful check only if
			// no primary was seen before.
			return err == nil && previous.Server == ""
		}
	}
	if databaseID != "" {
		databaseID = cmp.Or(w.cfg.ReadDatabaseID(ctx, conn), databaseID)
	}
	w.addClusterOrCatalog(ctx, conn, &current, previous)
	w.record(ctx, current, databaseID, sinceReplay)
	return true
}

// record stores the result of a check. It announces the result if something has changed, if Refresh requested it, or if
// announceEvery has passed. If another server has taken over, it also reports a failover hazard.
func (w *Watcher) record(ctx context.Context, current ext.Sighting, databaseID string, sinceReplay time.Duration) {
	var hazards []ext.Hazard
	w.mu.Lock()
	current.Reported = w.seen.Reported
	if current.Replaces(w.seen) {
		// Work may be lost since the old server was last seen, or since the last replayed commit if that is earlier.
		sinceSeen := current.At.Sub(w.seen.At)
		from := current.At.Add(-max(sinceReplay, sinceSeen))
		hazards = append(hazards, ext.FailoverHazard(w.cfg.ResourceID, from, time.Now()))
		current.Reported = true
	}
	sightingChanged := current.Server != w.seen.Server || current.Cluster != w.seen.Cluster || current.Catalog != w.seen.Catalog
	changed := sightingChanged || databaseID != w.databaseID
	requested := w.refreshRequested.Swap(false)
	due := requested || changed || current.At.Sub(w.announcedAt) >= announceEvery
	w.seen = current
	w.databaseID = databaseID
	announce := w.announce
	w.mu.Unlock()

	if announce != nil && due {
		w.announcedAt = current.At
		announce(hazards...)
	} else if hazards != nil {
		// There is no callback if a wrapper hides the resource from its client, so report the hazard directly.
		hazard.Report(ctx, hazards[0])
	}
}
