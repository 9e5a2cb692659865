package sqldb

import (
	"context"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
)

// primaryConnector connects to whichever of several PostgreSQL hosts accepts writes.
//
// It first tries the host that worked last time. pgx itself always starts with the first host, so while that machine is
// down, every new connection would wait for a timeout.
type primaryConnector struct {
	hosts []driver.Connector
	last  atomic.Int64 // index of the host to try first
}

// connectorFor returns a connector to the only host of cfg, or to the primary among several hosts. In the second case,
// each host has hostTimeout to respond, unless cfg sets connect_timeout.
func connectorFor(cfg *pgx.ConnConfig, hostTimeout time.Duration, options ...stdlib.OptionOpenDB) driver.Connector {
	hosts := splitHosts(cfg)
	if len(hosts) == 1 {
		return stdlib.GetConnector(*cfg, options...)
	}
	c := new(primaryConnector)
	for _, host := range hosts {
		host.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
		setDefault(&host.ConnectTimeout, hostTimeout)
		c.hosts = append(c.hosts, stdlib.GetConnector(*host, options...))
	}
	return c
}

// splitHosts returns a configuration for each host of cfg. pgx lists a host twice if it tries it with and without TLS.
func splitHosts(cfg *pgx.ConnConfig) []*pgx.ConnConfig {
	host := cfg.Copy()
	host.Fallbacks = nil
	hosts := []*pgx.ConnConfig{host}
	for _, fallback := range cfg.Fallbacks {
		if fallback.Host == host.Host && fallback.Port == host.Port {
			host.Fallbacks = append(host.Fallbacks, fallback)
			continue
		}
		host = cfg.Copy()
		host.Host = fallback.Host
		host.Port = fallback.Port
		host.TLSConfig = fallback.TLSConfig
		host.Fallbacks = nil
		hosts = append(hosts, host)
	}
	return hosts
}

// Connect implements driver.Connector.
func (c *primaryConnector) Connect(ctx context.Context) (driver.Conn, error) {
	var failures []error
	first := c.last.Load()
	for i := range int64(len(c.hosts)) {
		host := (first + i) % int64(len(c.hosts))
		conn, err := c.hosts[host].Connect(ctx)
		if err == nil {
			c.last.Store(host)
			return conn, nil
		}
		failures = append(failures, err)
		if ctx.Err() != nil {
			// This host has used up the caller's time, so the next caller tries the others first.
			c.last.CompareAndSwap(first, (host+1)%int64(len(c.hosts)))
			break
		}
	}
	return nil, errors.Join(failures...)
}

// Driver implements driver.Connector.
func (c *primaryConnector) Driver() driver.Driver { return c.hosts[0].Driver() }
