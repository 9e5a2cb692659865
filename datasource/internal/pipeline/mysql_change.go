package pipeline

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Changer is a Pipeline that can send a statement of the application between queries.
type Changer interface {
	// Change also returns what the server has answered before an error. With errors.ErrUnsupported, nothing was sent.
	Change(context.Context, Change) (Answers, error)
	// Revert rolls back the latest Change, whose Before queries must all have been answered. With Begin, that ends the
	// transaction. complete is false if the transaction has written to a table that cannot roll back.
	Revert(context.Context, Change) (complete bool, err error)
}

// Change is a statement without result columns, and the queries around it.
type Change struct {
	// Begin has BEGIN go first. Otherwise a savepoint does.
	Begin bool
	// Before must not be empty, since its answers tell whether the server has reached the statement.
	Before    []Part
	Statement Part
	After     []Part
	// Prepared means that the application has prepared the statement, so the driver would not interpolate its arguments.
	Prepared bool
	// ZeroGenerates has it fail ahead of Before in a session that stores 0 in an AUTO_INCREMENT column.
	ZeroGenerates bool
}

// Part is one statement of a Change.
type Part struct {
	dialect.Statement
	// Literals means that literals can take the place of its arguments without a change of meaning.
	Literals bool
}

// Answers are those to a Change.
type Answers struct {
	Before, After [][][]any
	// Ran means that the statement is known to have succeeded, and Rejected that it is known to have failed.
	Ran, Rejected bool
	// Unbound means that the server has refused arguments that it may take from the driver.
	Unbound bool
	// Affected is its count of rows. GeneratedKey is the first key of the session's latest INSERT that generated any.
	Affected, GeneratedKey int64
}

func (c *scriptConn) Change(ctx context.Context, change Change) (a Answers, err error) {
	// The driver drops the counts of a statement that is among queries.
	summary := Part{dialect.Statement{SQL: "SELECT ROW_COUNT(), LAST_INSERT_ID() LIMIT 1"}, true}
	b := binder{argumentFormat: c.format}
	b.interpolates = b.interpolates && !change.Prepared
	if change.ZeroGenerates {
		b.failIf("FIND_IN_SET('NO_AUTO_VALUE_ON_ZERO', @@sql_mode) > 0")
	}
	for _, part := range slices.Concat(change.Before, []Part{change.Statement, summary}, change.After) {
		if args, err := wrap.Bind(c.mysqlConn, part.Args); err != nil || !b.add(part, args) {
			return a, errors.ErrUnsupported
		}
	}
	first := "SAVEPOINT qiao_change"
	if change.Begin {
		first = "START TRANSACTION"
	}
	bound, ok := b.bound()
	if !ok {
		return a, errors.ErrUnsupported
	}
	text := strings.Join(slices.Concat([]string{first}, bound.statements, bound.leaves.release()), "\n;") // a statement may end in a comment
	n := len(change.Before)
	results, err := c.results(ctx, text, bound.args, n+1+len(change.After))
	if errors.Is(err, driver.ErrSkip) {
		return a, errors.ErrUnsupported
	}
	if err != nil { // the server has skipped the rest of the text
		c.bound = c.bound.with(bound.leaves)
		c.Unbind(ctx)
	}
	if a.Before, a.Ran = results[:min(n, len(results))], len(results) > n; !a.Ran || err != nil {
		a.Rejected = len(results) == n && isAboutData(err)
		a.Unbound = refusedArguments(err)
		return a, err
	}
	a.After = results[n+1:]
	return a, a.readSummary(results[n])
}

// isAboutData reports whether an error concerns values or constraints, so that a query without tables cannot cause it.
func isAboutData(err error) bool {
	const dataException, constraintViolation = "22", "23"
	const truncated, noDefault, wrongValue, checkViolated = 1265, 1364, 1366, 3819 // which have other classes
	e, ok := errors.AsType[*mysql.MySQLError](err)
	return ok && (slices.Contains([]string{dataException, constraintViolation}, string(e.SQLState[:2])) ||
		slices.Contains([]uint16{truncated, noDefault, wrongValue, checkViolated}, e.Number))
}

func (a *Answers) readSummary(rows [][]any) error {
	if len(rows) != 1 || len(rows[0]) != 2 {
		return fmt.Errorf("the count of changed rows came as %d rows of another query", len(rows))
	}
	key, err := strconv.ParseUint(dialect.Text(rows[0][1]), 10, 64)
	if err != nil {
		return err
	}
	a.GeneratedKey = int64(key) // it wraps around in the driver too
	a.Affected, err = dialect.Int(rows[0][0])
	return err
}

func (c *scriptConn) Revert(ctx context.Context, change Change) (complete bool, err error) {
	const incompleteRollback = "1196"
	rollback := "ROLLBACK TO SAVEPOINT qiao_change"
	if change.Begin {
		rollback = "ROLLBACK"
	}
	warnings, err := c.results(ctx, rollback+"; SHOW WARNINGS LIMIT 64", nil, 1)
	return err == nil && !slices.ContainsFunc(warnings[0], func(w []any) bool { return dialect.Text(w[1]) == incompleteRollback }), err
}
