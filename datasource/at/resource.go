package at

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"unicode"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/datasource/internal/connbudget"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/failover"
	"github.com/qiao-tx/qiao/datasource/internal/hybrid"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/internal/safeguard"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// Resource represents an AT database to the coordinator. It handles the phase-two requests for the database's branches,
// and holds the state that all connections of a data source share.
type Resource struct {
	cfg    Config
	source *exec.Source
	// origin identifies this database and application. It is stored with each branch, and checked by a rollback.
	origin    rollback.Origin
	connector driver.Connector
	// budget is this data source's part in a limit on internal connections, which
	// all data sources of one server share.
	budget *connbudget.Account
	// conns holds the physical connections that run the application's statements.
	conns *connPool
	// sampleConn is a closed driver connection. While a database/sql connection has no physical connection, sampleConn stands
	// in, to show the driver's optional interfaces and to convert arguments.
	sampleConn driver.Conn
	// phaseTwoPool holds the connections of phase two.
	phaseTwoPool  *sidepool.Pool
	rollbacks     *rollback.Runner
	serverWatcher *failover.Watcher
	closed        atomic.Bool
	// setApplicationOnce lets SetApplicationID take effect only once, and only before open has finished. A later
	// registration must not change origin while it is in use.
	setApplicationOnce sync.Once
}

var (
	_ rm.Resource         = (*Resource)(nil)
	_ rm.UndoCleaner      = (*Resource)(nil)
	_ rm.ApplicationAware = (*Resource)(nil)
	_ rm.Closable         = (*Resource)(nil)
	_ rm.DatabaseTeller   = (*Resource)(nil)
)

// ID returns the resource ID.
func (r *Resource) ID() string { return r.source.ResourceID }

// SetApplicationID implements rm.ApplicationAware.
func (r *Resource) SetApplicationID(id string) {
	r.setApplicationOnce.Do(func() { r.origin.Application = rollback.HashApplication(id) })
}

// BranchType returns protocol.TypeAT.
func (r *Resource) BranchType() protocol.BranchType { return protocol.TypeAT }

// Closed reports whether the data source was closed, so that it may be opened again.
func (r *Resource) Closed() bool { return r.closed.Load() }

// newResource validates the settings and builds a Resource. It does not connect to the database.
func newResource(inner driver.Connector, given Config) (*Resource, error) {
	d, err := newDialect(given.Dialect, given.MySQL)
	if err != nil {
		return nil, err
	}
	if err := given.validate(d); err != nil {
		return nil, err
	}
	if err := d.Tables().DeclareCounters(given.Counters); err != nil {
		return nil, err
	}
	return buildResource(inner, d, given), nil
}

// buildResource assembles a Resource and its connection pools from the given settings, without validating them.
func buildResource(inner driver.Connector, d dialect.Dialect, given Config) *Resource {
	cfg := given.withDefaults()
	d.Tables().AcceptTriggers(cfg.TrustedTriggers)
	cfg.Without |= capability.Without(cfg.Coordinator)
	budget := connbudget.Join(d.ID(), cfg.ResourceID)

	source := &exec.Source{Config: exec.Config{
		Dialect:     d,
		Coordinator: cfg.Coordinator,
		Log:         cfg.Log,
		GlobalLocks: cfg.GlobalLocks,
		Watch:       new(poolwatch.Watch),
		Optional:    capability.Of(cfg.Coordinator),
		Warnings:    cmp.Or(given.Log, slog.Default()),
		EmptyLocks:  image.Locks{Zone: cfg.JavaZone, Capitals: cfg.SeataGo},

		LockWait: cfg.LockWait,
		HoldWait: cfg.HoldWait,
		LockPoll: cfg.LockPoll,
		// QueueWait limits queueing for rows in an explicit local transaction. It is
		// HoldWait if the user has set that, and otherwise LockWait.
		QueueWait: cmp.Or(max(given.HoldWait, 0), cfg.LockWait),

		SagaWait: given.sagaWait(),

		LockReads:      cfg.Isolation == LockReads,
		CommittedReads: !cfg.Without.Has(safeguard.CommittedReads),

		// Side connections run AT's own reads, such as of schemas, outside of the
		// application's transaction. They are not Synced, so they do not wait for
		// the commits of other cluster nodes. A migration that those nodes have
		// committed may itself be waiting for the transaction that uses the side
		// connection.
		Side: sidepool.New(inner, d, sidepool.Options{Budget: budget, Purpose: connbudget.ForStatements, BusyWait: cfg.BusyWait, Poll: cfg.LockPoll}),
	}}
	if c, ok := inner.(interface{ CountsFound() bool }); ok {
		source.DSNCountsFound = c.CountsFound
	}

	pool := sidepool.New(inner, d, sidepool.Options{Budget: budget, Synced: true, Displaces: source.Side, BusyWait: cfg.BusyWait, Poll: cfg.LockPoll})
	source.Spares = sidepool.New(inner, d, sidepool.Options{Budget: budget, Purpose: connbudget.ForStatements, AsApplication: true})
	return &Resource{
		cfg:           cfg,
		source:        source,
		connector:     inner,
		conns:         &connPool{watch: source.Watch},
		budget:        budget,
		phaseTwoPool:  pool,
		serverWatcher: new(failover.Watcher),
	}
}

// open checks that the database can take part, and registers it.
func (r *Resource) open(ctx context.Context) error {
	if err := r.budget.RunJob(ctx, func() error { return r.prepare(ctx) }); err != nil {
		return err
	}
	if err := r.cfg.Coordinator.RegisterResource(ctx, r); err != nil {
		return fmt.Errorf("register the resource %s: %w", protocol.HideCredentials(r.ID()), err)
	}
	r.setApplicationOnce.Do(func() {}) // From now on, SetApplicationID has no effect.
	s := r.source
	s.BranchData = r.origin.ApplicationData()
	s.StatementName = "a statement on " + protocol.HideCredentials(r.ID())
	s.TxName = "a local transaction on " + protocol.HideCredentials(r.ID())
	return nil
}

// prepare does the part of open that needs the database.
func (r *Resource) prepare(ctx context.Context) (err error) {
	s := r.source
	cfg := r.cfg
	if err := r.probe(ctx); err != nil {
		return err
	}
	r.phaseTwoPool.ReadServerLimit(ctx)
	s.Watch = poolwatch.New(ctx)
	if link := hybrid.From(ctx); link != nil {
		s.Join(link)
	}
	if adapter, ok := r.connector.(interface{ ShareSource(*exec.Source) }); ok {
		// The connector of datasource/pgx has this method.
		adapter.ShareSource(s)
	}
	if cfg.MaxConns > 0 {
		s.Watch.MaxConns = cfg.MaxConns
	}
	r.conns.watch = s.Watch
	r.sampleConn, err = r.budget.Displacing(r.connector).Connect(ctx)
	if err != nil {
		return err
	}
	_ = r.sampleConn.Close()

	s.UndoLog, err = undolog.Open(ctx, r.phaseTwoPool, s.Dialect, undolog.Options{
		Zone: cfg.JavaZone, JavaPackage: cfg.JavaPackage, Compressor: cfg.UndoCompressor, Threshold: cfg.UndoThreshold,
		Warnings: s.Warnings.With("resource", protocol.HideCredentials(r.ID())),
	})
	if err != nil {
		return err
	}
	// Check the privileges once now, so that the first callers do not each have to. The error is ignored, because the
	// first change reports a missing privilege.
	_ = r.phaseTwoPool.Do(ctx, func(q *sidepool.Session) error { return s.UndoLog.CheckPrivileges(ctx, q) })
	r.rollbacks = rollback.New(s.Dialect, r.phaseTwoPool, s.UndoLog, s.Dialect.Tables(), rollback.Options{
		CompareChangedOnly: cfg.CompareChangedOnly, Pipelined: s.Pipelining && s.Dialect.Capabilities().CountChecks,
	})
	r.watchServer(ctx)
	return nil
}

// probe identifies the database and detects its capabilities. It fails for a server that is unsafe for AT.
func (r *Resource) probe(ctx context.Context) error {
	if err := r.checkShardingProxy(ctx); err != nil {
		return err
	}
	return r.phaseTwoPool.Do(ctx, func(s *sidepool.Session) error {
		if err := r.checkSharedLocks(ctx, s); err != nil {
			return err
		}
		probes := &dialect.ProbeSession{Session: s}
		id, err := r.source.Dialect.Open(ctx, probes, r.cfg.ResourceID)
		if err != nil {
			return err
		}
		r.source.ResourceID = id
		r.origin.Fingerprint = r.source.Dialect.Fingerprint(ctx, probes)
		if err := probes.Err(); err != nil {
			return err
		}
		if !r.source.Dialect.Capabilities().Pipelining {
			return nil
		}
		err = s.Raw(func(conn any) error { return pipeline.Check(ctx, conn) })
		r.source.Pipelining = err == nil
		if err != nil {
			s.Discard() // The connection may still be inside of the transaction that the test query began.
			r.cfg.Log.Warn("a query of two statements failed, as it does behind some proxies; AT sends its statements one at a time",
				"resource", protocol.HideCredentials(r.ID()), "err", err)
		}
		return nil
	})
}

// logSetupWarnings logs problems that do not prevent opening: a coordinator that lacks optional interfaces, counters that cannot
// share their rows, and schema objects that are hidden from the database user.
func (r *Resource) logSetupWarnings(ctx context.Context, log *slog.Logger) {
	if missing := r.source.Optional.Missing; missing != nil {
		log.Warn("the coordinator lacks optional interfaces of package rm, so writers may fail where they would queue for a row or share it",
			"coordinator", fmt.Sprintf("%T", r.cfg.Coordinator), "missing", strings.Join(missing, ","), "remedy", capability.Remedy)
	}
	_ = r.phaseTwoPool.Do(ctx, func(s *sidepool.Session) error {
		isSeparator := func(c rune) bool { return c == ',' || unicode.IsSpace(c) }
		for _, name := range strings.FieldsFunc(r.cfg.Counters, isSeparator) {
			if strings.EqualFold(name, "up") {
				continue // a direction, not a column
			}
			if err := r.checkCounter(ctx, s, name); err != nil {
				log.Warn("debits of a counter may take ordinary locks; check Config.Counters", "counter", name, "err", err)
			}
		}

		spots, err := r.source.Dialect.Tables().BlindSpots(ctx, s)
		for _, spot := range spots {
			log.Warn(spot.Reason, "remedy", spot.Remedy, "resource", protocol.HideCredentials(r.ID()))
		}
		return err
	})
}

// checkCounter returns an error if concurrent debits of a counter column, such as
// SET n = n - 1, may be unable to share the row's global lock. name is an entry of
// Config.Counters, and has the form [schema.]table.column.
func (r *Resource) checkCounter(ctx context.Context, s *sidepool.Session, name string) error {
	parts := strings.Split(".."+name, ".") // The dots pad a missing schema.
	schemaName, tableName := parts[len(parts)-3], parts[len(parts)-2]
	table, err := r.source.Dialect.Tables().Lookup(ctx, s, "", schemaName, tableName)
	if err != nil {
		return err
	}
	if table.Unshared != "" {
		return errors.New(table.Unshared)
	}
	return nil
}

// connLimit returns the number of physical connections that the application's statements may use, or 0 for no limit.
func (r *Resource) connLimit() int {
	maxOpen := r.source.Watch.MaxOpenConns()
	if maxOpen == 0 || r.cfg.MaxConns == 0 {
		return max(maxOpen, r.cfg.MaxConns)
	}
	return min(maxOpen, r.cfg.MaxConns)
}

// connect creates a connection for database/sql. Under MaxConns, or if all slots are taken, the physical connection is not
// checked out until its first use.
func (r *Resource) connect(ctx context.Context) (*conn, error) {
	caps := r.source.Dialect.Capabilities()
	inner := &innerConn{
		checkout:           checkout{res: r, placeholder: physicalConn{conn: noConn{}}},
		prefersPrepared:    caps.Embedded,
		textRoundsFloats:   caps.TextRounds,
		statefulStatements: caps.StatefulStatements,
	}
	inner.physicalConn = &inner.placeholder
	inner.executor = r.source.NewConn(inner)
	r.source.Watch.Open.Add(1)
	if r.cfg.MaxConns == 0 {
		if p, ok := r.conns.getUnused(r.connLimit()); ok {
			if err := inner.fillSlot(ctx, p); err != nil {
				r.source.Watch.Open.Add(-1)
				return nil, err
			}
		}
	}
	return &conn{inner: inner, exec: inner.executor}, nil
}

func (r *Resource) close() error {
	r.budget.Leave()
	r.conns.closeRetired()
	// rollbacks is nil if prepare has not finished. The undo log and the watcher
	// have then not been started.
	if r.rollbacks != nil {
		var closing sync.WaitGroup
		closing.Go(r.source.UndoLog.Close) // UndoLog.Close may hang, and that must not delay cancelling the rollbacks.
		closing.Go(r.serverWatcher.Close)
		r.rollbacks.Close()
		closing.Wait()
	}
	return errors.Join(r.source.Side.Close(), r.source.Spares.Close(), r.phaseTwoPool.Close())
}
