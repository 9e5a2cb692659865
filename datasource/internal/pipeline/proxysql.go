package pipeline

import (
	"context"
	"database/sql/driver"
	"regexp"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// pinnedConn is one of AT's own connections. Their SET statements use variables, after which ProxySQL pins the session to
// the writers' hostgroup, and rejects each query that its rules send to the readers. A comment overrides those rules.
type pinnedConn struct {
	mysqlConn
	// hint is that comment, once a rejection has named the hostgroup.
	hint string
}

// pinnedTo finds the hostgroup in ProxySQL's errors 9005 and 9006. It sends either before the query reaches a server.
var pinnedTo = regexp.MustCompile(`locked (?:to hostgroup|on HG) (\d+)`)

func withHint[T any](c *pinnedConn, query string, send func(string) (T, error)) (T, error) {
	result, err := send(c.hint + query)
	if n := wrap.MySQLNumber(err); c.hint == "" && (n == 9005 || n == 9006) {
		if group := pinnedTo.FindStringSubmatch(err.Error()); group != nil {
			c.hint = "/* hostgroup=" + group[1] + " */ "
			return send(c.hint + query)
		}
	}
	return result, err
}

func (c *pinnedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return withHint(c, query, func(text string) (driver.Result, error) { return c.mysqlConn.ExecContext(ctx, text, args) })
}

func (c *pinnedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return withHint(c, query, func(text string) (driver.Rows, error) { return c.mysqlConn.QueryContext(ctx, text, args) })
}

func (c *pinnedConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	return withHint(c, query, func(text string) (driver.Stmt, error) { return c.mysqlConn.PrepareContext(ctx, text) })
}

// pinnedConnector makes such connections.
type pinnedConnector struct{ driver.Connector }

func (c pinnedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &pinnedConn{mysqlConn: conn.(mysqlConn)}, nil
}
