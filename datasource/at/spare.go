package at

import (
	"context"
	"database/sql/driver"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
)

var _ exec.Sparer = (*innerConn)(nil)

// WithSpare implements exec.Sparer. It calls work with a spare connection: a separate connection that has the
// application's settings. Under the safeguard CommittedReads, queries must
// return only values of committed global transactions. A query runs on a spare
// connection when it needs newer rows than its local transaction's snapshot shows.
func (c *innerConn) WithSpare(ctx context.Context, work func(exec.Driver) error) error {
	return c.res.spares.Try(ctx, func(s dialect.Session) error {
		return s.(*sidepool.Session).Raw(func(raw any) error {
			// Wrap the borrowed driver connection for this call only. If the
			// application ran a prepared statement, the query is prepared here too.
			// The deferred call closes such statements before the connection goes
			// back.
			spare := &innerConn{
				physicalConn:       &physicalConn{conn: raw.(driver.Conn)},
				checkout:           checkout{res: c.res},
				prefersPrepared:    c.runningStmt != nil,
				statefulStatements: c.statefulStatements,
			}
			defer spare.ForgetPrepared()
			return work(spare)
		})
	})
}
