package sqldb

import (
	"context"
	"database/sql/driver"
	"log/slog"
	"sync/atomic"
)

// downgradingConnector lowers the TLS level when the database stops meeting it, as after a failover or when a certificate
// expires. It never goes below the URL's minimum, so it accepts only a database with which the server would also start.
type downgradingConnector struct {
	url    *URL
	logger *slog.Logger
	// byLevel has a connector for each level from the URL's minimum to the negotiated level.
	byLevel [tlsVerifyHost + 1]driver.Connector
	// level is the tlsLevel of new connections.
	level atomic.Int64
}

// newConnector returns the connector of a store's pool.
func newConnector(d *dialect, cfg Config) (driver.Connector, error) {
	u := cfg.URL
	if u == nil || u.negotiated <= u.demand.minimum {
		return d.connector(cfg.DSN, cfg.Timeout, cfg.PasswordNow)
	}
	c := &downgradingConnector{url: u, logger: cfg.Logger}
	c.level.Store(int64(u.negotiated))
	for level := u.demand.minimum; level <= u.negotiated; level++ {
		dsn, err := u.dsn(u.hosts, level)
		if err != nil {
			return nil, err
		}
		c.byLevel[level], err = d.connector(dsn, cfg.Timeout, cfg.PasswordNow)
		if err != nil {
			return nil, err
		}
	}
	return c, nil
}

// Connect implements driver.Connector.
func (c *downgradingConnector) Connect(ctx context.Context) (conn driver.Conn, err error) {
	current := tlsLevel(c.level.Load())
	support, err := c.url.tryLevels(ctx, current, func(level tlsLevel) (err error) {
		conn, err = c.byLevel[level].Connect(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	// Try the higher levels again, because the database may just have started, or a connection may have broken.
	for level := support.level; level < current; level++ {
		better, err := c.byLevel[level+1].Connect(ctx)
		if err != nil && ctx.Err() == nil && mayBeCausedByTLS(err) {
			c.lower(current, level, err)
			return conn, nil
		}
		_ = conn.Close() // it has not been used
		if err != nil {
			return nil, err
		}
		conn = better
	}
	return conn, nil
}

func (c *downgradingConnector) lower(from, to tlsLevel, obstacle error) {
	if c.level.CompareAndSwap(int64(from), int64(to)) {
		n := c.url.recordShortfall(to, obstacle)
		c.logger.Warn(n.Found, "remedy", n.Remedy)
	}
}

// Driver implements driver.Connector.
func (c *downgradingConnector) Driver() driver.Driver { return c.byLevel[c.url.negotiated].Driver() }
