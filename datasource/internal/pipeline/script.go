package pipeline

import (
	"context"
	"database/sql/driver"
	"errors"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Scripter is a MySQL connection that runs several statements as one text, called a script. XA uses it to send its
// commands in the same round trip as the application's statements.
//
// If a statement fails, the server skips the statements after it. The error does not identify the statement that
// failed.
type Scripter interface {
	// CanBind reports whether the server is a real MySQL or MariaDB, whose PREPARE and user variables behave as Bind
	// expects. It sends a query.
	CanBind(ctx context.Context) bool
	// Bind converts a single statement and its arguments into a part of a script, and returns false if that is not
	// possible. The result is valid only until the next call of Bind.
	Bind(ctx context.Context, query string, args []driver.NamedValue) (Bound, bool)
	// ExecBound runs the statements in before, followed by b, in one round trip. If the error is errors.ErrUnsupported,
	// only the statements in before have run.
	//
	// After a success, the arguments stay in the session until the next ExecScript, QueryScript or Unbind. A statement
	// that removed them immediately would also reset ROW_COUNT() and the warnings.
	ExecBound(ctx context.Context, before []string, b Bound) (driver.Result, error)
	// ExecScript runs the statements in one round trip, and returns the result of the last statement.
	ExecScript(ctx context.Context, statements ...string) (driver.Result, error)
	// QueryScript runs the statements in one round trip, and returns the first row of the last statement, which must be
	// the only query.
	QueryScript(ctx context.Context, statements ...string) ([]any, error)
	// Unbind removes the arguments of earlier scripts from the session. If that fails, it closes the connection.
	Unbind(ctx context.Context)
}

var _ Scripter = (*scriptConn)(nil)

// Bound holds a statement of a script, together with the statements that bind its arguments.
type Bound struct {
	// setup holds the SET and PREPARE statements that run first.
	setup []string
	// body is the statement itself. Within this package it may hold several statements.
	body []byte
	// args holds the arguments that the driver interpolates.
	args []driver.NamedValue
	// leftover counts the variables and temporary statements that must be removed from the session afterwards.
	leftover bindings
	// uses lists the cached statements that the body executes.
	uses []slotUse
}

func (c *scriptConn) CanBind(ctx context.Context) bool {
	row, err := c.QueryScript(ctx, "SELECT CONCAT(VERSION(), @@version_comment) LIMIT 1")
	return err == nil && !dialect.ImitatesMySQL(dialect.Text(row[0]))
}

func (c *scriptConn) Bind(ctx context.Context, query string, args []driver.NamedValue) (Bound, bool) {
	if len(args) == 0 {
		return Bound{body: []byte(query)}, len(query) <= maxInlined
	}
	// Leave unusual arguments to the driver, so that the application gets the driver's own error messages. Also leave
	// it any statement that uses ROW_COUNT, which the preceding SET would reset.
	hasNamedArgument := slices.ContainsFunc(args, func(arg driver.NamedValue) bool { return arg.Name != "" })
	if hasNamedArgument || strings.Count(query, "?") != len(args) {
		return Bound{}, false
	}
	if strings.Contains(strings.ToUpper(query), "ROW_COUNT") {
		return Bound{}, false
	}

	c.ReviewQuota(ctx, query)
	b := binder{argumentFormat: c.format, cache: &c.prepared}
	if !b.add(Part{Statement: dialect.Statement{SQL: query}}, args) {
		return Bound{}, false
	}
	return b.assemble()
}

func (c *scriptConn) ExecBound(ctx context.Context, before []string, b Bound) (driver.Result, error) {
	c.leftover = c.leftover.union(b.leftover)
	result, err := c.execScript(ctx, slices.Concat(before, b.setup, []string{string(b.body)}), b.args)
	c.prepared.recordOutcome(b.uses, err)
	if err != nil {
		c.Unbind(ctx)
	}
	switch {
	case errors.Is(err, driver.ErrSkip): // The driver declined to interpolate the arguments, and has sent nothing.
		if len(before) > 0 {
			if _, err := c.ExecScript(ctx, before...); err != nil {
				return nil, err
			}
		}
		return nil, errors.ErrUnsupported
	// In these cases the statement itself has not run: a check of the session's
	// settings has failed, EXECUTE has refused to start, or the server has no room
	// for another prepared statement.
	case isFailedCheck(err), isRefusedExecute(err), c.releaseIfAtLimit(ctx, err):
		return nil, errors.ErrUnsupported
	}
	return result, err
}

func (c *scriptConn) ExecScript(ctx context.Context, statements ...string) (driver.Result, error) {
	result, err := c.execScript(ctx, append(c.leftover.cleanupStatements(), statements...), nil)
	if err == nil {
		c.leftover = bindings{}
	}
	return result, err
}

// execScript joins the statements into one text, runs it, and returns the result of the last statement.
func (c *scriptConn) execScript(ctx context.Context, statements []string, args []driver.NamedValue) (driver.Result, error) {
	result, err := c.mysqlConn.ExecContext(ctx, strings.Join(statements, "; "), args)
	if err != nil {
		return nil, err
	}
	all := result.(mysql.Result)
	if len(all.AllRowsAffected()) < len(statements) {
		return nil, errTruncated
	}
	return trimmedResult{Result: all, first: len(statements) - 1}, nil
}

// trimmedResult hides the results of the first statements of a text.
type trimmedResult struct {
	mysql.Result
	first int
}

func (r trimmedResult) AllRowsAffected() []int64  { return r.Result.AllRowsAffected()[r.first:] }
func (r trimmedResult) AllLastInsertIds() []int64 { return r.Result.AllLastInsertIds()[r.first:] }

func (c *scriptConn) QueryScript(ctx context.Context, statements ...string) ([]any, error) {
	script := strings.Join(append(c.leftover.cleanupStatements(), statements...), "; ")
	rows, err := c.mysqlConn.QueryContext(ctx, script, nil)
	if err != nil {
		return nil, err
	}
	c.leftover = bindings{}
	all, err := wrap.ReadAll(rows)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, errTruncated
	}
	return all[0], nil
}
