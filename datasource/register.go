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

// Register wraps d for Config.Mode and registers it for sql.Open(name, dsn), for programs whose framework opens the
// database itself. Call it once: like sql.Register, it panics when the name is taken.
//
// The Driver of such a pool takes part, too, so that wrappers such as otelsql can build their own pools on it. All
// pools with the same DSN share one resource, which is closed with the last of them. Once the driver's Open method
// was called, the resource stays open until the client is closed.
func Register(c rm.Coordinator, name string, d driver.Driver, cfg Config) {
	sql.Register(name, &registeredDriver{driver: d, coordinator: c, cfg: cfg})
}

// registerWait bounds the registration in sql.Open, which has no context.
const registerWait = 30 * time.Second

// registeredDriver is a driver whose connections take part in global transactions.
type registeredDriver struct {
	driver      driver.Driver
	coordinator rm.Coordinator
	cfg         Config
	sources     sync.Map // DSN to *source
}

// source is the connector that the pools of one DSN share.
type source struct {
	mu        sync.Mutex
	connector driver.Connector // nil without users
	users     int
	pin       sync.Once
}

// acquire counts one more user of a DSN, and opens the data source for the first.
func (d *registeredDriver) acquire(dsn string) (*sharedConnector, error) {
	stored, _ := d.sources.LoadOrStore(dsn, new(source))
	s := stored.(*source)
	ctx, cancel := context.WithTimeout(context.Background(), registerWait)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users == 0 {
		cfg := d.cfg
		cfg.DSN = dsn
		inner, err := cfg.connectorFor(d.driver, dsn)
		if err != nil {
			return nil, err
		}
		if s.connector, err = Wrap(ctx, d.coordinator, inner, cfg); err != nil {
			return nil, err
		}
	}
	s.users++
	c := &sharedConnector{Connector: s.connector, driver: d, source: s, release: sync.OnceValue(s.release)}
	if d.cfg.BareDriver {
		c.driver = d.driver
	}
	return c, nil
}

func (s *source) release() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users--; s.users > 0 {
		return nil
	}
	last := s.connector
	s.connector = nil
	return last.(io.Closer).Close()
}

func (d *registeredDriver) OpenConnector(dsn string) (driver.Connector, error) {
	c, err := d.acquire(dsn)
	if err != nil && dsn == "" {
		return dsnConnector{d, dsn}, nil // sql.Open(name, "") is how wrappers look a driver up; Connect has the error
	}
	return opened(c, err)
}

// Open is for wrappers that know no connectors. Their pools close unnoticed, and phase two must work while these have
// no connection, so the first call keeps the resource open for as long as the client.
func (d *registeredDriver) Open(dsn string) (driver.Conn, error) {
	c, err := d.acquire(dsn)
	if err != nil {
		return nil, err
	}
	first := false
	c.source.pin.Do(func() { first = true })
	if !first {
		defer c.Close()
	} else if client := capability.Of(d.coordinator).Closer; client != nil {
		client.AfterClose(func() { _ = c.Close() })
	}
	return c.Connect(context.Background())
}

// sharedConnector is one user of a source.
type sharedConnector struct {
	driver.Connector
	driver  driver.Driver
	source  *source
	release func() error
}

func (c *sharedConnector) Driver() driver.Driver { return c.driver }
func (c *sharedConnector) Close() error          { return c.release() }
