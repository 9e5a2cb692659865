package failover

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// variableFails is a connector on which the query for one server variable fails with err.
type variableFails struct {
	driver.Connector
	name string
	err  error
}

func (v variableFails) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := v.Connector.Connect(ctx)
	return variableFailsConn{conn, v}, err
}

type variableFailsConn struct {
	driver.Conn
	variable variableFails
}

func (c variableFailsConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if strings.Contains(query, c.variable.name) {
		return nil, c.variable.err
	}
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, query, args)
}

func TestAnInterruptedQueryDoesNotMeanASingleServer(t *testing.T) {
	inner, err := mysql.MySQLDriver{}.OpenConnector(testenv.MySQL(t))
	require.NoError(t, err)
	for _, name := range []string{"wsrep_on", "group_replication_group_name"} {
		detect := func(failure error) (topology, error) {
			db := sql.OpenDB(variableFails{inner, name, failure})
			defer db.Close()
			conn, err := db.Conn(t.Context())
			require.NoError(t, err)
			defer conn.Close()
			return topologyOf(t.Context(), conn, schema.MySQL)
		}
		found, err := detect(&mysql.MySQLError{Number: 1064})
		require.NoError(t, err)
		require.Equal(t, mysqlIdentity, found.identity)
		killed := &mysql.MySQLError{Number: 1317}
		_, err = detect(killed)
		require.ErrorIs(t, err, killed, name)
	}
}
