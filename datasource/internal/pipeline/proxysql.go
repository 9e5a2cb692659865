package pipeline

import (
	"context"
	"database/sql/driver"
	"regexp"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// pinnedConn wraps one of AT's own connections so that it works behind ProxySQL.
//
// These connections run SET statements with variables. ProxySQL then pins the session to the writer hostgroup, and
// rejects every query that its rules would route to the readers. A comment in the query that names the hostgroup
// overrides these rules.
type pinnedConn struct {
	mysqlConn
	// hint is the comment that is put before each query. It is empty until a rejection has named the hostgroup.
	hint string
}

// hostgroupPattern extracts the hostgroup from ProxySQL's errors 9005 and 9006. ProxySQL sends both errors before the query
// reaches a server, so it is safe to repeat the query.
var hostgroupPattern = regexp.MustCompile(`locked (?:to hostgroup|on HG) (\d+)`)

// withHint sends query with the connection's hint. On the first rejection by ProxySQL, it sets the hint and sends the
// query again.
func withHint[T any](c *pinnedConn, query string, send func(string) (T, error)) (T, error) {
	result, err := send(c.hint + query)
	number := wrap.MySQLNumber(err)
	rejectedAsPinned := number == 9005 || number == 9006
	if !rejectedAsPinned || c.hint != "" {
		return result, err
	}
	match := hostgroupPattern.FindStringSubmatch(err.Error())
	if match == nil {
		return result, err
	}
	c.hint = "/* hostgroup=" + match[1] + " */ "
	return send(c.hint + query)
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

// pinnedConnector wraps each new connection in a pinnedConn.
type pinnedConnector struct{ driver.Connector }

func (c pinnedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &pinnedConn{mysqlConn: conn.(mysqlConn)}, nil
}
