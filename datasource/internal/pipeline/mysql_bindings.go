package pipeline

import (
	"context"
	"database/sql/driver"
	"errors"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// bindings counts the user variables and the temporary prepared statements that a
// multi-statement text leaves in the session. Such a text passes its arguments
// through variables, as in SET @qiao_1 = …; EXECUTE qiao_0 USING @qiao_1. These hold
// the application's arguments, which may include passwords. So they must be removed
// before the connection returns to its pool.
type bindings struct{ variables, statements int }

// appendVariable appends the name of the user variable with index i, such as @qiao_0.
func appendVariable(dst []byte, i int) []byte {
	return strconv.AppendInt(append(dst, "@qiao_"...), int64(i), 10)
}

func statementName(i int) string { return "qiao_" + strconv.Itoa(i) }

// union returns the bindings that two texts leave together. Every text numbers its names from 0, so the result is the
// maximum rather than the sum.
func (b bindings) union(other bindings) bindings {
	return bindings{max(b.variables, other.variables), max(b.statements, other.statements)}
}

// cleanupStatements returns the SQL statements that clear the variables and deallocate the prepared statements.
func (b bindings) cleanupStatements() []string {
	if b.variables == 0 {
		return nil
	}
	set := make([]byte, 0, shortText)
	separator := "SET "
	for i := range b.variables {
		set = appendVariable(append(set, separator...), i)
		set = append(set, " = NULL"...)
		separator = ", "
	}
	all := []string{string(set)}
	for i := range b.statements {
		all = append(all, "DEALLOCATE PREPARE "+statementName(i))
	}
	return all
}

// sendBound sends one text that consists of the statement first (if it is not empty), the statements of b, and the
// statements that remove b's arguments from the session. queryCount is the number of queries in the text.
//
// After an error it returns the results that were read completely. If the error is driver.ErrSkip, nothing was sent.
func (c *scriptConn) sendBound(ctx context.Context, first string, b Bound, queryCount int, read rowReader) ([][][]any, error) {
	text := append(make([]byte, 0, 4*shortText), first...)
	for _, statement := range b.setup {
		text = appendStatement(text, statement)
	}
	text = appendStatement(text, b.body)
	for _, statement := range b.leftover.cleanupStatements() {
		text = appendStatement(text, statement)
	}
	answers, err := c.queryResultSets(ctx, string(text), b.args, queryCount, read)
	c.prepared.recordOutcome(b.uses, err)
	if err != nil && !errors.Is(err, driver.ErrSkip) { // The server has skipped the rest of the text, including the cleanup.
		c.leftover = c.leftover.union(b.leftover)
		c.Unbind(ctx)
		c.releaseIfAtLimit(ctx, err)
	}
	return answers, err
}

// unbindTimeout is the timeout of Unbind, which runs even if the caller's context is canceled.
const unbindTimeout = 5 * time.Second

// Unbind removes the variables and statements that earlier texts have left in the
// session. If that fails, it closes the connection.
func (c *scriptConn) Unbind(ctx context.Context) {
	cleanup := c.leftover.cleanupStatements()
	if cleanup == nil {
		return
	}
	c.leftover = bindings{}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unbindTimeout)
	defer cancel()
	// An unknown statement is not a problem, because a failed text may have prepared only its first statements.
	if _, err := c.execScript(ctx, cleanup, nil); err != nil && wrap.MySQLNumber(err) != errUnknownStatement {
		_ = c.Close() // ending the session also removes the bindings
	}
}
