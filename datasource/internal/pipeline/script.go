package pipeline

import (
	"context"
	"database/sql/driver"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Scripter is a connection to MySQL that runs statements without arguments as one text. The server skips those behind
// one that fails, and its error does not say which one that was.
type Scripter interface {
	// Inline writes arguments into a statement, if it can.
	Inline(query string, args []any) (string, bool)
	// ExecScript returns the result of the last statement.
	ExecScript(ctx context.Context, statements ...string) (driver.Result, error)
	// QueryScript returns the first row of the last statement, which must be the only query.
	QueryScript(ctx context.Context, statements ...string) ([]any, error)
}

var _ Scripter = scriptConn{}

func (c scriptConn) ExecScript(ctx context.Context, statements ...string) (driver.Result, error) {
	result, err := c.mysqlConn.ExecContext(ctx, strings.Join(statements, "; "), nil)
	if err != nil {
		return nil, err
	}
	all := result.(mysql.Result)
	if len(all.AllRowsAffected()) < len(statements) {
		return nil, errTruncated
	}
	return resultFrom{all, len(statements) - 1}, nil
}

// resultFrom hides the results of the first statements of a text.
type resultFrom struct {
	mysql.Result
	first int
}

func (r resultFrom) AllRowsAffected() []int64  { return r.Result.AllRowsAffected()[r.first:] }
func (r resultFrom) AllLastInsertIds() []int64 { return r.Result.AllLastInsertIds()[r.first:] }

func (c scriptConn) QueryScript(ctx context.Context, statements ...string) ([]any, error) {
	rows, err := c.mysqlConn.QueryContext(ctx, strings.Join(statements, "; "), nil)
	if err != nil {
		return nil, err
	}
	all, err := wrap.ReadAll(rows)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, errTruncated
	}
	return all[0], nil
}
