package at_test

import (
	"context"
	"database/sql/driver"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// hanging is a connector that hangs once blocked is set. It ignores contexts, as SQLite does during its busy_timeout.
type hanging struct {
	driver.Connector
	blocked          atomic.Bool
	entered, release chan struct{}
}

type hangingConn struct {
	driver.Conn
	h *hanging
}

func (h *hanging) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := h.Connector.Connect(ctx)
	return hangingConn{c, h}, err
}

func (c hangingConn) Prepare(query string) (driver.Stmt, error) {
	if c.h.blocked.Load() {
		c.h.entered <- struct{}{}
		<-c.h.release
		return nil, driver.ErrBadConn
	}
	return c.Conn.Prepare(query)
}

func TestCloseDoesNotWaitForABlockedDatabase(t *testing.T) {
	t.Parallel()
	h := &hanging{entered: make(chan struct{}), release: make(chan struct{})}
	e := onSQLite(t, settings{wrap: func(c driver.Connector) driver.Connector { h.Connector = c; return h }})
	h.blocked.Store(true)
	var requests sync.WaitGroup
	r := e.connector.Resource()
	for _, request := range []func(context.Context, rm.Branch) (protocol.BranchStatus, error){r.Commit, r.Rollback} {
		requests.Go(func() {
			_, err := request(t.Context(), rm.Branch{XID: e.tc.begin(), ID: 1})
			assert.Error(t, err)
		})
		<-h.entered
	}
	require.NoError(t, e.db.Close())
	h.blocked.Store(false)
	close(h.release)
	requests.Wait()
}
