package datasource_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"testing"

	"github.com/stretchr/testify/require"
	"modernc.org/sqlite"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
)

// testClient is a fake client that closes at the end of the test.
type testClient struct {
	coordinator
	t *testing.T
}

func (c *testClient) AfterClose(f func()) { c.t.Cleanup(f) }

func (c *testClient) closed() bool { return c.resources[0].(rm.Closable).Closed() }

func registered(t *testing.T) (c *testClient, name, dsn string) {
	c, name, dsn = &testClient{t: t}, rand.Text(), testenv.SQLite(t)
	prepared(t, "sqlite", dsn)
	datasource.Register(c, name, &sqlite.Driver{}, datasource.Config{Dialect: datasource.SQLite})
	return c, name, dsn
}

func TestPoolsOnARegisteredDriverShareAResource(t *testing.T) {
	c, name, dsn := registered(t)
	first, err := sql.Open(name, dsn)
	require.NoError(t, err)
	connector, err := first.Driver().(driver.DriverContext).OpenConnector(dsn)
	require.NoError(t, err)
	second := sql.OpenDB(connector)
	require.NoError(t, first.Close())
	changeAndRollBack(t, second, &c.coordinator)
	require.Len(t, c.resources, 1)
	require.NoError(t, second.Close())
	require.True(t, c.closed())
}

func TestADriverWithoutConnectorsTakesPart(t *testing.T) {
	c, name, dsn := registered(t)
	lookup, err := sql.Open(name, "")
	require.NoError(t, err)
	require.ErrorIs(t, lookup.Ping(), datasource.ErrInMemory)
	require.NoError(t, lookup.Close())
	sql.Register(name+"-wrapped", struct{ driver.Driver }{lookup.Driver()})
	db, err := sql.Open(name+"-wrapped", dsn)
	require.NoError(t, err)
	defer db.Close()
	db.SetMaxIdleConns(0) // so that the rollback arrives while the pool has no connection
	changeAndRollBack(t, db, &c.coordinator)
	require.Len(t, c.resources, 1)
}

func TestOpenKeepsTheBareDriver(t *testing.T) {
	c, name, dsn := registered(t)
	db, err := datasource.Open(context.Background(), c, datasource.Config{Driver: name, DSN: dsn, Dialect: datasource.SQLite})
	require.NoError(t, err)
	defer db.Close()
	require.IsType(t, &sqlite.Driver{}, db.Driver())
}
