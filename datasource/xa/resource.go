package xa

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/connbudget"
	"github.com/qiao-tx/qiao/datasource/internal/failover"
	"github.com/qiao-tx/qiao/datasource/internal/hybrid"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/shardproxy"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// Resource represents an XA database to the coordinator, and carries out its phase-two requests. It also holds the
// state that all connections of a [Connector] share.
type Resource struct {
	cfg      Config
	inner    driver.Connector
	db       database
	branches *registry
	// poolWatch detects deadlocks between row locks and the application's connection pool.
	poolWatch *poolwatch.Watch
	// at leads to the AT half of a data source with AlsoXA. Its fields are nil on other data sources.
	at *hybrid.Link
	// pool provides the sessions for phase two and for other internal queries. On
	// MariaDB and older MySQL, a prepared branch stays attached to its own session.
	// The registry (the field branches) then holds that session for phase two
	// instead.
	pool *connbudget.Pool
	// budget limits the internal connections that all data sources of the process keep on one server.
	budget *connbudget.Account
	// idle counts against the budget the sessions that the registry keeps for reuse
	// after their phase two.
	idle *connbudget.Tracker
	// connectionLimit is the number of connections that the server allows. It is 0 until isCrowded needs it.
	connectionLimit atomic.Int32
	// failoverWatcher watches the database for failovers.
	failoverWatcher *failover.Watcher
	closed          atomic.Bool
	// refusal, if set, is the error with which every branch fails. It is set behind a sharding proxy and on several primaries.
	refusal error
	// useScripts is true if several statements can be sent in one query: the driver supports it, and no proxy interferes.
	useScripts bool
	// probeSemaphore is a semaphore that allows one self-deadlock probe at a time, so that probes do not use up the
	// connections of phase two.
	probeSemaphore chan struct{}
	// tables caches table schemas. It is used only for branches that seem to have changed nothing, and to inspect functions.
	tables    *meta.Cache
	notifying notifyingFunctions
	// switchesDatabases is set once any session has run USE. A table name may then refer to different tables in
	// different sessions.
	switchesDatabases atomic.Bool
}

var (
	_ rm.Resource = (*Resource)(nil)
	_ ext.Sighter = (*Resource)(nil)
	_ rm.Closable = (*Resource)(nil)
)

// ID returns the resource id.
func (r *Resource) ID() string { return r.cfg.ResourceID }

// BranchType returns protocol.TypeXA.
func (r *Resource) BranchType() protocol.BranchType { return protocol.TypeXA }

// Closed reports whether the data source was closed, so that it may be opened again.
func (r *Resource) Closed() bool { return r.closed.Load() }

// Sighting implements ext.Sighter. It returns the failover watcher's latest
// observation of which server is the primary.
func (r *Resource) Sighting() ext.Sighting {
	seen, _ := r.failoverWatcher.Latest()
	return seen
}

// AnnounceBy implements ext.Sighter. It sets the function through which the failover
// watcher reports hazards (signs that a transaction may not be atomic) to the
// coordinator.
func (r *Resource) AnnounceBy(f func(...ext.Hazard)) { r.failoverWatcher.AnnounceBy(f) }

// Connector opens connections that take part in global transactions. Close it
// after the last of them: database/sql does so in DB.Close.
type Connector struct {
	inner driver.Connector
	res   *Resource

	// stop ends the goroutine that closes expired sessions, and running waits for it. stop is nil if there is no such
	// goroutine.
	stop      context.CancelFunc
	running   sync.WaitGroup
	closeOnce sync.Once
	closeErr  error
}

// Open wraps a driver's connector and registers the database with the coordinator. Closing the result also closes
// inner, if inner is an io.Closer. Open returns [ErrNotSupported] if the database cannot prepare transactions, or an
// error of the database or the coordinator.
func Open(ctx context.Context, inner driver.Connector, cfg Config) (*Connector, error) {
	warnings := cmp.Or(cfg.Log, slog.Default())
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	r := &Resource{cfg: cfg, inner: inner, db: databaseOf(cfg), branches: newRegistry(), budget: connbudget.Join(cfg.Dialect, cfg.ResourceID)}
	r.pool = r.budget.OpenPool(inner, connbudget.Background)
	r.idle = r.budget.Track(r.branches.idleCount, r.branches.closeIdle)
	r.probeSemaphore = make(chan struct{}, 1)
	r.poolWatch = poolwatch.New(ctx)
	r.at = cmp.Or(hybrid.From(ctx), new(hybrid.Link))
	r.failoverWatcher = new(failover.Watcher)
	r.tables = meta.New(cfg.Dialect)
	if err := r.budget.RunJob(ctx, func() error { return r.initialize(ctx, warnings) }); err != nil {
		return nil, errors.Join(fmt.Errorf("datasource: %w", err), r.closePool(), wrap.CloseConnector(inner))
	}
	c := &Connector{inner: inner, res: r}
	if r.refusal != nil { // do not register: it must not receive phase-two requests for other services' branches
		return c, nil
	}
	if err := cfg.Coordinator.RegisterResource(ctx, r); err != nil {
		r.failoverWatcher.Close()
		return nil, errors.Join(fmt.Errorf("register the resource %s: %w", protocol.HideCredentials(r.ID()), err), r.closePool(), wrap.CloseConnector(inner))
	}
	openResources.Store(r, nil)
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	c.stop = stop
	c.running.Go(func() { r.closeExpiredSessions(running) })
	return c, nil
}

// initialize does the part of Open that needs the database: it checks the server and starts watching for failovers.
func (r *Resource) initialize(ctx context.Context, warnings *slog.Logger) error {
	err := r.check(ctx)
	severalWriters := errors.Is(err, errGalera) || errors.Is(err, errSeveralPrimaries)
	if severalWriters && r.cfg.BesideAT { // AT works there, so only the XA branches are refused.
		r.refusal = err
		warnings.WarnContext(ctx, "local transactions under XA will be refused",
			"resource", protocol.HideCredentials(r.ID()), "err", r.refusal)
		return nil
	}
	if err != nil {
		return err
	}
	if r.refusal != nil {
		return nil
	}
	r.pool.ReadServerLimit(ctx)
	r.failoverWatcher.Start(ctx, failover.Config{Pool: r.pool.DB, Dialect: r.cfg.Dialect, ResourceID: r.ID(), Log: warnings})
	return nil
}

func (r *Resource) closePool() error {
	r.budget.Leave()
	return r.pool.Close()
}

// check verifies that the database supports XA, and looks for a sharding proxy in front of it.
//
// ShardingSphere-Proxy for PostgreSQL passes the database's checks and even acknowledges PREPARE TRANSACTION, but loses
// the changes. Reads and local transactions work there, so only branches are refused. For MySQL the proxy forwards XA
// statements, which can work with a single data source, so check only warns.
func (r *Resource) check(ctx context.Context) error {
	connected := false
	err := r.borrow(ctx, func(s querier) error {
		connected = true
		return r.db.check(ctx, s)
	})
	if !connected {
		return err
	}
	postgres := r.cfg.Dialect == schema.PostgreSQL
	proxy, detectErr := shardproxy.Detect(ctx, r.pool, postgres)
	if proxy == "" && sqlerr.Transient(detectErr) { // It is unknown whether there is a proxy.
		return cmp.Or(err, detectErr)
	}
	if proxy != "" { // Vitess has no XA, so it fails the check in any case
		refusal := fmt.Errorf("%w: the server is %s, which does not prepare branches: %s", ErrNotSupported, proxy, shardproxy.Remedy)
		switch {
		case err != nil:
			return errors.Join(refusal, err)
		case postgres:
			r.refusal = refusal
		default:
			r.cfg.Log.Warn("XA through a sharding proxy is safe only with a single data source", "proxy", proxy, "remedy", shardproxy.Remedy)
		}
	} else if err == nil && !postgres {
		r.checkScripts(ctx)
	}
	return cmp.Or(err, ctx.Err()) // an interrupted probe proves nothing
}

// closeExpiredSessions closes sessions that were held or idle for too long, until ctx ends.
func (r *Resource) closeExpiredSessions(ctx context.Context) {
	keep := r.cfg.Hold
	if keep < 0 { // Only idle sessions are kept.
		keep = DefaultHold
	}
	ticker := time.NewTicker(min(time.Second, max(10*time.Millisecond, keep/4))) // a quarter of the time, within limits
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-ticker.C:
			for _, s := range r.branches.takeExpired(now.Add(-keep)) {
				_ = s.close() // the server keeps any prepared branch
			}
		}
	}
}

// Resource returns the resource that Open registered with the coordinator.
func (c *Connector) Resource() *Resource { return c.res }

// Connect returns a connection for the pool.
func (c *Connector) Connect(ctx context.Context) (driver.Conn, error) {
	s, err := c.res.openSession(ctx)
	if err != nil {
		return nil, err
	}
	c.res.countConns(1)
	return wrap.ConnAlike(&conn{res: c.res, session: s}, s.inner), nil
}

// reuseSession returns an unused session that still works, or nil.
func (r *Resource) reuseSession(ctx context.Context) *session {
	for s := r.branches.takeUnused(); s != nil; s = r.branches.takeUnused() {
		s.closeStale()
		s.mu.Lock()
		err := s.reset(ctx)
		s.mu.Unlock()
		if err == nil {
			return s
		}
		_ = s.close() // try the next session
	}
	return nil
}

// reuseOrConnect returns an unused session, or else opens one.
func (r *Resource) reuseOrConnect(ctx context.Context) (*session, error) {
	if s := r.reuseSession(ctx); s != nil {
		return s, nil
	}
	// If the server has too many connections, Displacing closes idle connections of
	// other data sources, and retries.
	inner, err := r.budget.Displacing(r.inner).Connect(ctx)
	if err != nil {
		return nil, err
	}
	s := &session{inner: inner}
	if r.useScripts {
		s.scripter, _ = inner.(pipeline.Scripter)
	}
	return s, nil
}

// countConns keeps the pool watch informed of the size of the application's pool. With BesideAT it does nothing,
// because the pool then consists of AT's connections.
func (r *Resource) countConns(delta int32) {
	if !r.cfg.BesideAT {
		r.poolWatch.Open.Add(delta)
	}
}

// UsedBy records the pool that holds the connector's connections, so that deadlocks on the pool's limit can be
// detected.
func (c *Connector) UsedBy(db *sql.DB) { c.res.poolWatch.DB.Store(db) }

// Driver returns the wrapped driver.
func (c *Connector) Driver() driver.Driver { return c.inner.Driver() }

// Close stops serving phase two in this process, and closes the internal connections and the wrapped connector.
// Prepared branches stay prepared, and other processes receive their phase-two requests. Close waits at most five
// seconds for the driver.
func (c *Connector) Close() error {
	c.closeOnce.Do(func() {
		c.res.closed.Store(true)
		openResources.Delete(c.res)
		done := make(chan error, 1)
		go func() { done <- c.closeSessions() }()
		select {
		case c.closeErr = <-done:
		case <-time.After(cleanupTimeout):
			c.closeErr = fmt.Errorf("the driver is still closing its connections: %w", context.DeadlineExceeded)
		}
	})
	return c.closeErr
}

func (c *Connector) closeSessions() error {
	if c.stop != nil {
		c.stop()
		c.running.Wait()
	}
	for _, s := range c.res.branches.close() {
		_ = s.close()
	}
	c.res.failoverWatcher.Close()
	return errors.Join(c.res.closePool(), wrap.CloseConnector(c.inner))
}

// borrowAttempts is the number of sessions that borrow tries before it gives up.
const borrowAttempts = 3

// borrow runs work on a session of the phase-two pool. If work fails with driver.ErrBadConn, which means that nothing
// was sent, borrow retries on another session. It also retries after making room on a full server.
func (r *Resource) borrow(ctx context.Context, work func(querier) error) (err error) {
	for range borrowAttempts {
		var c *sql.Conn
		c, err = r.pool.Conn(ctx)
		if sqlerr.TooManyConnections(err) && r.makeRoom() && sleep.For(ctx, pollInterval) == nil { // The server needs a moment.
			continue
		}
		if err != nil {
			return fmt.Errorf("connect to the database: %w", err)
		}
		err = work(pooledQuerier{c, r.useScripts})
		if wrap.ReadOnly(err) || errors.Is(err, errReadOnly) {
			// discard the session: after a failover, a new one reaches the new primary
			_ = c.Raw(func(any) error { return driver.ErrBadConn }) // Raw only returns this same error
		}
		closeErr := ignoreConnDone(c.Close())
		if !errors.Is(err, driver.ErrBadConn) {
			return errors.Join(err, closeErr)
		}
	}
	return err
}

// ignoreConnDone returns nil for sql.ErrConnDone, which Close returns if a broken connection has already been closed.
func ignoreConnDone(err error) error {
	if errors.Is(err, sql.ErrConnDone) {
		return nil
	}
	return err
}

// pooledQuerier implements querier for a connection of a sql.DB.
type pooledQuerier struct {
	conn *sql.Conn
	// useScripts is a copy of Resource.useScripts.
	useScripts bool
}

func (p pooledQuerier) exec(ctx context.Context, text string) error {
	_, err := p.conn.ExecContext(ctx, text)
	return err
}

func (p pooledQuerier) query(ctx context.Context, text string) ([][]any, error) {
	rows, err := p.conn.QueryContext(ctx, text)
	if err != nil {
		return nil, err
	}
	return wrap.ScanAll(rows)
}
