package at

import (
	"context"
	"database/sql/driver"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
)

var _ exec.Sparer = (*innerConn)(nil)

// WithSpare implements exec.Sparer.
func (c *innerConn) WithSpare(ctx context.Context, work func(exec.Driver) error) error {
	return c.res.source.Spares.Try(ctx, func(s dialect.Session) error {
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
