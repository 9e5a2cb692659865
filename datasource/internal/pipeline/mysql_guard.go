package pipeline

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// This file keeps multiStatements from making an SQL injection worse. No argument becomes a statement, and a text of the
// application holds several statements only if the DSN allows it.

// misreading returns a condition that holds if the server would end a quote elsewhere than the driver intends when it
// interpolates args into query. possible is false if no session would.
//
// The driver does not know the character set, in which a byte may swallow the backslash that escapes a quote, and it may
// be wrong about the sql_mode. So the condition tests the driver itself: it has it escape a sample, and checks the length
// of what the server reads.
func misreading(query string, args []any) (condition dialect.Statement, possible bool) {
	possible = sqlparse.DependsOnMode(query)
	swallows := maySwallow(query)
	for _, arg := range args {
		text, _ := textOf(arg)
		possible = possible || strings.ContainsAny(text, `'\`)
		swallows = swallows || maySwallow(text)
	}
	sample := `"\\`
	if swallows {
		sample = `丁"中"\\` // one of these ends in a lead byte in each of big5, gbk and sjis
	}
	condition = dialect.Statement{SQL: fmt.Sprint("LENGTH(?) <> ", len(sample)), Args: []any{[]byte(sample)}}
	if strings.Contains(query, `\"`) { // the driver looks for placeholders as if "…" were always a string
		condition.SQL += " OR FIND_IN_SET('ANSI_QUOTES', @@sql_mode) > 0"
	}
	return condition, possible
}

// maySwallow reports whether a byte that may begin a double-byte character stands before a quote or a backslash.
func maySwallow(text string) bool {
	for i := 1; i < len(text); i++ {
		if text[i-1] > unicode.MaxASCII && strings.IndexByte("'`\\", text[i]) >= 0 {
			return true
		}
	}
	return false
}

// checkInterpolation returns driver.ErrSkip if an argument could leave its quotes and so expose a semicolon. The
// caller then prepares the statement, so that the arguments are no part of any text.
func (c *scriptConn) checkInterpolation(ctx context.Context, query string, named []driver.NamedValue) error {
	if !c.format.interpolates || len(named) == 0 {
		return nil
	}
	args := valuesOf(named)
	separates := !IsSingle(query) && !IsSingle(sqlparse.FromFirstPlaceholder(query))
	if !separates && !slices.ContainsFunc(args, hasSemicolon) {
		return nil
	}
	condition, possible := misreading(query, args)
	if !possible {
		return nil
	}
	misread, err := c.evaluate(ctx, condition)
	if err == nil && misread != "0" {
		return driver.ErrSkip
	}
	return err
}

func hasSemicolon(arg any) bool {
	text, _ := textOf(arg)
	return strings.Contains(text, ";")
}

// evaluate asks the session for the value of an expression.
func (c *scriptConn) evaluate(ctx context.Context, expression dialect.Statement) (string, error) {
	args, err := wrap.Bind(c.mysqlConn, expression.Args)
	if err != nil {
		return "", err
	}
	answers, err := c.results(ctx, "SELECT "+expression.SQL+" LIMIT 1", args, 1, readAll)
	if err != nil {
		return "", err
	}
	if len(answers[0]) == 0 {
		return "", errors.New("the server does not say how the session reads quotes: add multiStatements=false to the data source name")
	}
	return dialect.Text(answers[0][0][0]), nil
}

func (c *scriptConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if err := c.checkInterpolation(ctx, query, args); err != nil {
		return nil, err
	}
	return c.mysqlConn.ExecContext(ctx, query, args)
}

func (c *scriptConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.checkInterpolation(ctx, query, args); err != nil {
		return nil, err
	}
	return c.mysqlConn.QueryContext(ctx, query, args)
}

// Exec is for programs to which the connection is lent.
func (c *scriptConn) Exec(query string, args []driver.Value) (driver.Result, error) {
	return c.ExecContext(context.Background(), query, wrap.Ordinals(args))
}

// Query is Exec for queries.
func (c *scriptConn) Query(query string, args []driver.Value) (driver.Rows, error) {
	return c.QueryContext(context.Background(), query, wrap.Ordinals(args))
}

// singleConn takes no text of several statements, although the server would.
type singleConn struct{ *scriptConn }

// mysqlUnprepared: the server understood the whole text, and does not prepare such statements.
const mysqlUnprepared = 1295

func (c singleConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if err := c.rejectScript(ctx, query, args); err != nil {
		return nil, err
	}
	result, err := c.scriptConn.ExecContext(ctx, query, args)
	if err != nil || IsSingle(query) || isCall(query) {
		return result, err
	}
	if all, ok := result.(mysql.Result); ok && len(all.AllRowsAffected()) > 1 {
		return firstResult{all}, nil
	}
	return result, nil
}

// isCall reports whether a text calls a procedure, which may have several results.
func isCall(query string) bool {
	return sqlparse.Verb(schema.MySQL, query) == "CALL"
}

// firstResult is the result of a single statement: the server also answers for a comment behind its semicolon.
type firstResult struct{ mysql.Result }

func (r firstResult) AllRowsAffected() []int64     { return r.Result.AllRowsAffected()[:1] }
func (r firstResult) AllLastInsertIds() []int64    { return r.Result.AllLastInsertIds()[:1] }
func (r firstResult) RowsAffected() (int64, error) { return r.AllRowsAffected()[0], nil }
func (r firstResult) LastInsertId() (int64, error) { return r.AllLastInsertIds()[0], nil }

func (c singleConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.rejectScript(ctx, query, args); err != nil {
		return nil, err
	}
	return c.scriptConn.QueryContext(ctx, query, args)
}

// rejectScript refuses a text of several statements. Unless the text is certain to be one, the server judges: it prepares
// single statements only, and its syntax error is that of a connection without multiStatements. What was prepared is not
// executed: on MariaDB, Exec of a prepared SELECT never returns in go-sql-driver/mysql 1.10.
func (c singleConn) rejectScript(ctx context.Context, query string, args []driver.NamedValue) error {
	if IsSingle(query) || len(args) > 0 && !c.format.interpolates { // then the driver has the caller prepare it
		return nil
	}
	var mode sqlparse.Mode
	if sqlparse.DependsOnMode(query) {
		setting, err := c.evaluate(ctx, dialect.Statement{SQL: sqlparse.SessionMode})
		if err != nil {
			return err
		}
		mode = sqlparse.ModeOf(setting)
	}
	if sqlparse.IsOneStatement(mode, query) {
		return nil
	}
	s, err := c.PrepareContext(ctx, query)
	if wrap.MySQLNumber(err) == mysqlUnprepared {
		return nil
	}
	if err != nil {
		return err
	}
	return s.Close()
}

// Exec is for programs to which the connection is lent.
func (c singleConn) Exec(query string, args []driver.Value) (driver.Result, error) {
	return c.ExecContext(context.Background(), query, wrap.Ordinals(args))
}

// Query is Exec for queries.
func (c singleConn) Query(query string, args []driver.Value) (driver.Rows, error) {
	return c.QueryContext(context.Background(), query, wrap.Ordinals(args))
}
