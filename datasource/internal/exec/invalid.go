package exec

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// invalidStatement is the error for a statement that AT refuses and that the database would reject too. It wraps both
// errors.
type invalidStatement struct{ error }

func (i invalidStatement) Unwrap() error { return i.error }

func isInvalidStatement(err error) bool {
	_, ok := errors.AsType[invalidStatement](err)
	return ok
}

// withServerError adds the server's own error to AT's refusal of a statement. Programs check the server's error codes,
// for example for a missing table or privilege.
//
// It gets that error from a syntax check or from EXPLAIN, so the statement does not run and the transaction stays
// usable.
func (c *Conn) withServerError(ctx context.Context, r Request, err error) error {
	// Ask the server only about a syntax error, or about the refusal of a single
	// SELECT or data-changing statement.
	isSyntaxError := errors.Is(err, sqlparse.ErrSyntax)
	if !isSyntaxError {
		plainStatementRefused := plan.IsRefusal(err) && r.Parsed != nil && IsPlain(c.dialect.ID(), r.SQL)
		if !plainStatementRefused {
			return err
		}
	}
	if c.tx != nil && c.tx.state.Failed() {
		return err
	}

	serverErr := c.withoutAbort(ctx, func() error {
		if isSyntaxError || c.caps.ScanLocks {
			// On MySQL and MariaDB (ScanLocks), EXPLAIN may run subqueries. PREPARE is enough there, because it checks
			// privileges too.
			return c.session.Driver.CheckSyntax(ctx, r.SQL)
		}
		_, err := c.session.Driver.Exec(ctx, "EXPLAIN "+r.SQL, r.Args...)
		return err
	})
	// If the server blames the statement, return both errors as an invalidStatement.
	// An embedded database has no connection that could fail, so all its errors
	// count. Any other error of the check is added only to a syntax error.
	switch {
	case serverErr == nil: // the server has no objection
	case c.caps.Embedded || blamesStatement(serverErr):
		return invalidStatement{fmt.Errorf("%w (%w)", serverErr, err)}
	case isSyntaxError:
		return fmt.Errorf("%w (%w)", serverErr, err)
	}
	return err
}

// blamesStatement reports whether an error is about syntax, names, privileges or the number of values.
func blamesStatement(err error) bool {
	if strings.HasPrefix(sqlerr.SQLState(err), "42") || sqlerr.NoTable(err) {
		return true
	}
	switch sqlerr.MySQLNumber(err) {
	case 1044, 1142, 1143, // access to a database, a table or a column is denied
		1049, 1054, // unknown database or column
		1064, // syntax error
		1110, // a column is listed twice
		1136: // the numbers of columns and values differ
		return true
	}
	return false
}

// withoutAbort runs check and returns its error. Where an error would abort the open transaction, as on PostgreSQL, it
// runs check behind a savepoint and rolls back to it. If the savepoint cannot be set, it skips check, records the
// failure in the transaction and returns nil.
func (c *Conn) withoutAbort(ctx context.Context, check func() error) (checkErr error) {
	if c.tx == nil || c.tx.state.Bare() || !c.caps.ErrorAborts { // Bare means that no BEGIN was sent.
		return check()
	}
	checkpoint, err := c.tx.newAttempt().Mark(ctx, "qiao_check")
	if err != nil {
		c.tx.recordError(err, false /* changed */)
		return nil
	}
	checkErr = check()
	if err := checkpoint.Discard(ctx); err != nil {
		c.tx.recordError(err, false /* changed */)
	}
	return checkErr
}
