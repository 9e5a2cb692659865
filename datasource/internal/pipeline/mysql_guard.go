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

// NewMySQL turns on the driver's multiStatements option. This file keeps that from making an SQL injection worse, by
// enforcing two rules. An interpolated argument can never start a new statement. And a text of the application may
// contain several statements only if its DSN allows that.

// unsafeEscapingCondition returns an SQL condition that detects unsafe interpolation. The condition is true if the server would end
// a quoted string at a different place than the driver intends when it interpolates args into query. possible is false
// if that cannot happen in any session, so that no check is needed.
//
// The driver can get escaping wrong in two ways. It does not know the session's character set, in which a preceding
// byte may combine with the backslash that escapes a quote. It may also be wrong about the sql_mode. So the condition
// tests the driver itself: the driver escapes a sample string, and the server compares the length of the string that it
// reads.
func unsafeEscapingCondition(query string, args []any) (condition dialect.Statement, possible bool) {
	possible = sqlparse.DependsOnMode(query)
	hasLeadByte := hasLeadByteBeforeQuote(query)
	for _, arg := range args {
		text, _ := textOf(arg)
		possible = possible || strings.ContainsAny(text, `'\`)
		hasLeadByte = hasLeadByte || hasLeadByteBeforeQuote(text)
	}
	sample := `"\\`
	if hasLeadByte {
		sample = `丁"中"\\` // In each of big5, gbk and sjis, one of these two characters ends in a lead byte.
	}
	condition = dialect.Statement{SQL: fmt.Sprint("LENGTH(?) <> ", len(sample)), Args: []any{[]byte(sample)}}
	if strings.Contains(query, `\"`) {
		// When it looks for placeholders, the driver always treats "…" as a string. With ANSI_QUOTES it is an
		// identifier.
		condition.SQL += " OR FIND_IN_SET('ANSI_QUOTES', @@sql_mode) > 0"
	}
	return condition, possible
}

// hasLeadByteBeforeQuote reports whether text has a non-ASCII byte directly before a quote or a backslash. In a double-byte
// character set, the server may read the two bytes as one character.
func hasLeadByteBeforeQuote(text string) bool {
	for i := 1; i < len(text); i++ {
		if text[i-1] > unicode.MaxASCII && strings.IndexByte("'`\\", text[i]) >= 0 {
			return true
		}
	}
	return false
}

// checkInterpolation returns driver.ErrSkip if interpolating the arguments could end a quoted string early, and so turn
// a semicolon into a statement separator. The caller then prepares the statement instead, which keeps the arguments out
// of the SQL text.
func (c *scriptConn) checkInterpolation(ctx context.Context, query string, named []driver.NamedValue) error {
	if !c.format.interpolates || len(named) == 0 {
		return nil
	}
	args := valuesOf(named)
	queryMaySplit := !IsSingle(query) && !IsSingle(sqlparse.FromFirstPlaceholder(query))
	if !queryMaySplit && !slices.ContainsFunc(args, hasSemicolon) {
		return nil
	}
	condition, possible := unsafeEscapingCondition(query, args)
	if !possible {
		return nil
	}
	misread, err := c.evaluate(ctx, condition)
	if err != nil {
		return err
	}
	if misread != "0" {
		return driver.ErrSkip
	}
	return nil
}

func hasSemicolon(arg any) bool {
	text, _ := textOf(arg)
	return strings.Contains(text, ";")
}

// evaluate runs a SELECT of an expression in the session, and returns its value as text.
func (c *scriptConn) evaluate(ctx context.Context, expression dialect.Statement) (string, error) {
	args, err := wrap.Bind(c.mysqlConn, expression.Args)
	if err != nil {
		return "", err
	}
	answers, err := c.queryResultSets(ctx, "SELECT "+expression.SQL+" LIMIT 1", args, 1, readAll)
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

// Exec implements driver.Execer, for programs that use the raw connection. It applies the same checks as ExecContext.
func (c *scriptConn) Exec(query string, args []driver.Value) (driver.Result, error) {
	return c.ExecContext(context.Background(), query, wrap.Ordinals(args))
}

// Query implements driver.Queryer, for programs that use the raw connection. It applies the same checks as
// QueryContext.
func (c *scriptConn) Query(query string, args []driver.Value) (driver.Rows, error) {
	return c.QueryContext(context.Background(), query, wrap.Ordinals(args))
}

// singleStatementConn is a scriptConn that rejects multi-statement texts from the application, although the server would accept
// them. It is used if the application's DSN does not set multiStatements.
type singleStatementConn struct{ *scriptConn }

// errUnsupportedPrepare is the error number for a statement that parsed correctly, but is of a kind that cannot be prepared.
const errUnsupportedPrepare = 1295

func (c singleStatementConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if err := c.rejectScript(ctx, query, args); err != nil {
		return nil, err
	}
	result, err := c.scriptConn.ExecContext(ctx, query, args)
	if err != nil {
		return result, err
	}
	if IsSingle(query) || isCall(query) {
		return result, nil
	}
	if all, ok := result.(mysql.Result); ok && len(all.AllRowsAffected()) > 1 {
		return firstResult{all}, nil
	}
	return result, nil
}

// isCall reports whether a text calls a stored procedure, which may return several results.
func isCall(query string) bool {
	return sqlparse.Verb(schema.MySQL, query) == "CALL"
}

// firstResult exposes only the first result of a text. With multiStatements, the server returns an extra result for a
// comment after the final semicolon, as in "UPDATE …; -- note".
type firstResult struct{ mysql.Result }

func (r firstResult) AllRowsAffected() []int64     { return r.Result.AllRowsAffected()[:1] }
func (r firstResult) AllLastInsertIds() []int64    { return r.Result.AllLastInsertIds()[:1] }
func (r firstResult) RowsAffected() (int64, error) { return r.AllRowsAffected()[0], nil }
func (r firstResult) LastInsertId() (int64, error) { return r.AllLastInsertIds()[0], nil }

func (c singleStatementConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.rejectScript(ctx, query, args); err != nil {
		return nil, err
	}
	return c.scriptConn.QueryContext(ctx, query, args)
}

// rejectScript returns an error if query contains several statements.
//
// If the text is not clearly a single statement, rejectScript lets the server decide by preparing it. The server
// prepares only single statements, and returns the same syntax error as a connection without multiStatements would. The
// prepared statement is closed rather than executed, because on MariaDB, Exec of a prepared SELECT never returns in
// go-sql-driver/mysql 1.10.
func (c singleStatementConn) rejectScript(ctx context.Context, query string, args []driver.NamedValue) error {
	if IsSingle(query) {
		return nil
	}
	if len(args) > 0 && !c.format.interpolates {
		// Without interpolation, the driver makes the caller prepare any statement that has arguments, so the server
		// checks it anyway.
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
	if wrap.MySQLNumber(err) == errUnsupportedPrepare {
		return nil
	}
	if err != nil {
		return err
	}
	return s.Close()
}

// Exec implements driver.Execer, for programs that use the raw connection. It applies the same checks as ExecContext.
func (c singleStatementConn) Exec(query string, args []driver.Value) (driver.Result, error) {
	return c.ExecContext(context.Background(), query, wrap.Ordinals(args))
}

// Query implements driver.Queryer, for programs that use the raw connection. It applies the same checks as
// QueryContext.
func (c singleStatementConn) Query(query string, args []driver.Value) (driver.Rows, error) {
	return c.QueryContext(context.Background(), query, wrap.Ordinals(args))
}
