package datasource

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"io"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/rm"
)

// Register wraps d for Config.Mode and registers it for sql.Open(name, dsn). It is for programs whose framework opens
// the database itself. Call it once: like sql.Register, it panics if the name is taken.
//
// The driver that DB.Driver returns also takes part in global transactions, so wrappers such as otelsql can build their
// own pools on it. All pools with the same DSN share one resource, which is closed with the last pool. After a call to
// the driver's Open method, the resource stays open until the client is closed.
func Register(c rm.Coordinator, name string, d driver.Driver, cfg Config) {
	sql.Register(name, &registeredDriver{driver: d, coordinator: c, cfg: cfg})
}

// registerTimeout is the timeout for opening and registering a data source in sql.Open, which takes no context.
const registerTimeout = 30 * time.Second

// registeredDriver is a driver whose connections take part in global transactions.
type registeredDriver struct {
	driver      driver.Driver
	coordinator rm.Coordinator
	cfg         Config
	sources     sync.Map // sources maps each DSN to its *sharedSource.
}

// sharedSource holds the reference-counted connector that all pools with one DSN share.
type sharedSource struct {
	mu        sync.Mutex
	connector driver.Connector // nil while refCount is 0
	refCount  int
	// pinOnce lets only the first call of registeredDriver.Open keep its reference.
	pinOnce sync.Once
}

// acquire returns a new reference to the data source for dsn. It opens the data source if there is no other reference.
func (d *registeredDriver) acquire(dsn string) (*sharedConnector, error) {
	stored, _ := d.sources.LoadOrStore(dsn, new(sharedSource))
	s := stored.(*sharedSource)
	ctx, cancel := context.WithTimeout(context.Background(), registerTimeout)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refCount == 0 {
		cfg := d.cfg
		cfg.DSN = dsn
		inner, err := cfg.connectorFor(d.driver, dsn)
		if err != nil {
			return nil, err
		}
		s.connector, err = Wrap(ctx, d.coordinator, inner, cfg)
		if err != nil {
			return nil, err
		}
	}
	s.refCount++
	return &sharedConnector{Connector: s.connector, driver: d, source: s, release: sync.OnceValue(s.release)}, nil
}

// release drops one reference, and closes the connector if it was the last.
func (s *sharedSource) release() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refCount--
	if s.refCount > 0 {
		return nil
	}
	last := s.connector
	s.connector = nil
	return last.(io.Closer).Close()
}

func (d *registeredDriver) OpenConnector(dsn string) (driver.Connector, error) {
	c, err := d.acquire(dsn)
	if err != nil && dsn == "" {
		// Wrappers call sql.Open(name, "") just to look the driver up, so that must succeed. Connect reports the error
		// later.
		return dsnConnector{d, dsn}, nil
	}
	return asConnector(c, err)
}

// Open implements driver.Driver, for wrappers that do not use connectors. We cannot see when such a wrapper's pool is
// closed, and phase two must work even while the pool has no connections. So the first call keeps the resource open
// until the client is closed.
func (d *registeredDriver) Open(dsn string) (driver.Conn, error) {
	c, err := d.acquire(dsn)
	if err != nil {
		return nil, err
	}
	first := false
	c.source.pinOnce.Do(func() { first = true })
	if !first {
		defer c.Close()
	} else if client := capability.Of(d.coordinator).Closer; client != nil {
		client.AfterClose(func() { _ = c.Close() })
	}
	return c.Connect(context.Background())
}

// sharedConnector is one reference to a sharedSource. Close releases the reference.
type sharedConnector struct {
	driver.Connector
	driver  driver.Driver
	source  *sharedSource
	release func() error
}

func (c *sharedConnector) Driver() driver.Driver { return c.driver }
func (c *sharedConnector) Close() error          { return c.release() }
