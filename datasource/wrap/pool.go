package wrap

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"io"
	"sync"
	"time"
)

const (
	sidePoolMax = 8
	// sidePoolIdle is the number of connections up to which the pool uses the long idle timeout.
	sidePoolIdle = 2
)

// OpenSidePool returns a small pool for a wrapper's internal statements, separate from the application's pool. Closing
// it leaves the connector open.
//
// While the pool is busy it keeps all its connections, because PostgreSQL starts a process for each new one. After a
// burst it closes them within seconds, because behind a pooler such as PgBouncer the application may be waiting for the
// slots that they occupy.
func OpenSidePool(inner driver.Connector) *sql.DB {
	c := &sideConnector{Connector: inner}
	c.db = sql.OpenDB(c)
	c.db.SetMaxOpenConns(sidePoolMax)
	c.db.SetMaxIdleConns(sidePoolMax)
	return c.db
}

// sideConnector adjusts the pool's idle timeout to the pool's size whenever a connection is opened.
type sideConnector struct {
	driver.Connector
	db *sql.DB
	mu sync.Mutex // ensures that the latest connection count sets the idle timeout
}

func (c *sideConnector) Connect(ctx context.Context) (driver.Conn, error) {
	c.mu.Lock()
	idle := time.Minute
	if c.db.Stats().OpenConnections > sidePoolIdle { // includes the connection being opened
		idle = time.Second
	}
	c.db.SetConnMaxIdleTime(idle)
	c.mu.Unlock()
	return c.Connector.Connect(ctx)
}

// CloseConnector closes a connector that needs it, as sql.DB does.
func CloseConnector(c driver.Connector) error {
	if closer, ok := c.(io.Closer); ok {
		return closer.Close()
	}
	return nil
}
