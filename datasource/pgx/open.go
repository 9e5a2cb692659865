// Package qiaopgx provides a PostgreSQL pool that has pgx's own methods, and takes part in global transactions under AT
// (automatic transaction). Use it instead of package datasource if your code calls pgx directly. Code that sqlc
// generates for pgx/v5 accepts the [Pool] and its transactions.
//
// [Open] replaces pgxpool.New, and [OpenWithConfig] replaces pgxpool.NewWithConfig. The settings, contexts and errors
// are the same as in package datasource:
//
//	pool, err := qiaopgx.Open(ctx, c.RM(), datasource.Config{DSN: "postgres://app@db.internal/shop"})
//
// Outside of a global transaction, calls go to pgx unchanged. Inside a global transaction, CopyFrom runs as INSERT
// statements, and work that AT could not undo fails with datasource.ErrUnsupported. That applies to large objects, to
// [Conn.Raw], and to a pgx.Tx that has sent anything through the result of its Conn method.
package qiaopgx

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/migration"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/rm"
)

// Open opens a pool on cfg.DSN, and registers the database with the coordinator. The DSN may contain pgxpool's
// parameters, and cfg.Driver may be left empty. cfg.MaxConns, if set, is the size of the pool. XA is not supported. ctx
// applies only to the call of Open, not to the lifetime of the pool.
func Open(ctx context.Context, c rm.Coordinator, cfg datasource.Config) (*Pool, error) {
	if cfg.DSN == "" {
		return nil, errors.New("qiaopgx.Open: DSN is required")
	}
	config, err := pgxpool.ParseConfig(cfg.DSN)
	if err != nil {
		return nil, fmt.Errorf("qiaopgx.Open: %w", err)
	}
	return OpenWithConfig(ctx, c, cfg, config)
}

// OpenWithConfig is like Open, but takes a config from pgxpool.ParseConfig. cfg.DSN is optional, and is used only to
// derive the default ResourceID.
//
// AT opens some connections outside of the pool for its own work. They use the ConnConfig, BeforeConnect and
// AfterConnect of config.
func OpenWithConfig(ctx context.Context, c rm.Coordinator, cfg datasource.Config, config *pgxpool.Config) (*Pool, error) {
	if err := validateConfig(cfg, config); err != nil {
		return nil, fmt.Errorf("qiaopgx: %w", err)
	}
	config = config.Copy()
	if cfg.MaxConns > 0 {
		config.MaxConns = int32(min(cfg.MaxConns, math.MaxInt32))
	}
	if cfg.DSN == "" && !cfg.SeataGo {
		cfg.DSN = defaultResourceDSN(config.ConnConfig)
	}
	// datasource.Wrap gets these settings for AT's own connections. MaxConns has
	// already been applied to the pgx pool.
	cfg.Dialect = datasource.PostgreSQL
	cfg.MaxConns = 0
	config.BeforeConnect = withTap(config.BeforeConnect)
	inner, err := pgxpool.NewWithConfig(context.WithoutCancel(ctx), config)
	if err != nil {
		return nil, fmt.Errorf("qiaopgx: %w", err)
	}
	//lint:ignore SA1019 pgxpool still calls BeforeAcquire
	p := &Pool{inner: inner, hasAcquireHook: config.PrepareConn != nil || config.BeforeAcquire != nil}
	p.readsText = pipeline.ReadsText(config.ConnConfig)
	if _, tracesBatches := config.ConnConfig.Tracer.(pgx.BatchTracer); !tracesBatches {
		p.queryTracer = config.ConnConfig.Tracer
	}
	wrapped, err := datasource.Wrap(ctx, c, connector{stdlibConnector(config), p}, cfg)
	if err != nil {
		inner.Close()
		return nil, err
	}
	p.strict, _ = wrapped.(writeChecker)
	p.resource = wrapped.(io.Closer)
	// Hide the connector's Close method, so that closing the sql.DB does not stop phase two.
	p.db = sql.OpenDB(struct{ driver.Connector }{wrapped})
	return p, nil
}

// validateConfig returns an error for settings that the pool does not support.
func validateConfig(cfg datasource.Config, config *pgxpool.Config) error {
	driverDialect, _ := datasource.DialectOf(cfg.Driver)
	otherDriver := cfg.Driver != "" && driverDialect != datasource.PostgreSQL
	otherDialect := cfg.Dialect != 0 && cfg.Dialect != datasource.PostgreSQL
	hasXASettings := cfg.AlsoXA || cfg.BranchTimeout != 0 || cfg.HoldPrepared != 0
	switch {
	case config == nil || config.ConnConfig == nil:
		return errors.New("the pool's config must come from pgxpool.ParseConfig")
	case cfg.Mode != datasource.AT || hasXASettings:
		return errors.New("the pool supports AT only: for XA and its settings, use datasource.Open")
	case otherDriver || otherDialect:
		return errors.New("the pool uses pgx and PostgreSQL: leave Driver and Dialect out, or use datasource.Open")
	case cfg.MaxConns < 0:
		return errors.New("MaxConns is negative: leave it out for pgxpool's default")
	}
	return nil
}

// defaultResourceDSN builds the DSN from which the default ResourceID is derived. It does not use c.ConnString, which would miss
// fields that were set after parsing.
func defaultResourceDSN(c *pgx.ConnConfig) string {
	hosts := c.Host
	ports := fmt.Sprint(c.Port)
	for _, other := range c.Fallbacks {
		hosts += "," + other.Host
		ports += "," + fmt.Sprint(other.Port)
	}
	escape := strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace
	return fmt.Sprintf("host='%s' port=%s dbname='%s' search_path='%s'",
		escape(hosts), ports, escape(c.Database), escape(c.RuntimeParams["search_path"]))
}

// stdlibConnector returns a database/sql connector with the pool's connection settings and connect hooks.
func stdlibConnector(config *pgxpool.Config) driver.Connector {
	var options []stdlib.OptionOpenDB
	if config.BeforeConnect != nil {
		options = append(options, stdlib.OptionBeforeConnect(func(ctx context.Context, c *pgx.ConnConfig) error {
			*c = *c.Copy() // The hook expects a deep copy, which pgxpool also gives it.
			return config.BeforeConnect(ctx, c)
		}))
	}
	if config.AfterConnect != nil {
		options = append(options, stdlib.OptionAfterConnect(config.AfterConnect))
	}
	return stdlib.GetConnector(*config.ConnConfig, options...)
}

// connector opens the connections that AT uses outside of the pool. The package
// datasource/at also calls its ShareSource method, which gives the pool access to
// the data source's executor.
type connector struct {
	driver.Connector
	pool *Pool
}

func (c connector) ShareSource(s *exec.Source) {
	c.pool.source = s
	s.OnlyAT = true
	s.Watch.MaxConns = int(c.pool.Stat().MaxConns())
}

// writeChecker is implemented by the connector of a data source that has Config.Strict enabled.
type writeChecker interface {
	CheckWrite(ctx context.Context, conn meta.Queryer, query string) error
	NoteDDL(query string, earlier migration.DDL) migration.DDL
	CheckActionWrite(ctx context.Context, conn meta.Queryer, a *sqlctx.Action, query string) error
	CheckGlobalWrite(ctx context.Context, query string) error
}
