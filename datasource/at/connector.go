package at

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/protocol"
)

// Connector opens connections that take part in global transactions. Close it
// after the last of them: database/sql does so in DB.Close.
type Connector struct {
	inner driver.Connector
	res   *Resource

	closing  sync.Once
	closeErr error
}

// Open wraps a driver's connector and registers the database with the coordinator. The connector is closed with the
// result, if it can be. The error is ErrNoUndoTable, ErrInMemory, the database's, or the coordinator's.
func Open(ctx context.Context, inner driver.Connector, cfg Config) (*Connector, error) {
	r, err := newResource(inner, cfg)
	if err != nil {
		return nil, fmt.Errorf("datasource: %w", err)
	}
	if err := r.open(ctx); err != nil {
		return nil, errors.Join(err, r.close(), wrap.CloseConnector(inner))
	}
	r.warn(ctx, r.source.Warnings)
	return &Connector{inner: inner, res: r}, nil
}

// NewMySQL returns a connector on which AT can send several statements of its own in one text. A text of the
// application may still hold several only if cfg.MultiStatements allows it.
func NewMySQL(cfg *mysql.Config) (driver.Connector, error) { return pipeline.NewMySQL(cfg) }

// Resource is what was registered.
func (c *Connector) Resource() *Resource { return c.res }

// Connect opens a connection.
func (c *Connector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.res.connect(ctx)
	if err != nil {
		return nil, err
	}
	return wrap.ConnAlike(conn, conn.converter()), nil
}

// UsedBy sets the pool that holds the connections.
func (c *Connector) UsedBy(db *sql.DB) { c.res.source.Watch.DB.Store(db) }

// Driver is the wrapped driver.
func (c *Connector) Driver() driver.Driver { return c.inner.Driver() }

// Close ends phase two here and closes its connections, and with them the wrapped connector. Later phase-two requests
// go to other processes. It returns within seconds even if the database is blocked.
func (c *Connector) Close() error {
	c.closing.Do(func() {
		c.res.closed.Store(true)
		done := make(chan error, 1)
		go func() { done <- errors.Join(c.res.close(), wrap.CloseConnector(c.inner)) }()
		select {
		case c.closeErr = <-done:
		case <-time.After(closeWait): // not every wait can be cancelled: SQLite's busy_timeout, for one
			c.res.cfg.Log.Warn("the database does not answer; the connections of phase two close in the background",
				"resource", protocol.HideCredentials(c.res.ID()))
		}
	})
	return c.closeErr
}
