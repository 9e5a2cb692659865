// Package failover notices when another server takes over a database. See DESIGN.md.
package failover

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol/ext"
)

const (
	// interval is the least time between two checks, and checksAfterUse is how many follow a phase two.
	interval       = 3 * time.Second
	checksAfterUse = 20
	checkTimeout   = 10 * time.Second
	// announceEvery bounds the age of what the coordinator knows of a database that is in use.
	announceEvery = 5 * time.Minute
)

// Config says what a Watcher watches.
type Config struct {
	Pool       *sql.DB
	Dialect    schema.Dialect
	ResourceID string
	// DatabaseID is that of rm.DatabaseTeller, and ReadDatabaseID reads it again. Both are optional.
	DatabaseID     string
	ReadDatabaseID func(context.Context, *sql.Conn) string
}

// Watcher polls the identity of a database while that is in use. It does nothing until Start.
type Watcher struct {
	cfg       Config
	query     string
	announced time.Time
	used      atomic.Bool
	wake      chan struct{}
	stop      context.CancelFunc
	running   sync.WaitGroup

	mu       sync.Mutex
	seen     ext.Sighting
	database string
	announce func(...ext.Hazard)
}

// Start reads the server's identity. It must precede the resource's registration.
func (w *Watcher) Start(ctx context.Context, cfg Config) {
	w.cfg, w.database, w.announced = cfg, cfg.DatabaseID, time.Now()
	if query := identityQuery(ctx, cfg.Pool, cfg.Dialect); query != "" {
		if conn, err := cfg.Pool.Conn(ctx); err == nil {
			// A server or proxy that refuses the query is not asked again.
			if server, _, err := identify(ctx, conn, query); err == nil {
				w.query, w.seen = query, ext.Sighting{Server: server, At: w.announced}
			}
			_ = conn.Close()
		}
	}
	if w.query != "" || w.database != "" {
		life, stop := context.WithCancel(context.Background()) // ctx may carry a transaction or a trace
		w.wake, w.stop = make(chan struct{}, 1), stop
		w.running.Go(func() { w.run(life) })
	}
}

// Close ends the checks.
func (w *Watcher) Close() {
	if w.stop != nil {
		w.stop()
		w.running.Wait()
	}
}

// Used keeps the checks going for a minute.
func (w *Watcher) Used() {
	w.used.Store(true)
	w.Refresh()
}

// Refresh asks for one check.
func (w *Watcher) Refresh() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// Latest returns what was last seen.
func (w *Watcher) Latest() (seen ext.Sighting, databaseID string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen, w.database
}

// AnnounceBy is that of ext.Sighter.
func (w *Watcher) AnnounceBy(f func(...ext.Hazard)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.announce = f
}

func (w *Watcher) run(ctx context.Context) {
	for left := 0; sleep.For(ctx, interval) == nil; {
		if left == 0 {
			select {
			case <-w.wake:
				left = 1
			case <-ctx.Done():
				return
			}
		}
		if w.used.Swap(false) {
			left = checksAfterUse
		}
		if w.check(ctx) {
			left--
		}
	}
}

// check looks at the database once. It returns false while the primary is away.
func (w *Watcher) check(ctx context.Context) (found bool) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	empty, now := w.cfg.Pool.Stats().OpenConnections == 0, ext.Sighting{At: time.Now()}
	conn, err := w.cfg.Pool.Conn(ctx)
	if err != nil {
		return false
	}
	defer func() {
		// A former primary keeps its connections. And behind a pooler, an idle one takes a place from the application.
		if !found || empty {
			_ = conn.Raw(func(any) error { return driver.ErrBadConn })
		}
		_ = conn.Close()
	}()
	before, database := w.Latest()
	var sinceReplay time.Duration
	if w.query != "" {
		if now.Server, sinceReplay, err = identify(ctx, conn, w.query); now.Server == "" {
			return err == nil && before.Server == ""
		}
	}
	if database != "" {
		database = cmp.Or(w.cfg.ReadDatabaseID(ctx, conn), database)
	}
	w.record(ctx, now, database, sinceReplay)
	return true
}

// record keeps the result of a check, and passes on what is new.
func (w *Watcher) record(ctx context.Context, now ext.Sighting, database string, sinceReplay time.Duration) {
	var hazards []ext.Hazard
	w.mu.Lock()
	if now.Reported = w.seen.Reported; w.seen.Server != "" && w.seen.Server != now.Server {
		from := now.At.Add(-max(sinceReplay, now.At.Sub(w.seen.At)))
		hazards, now.Reported = append(hazards, ext.FailoverHazard(w.cfg.ResourceID, from, time.Now())), true
	}
	due := now.Server != w.seen.Server || database != w.database || now.At.Sub(w.announced) >= announceEvery
	w.seen, w.database = now, database
	announce := w.announce
	w.mu.Unlock()
	if announce != nil && due {
		w.announced = now.At
		announce(hazards...)
	} else if hazards != nil { // a wrapper hides the resource from its client
		hazard.Report(ctx, hazards[0])
	}
}
