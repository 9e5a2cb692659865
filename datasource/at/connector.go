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
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/protocol"
)

// Connector opens connections that take part in global transactions. Close it after all of its connections;
// sql.DB.Close does that for you.
type Connector struct {
	inner driver.Connector
	res   *Resource

	closeOnce sync.Once
	closeErr  error
}

// Open wraps a driver's connector and registers the database with the coordinator. Closing the result also closes
// inner, if inner has a Close method. Open can fail with ErrNoUndoTable, ErrInMemory, or an error from the database or
// the coordinator.
func Open(ctx context.Context, inner driver.Connector, cfg Config) (*Connector, error) {
	r, err := newResource(inner, cfg)
	if err != nil {
		return nil, fmt.Errorf("datasource: %w", err)
	}
	if err := r.open(ctx); err != nil {
		if errors.Is(err, ErrNoUndoTable) {
			err = errdoc.NoUndoTable.Wrap(err)
		}
		return nil, errors.Join(err, r.close(), wrap.CloseConnector(inner))
	}
	r.logSetupWarnings(ctx, r.source.Warnings)
	return &Connector{inner: inner, res: r}, nil
}

// NewMySQL returns a MySQL connector on which AT can send several statements in one round trip. The application's
// queries may still contain several statements only if cfg.MultiStatements is set.
func NewMySQL(cfg *mysql.Config) (driver.Connector, error) { return pipeline.NewMySQL(cfg) }

// Resource returns the resource that Open registered with the coordinator.
func (c *Connector) Resource() *Resource { return c.res }

// Connect opens a connection.
func (c *Connector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.res.connect(ctx)
	if err != nil {
		return nil, err
	}
	return wrap.ConnAlike(conn, conn.converter()), nil
}

// UsedBy records the sql.DB that pools this connector's connections. AT then applies the limit of its SetMaxOpenConns to
// physical connections, so that statements that wait for rows do not use it up.
func (c *Connector) UsedBy(db *sql.DB) { c.res.source.Watch.Manage(db) }

// Driver returns the wrapped driver.
func (c *Connector) Driver() driver.Driver { return c.inner.Driver() }

// Close stops handling phase two in this process, and closes AT's internal connections and the wrapped connector. Later
// phase-two requests go to other processes. Close returns within seconds even if the database is blocked.
func (c *Connector) Close() error {
	c.closeOnce.Do(func() {
		c.res.closed.Store(true)
		done := make(chan error, 1)
		go func() { done <- errors.Join(c.res.close(), wrap.CloseConnector(c.inner)) }()
		select {
		case c.closeErr = <-done:
		case <-time.After(closeWait): // Some waits cannot be cancelled, such as SQLite's busy_timeout.
			c.res.cfg.Log.Warn("the database does not answer; the connections of phase two close in the background",
				"resource", protocol.HideCredentials(c.res.ID()))
		}
	})
	return c.closeErr
}
