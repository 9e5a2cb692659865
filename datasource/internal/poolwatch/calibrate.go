package poolwatch

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync"

	"github.com/qiao-tx/qiao/internal/connwait"
)

// calibrate lets package connwait find the place in database/sql at which a caller waits for a connection. It builds a
// dummy pool with one connection, takes that connection, and has connwait request a second.
var calibrate = sync.OnceFunc(func() {
	db := sql.OpenDB(stubConn{})
	defer db.Close()
	db.SetMaxOpenConns(1)
	conn, err := db.Conn(context.Background())
	if err != nil {
		return
	}
	defer conn.Close()
	connwait.Calibrate(func(ctx context.Context) { _, _ = db.Conn(ctx) })
})

// stubConn is a dummy connector and connection for calibrate. It has no database behind it.
type stubConn struct{ driver.Conn }

func (s stubConn) Connect(context.Context) (driver.Conn, error) { return s, nil }
func (stubConn) Driver() driver.Driver                          { return nil }
func (stubConn) Close() error                                   { return nil }
