package pipeline

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Changer is implemented by a Pipeline that can send a write of the application together with queries before and after
// it. AT uses it to run a statement, and to read its rows as they were before and
// after it, in one round trip.
type Changer interface {
	// Change sends a statement and its queries in one round trip. After an error, it still returns the results received
	// so far. If the error is errors.ErrUnsupported, nothing was sent.
	Change(context.Context, Change) (Answers, error)
	// Revert rolls back the latest Change. All of its Before queries must have returned results. If Change.Begin was
	// set, the rollback ends the transaction. complete is false if the transaction has written to a table that cannot
	// roll back.
	Revert(context.Context, Change) (complete bool, err error)
}

// Change describes a write that returns no rows, and the queries to run before and after it.
type Change struct {
	// Begin makes the text start a transaction. Otherwise the text starts by setting a savepoint.
	Begin bool
	// Before lists the queries that run before the statement. It must not be empty, because its results show whether
	// the server reached the statement.
	Before    []Part
	Statement Part
	After     []Part
	// Summarized is true if After is a single query whose rows begin with the columns of dialect.MySQLSummary. That
	// query must return no rows only if the statement changed none. Change then needs no separate query for the count
	// of affected rows and the last insert ID.
	Summarized bool
	// Prepared is true if the application has prepared the statement, so that the driver would not interpolate its
	// arguments.
	Prepared bool
	// ZeroGenerates is true if the caller relies on 0 in an AUTO_INCREMENT column generating a key. In a session with
	// NO_AUTO_VALUE_ON_ZERO, the text then fails before it runs the Before queries.
	ZeroGenerates bool
}

// Part is one statement of a Change.
type Part struct {
	dialect.Statement
	// Literals is true if the arguments can be replaced by literals without changing the statement's meaning.
	Literals bool
}

// Answers holds the results of a Change. Both text and binary values are returned as strings.
type Answers struct {
	// Before and After hold the rows of each query in Change.Before and Change.After.
	Before, After [][][]any
	// Ran is true if the statement is known to have succeeded, and Rejected is true if it is known to have failed.
	// After an error, both may be false.
	Ran, Rejected bool
	// Unbound is true if EXECUTE refused to start a statement. The statement may still work if the driver binds its
	// arguments.
	Unbound bool
	// Affected is the statement's count of affected rows. GeneratedKey is the session's LAST_INSERT_ID(): the first key
	// of the latest INSERT that generated any keys.
	Affected, GeneratedKey int64
}

// summaryQuery selects the count of affected rows and the last insert ID. A query is needed because the driver discards
// these values for a write that is sent among queries.
var summaryQuery = Part{Statement: dialect.Statement{SQL: "SELECT " + dialect.MySQLSummary + " LIMIT 1"}, Literals: true}

const summaryColumns = 2

// Change implements Changer. It joins the queries and the statement into one
// multi-statement text.
func (c *scriptConn) Change(ctx context.Context, change Change) (a Answers, err error) {
	defer func() { c.scratch = scratch{} }() // Clear the buffers afterwards, because they refer to the application's values.
	c.reviewQuota(ctx)                       // Release cached prepared statements if the server is running out of them.

	// Build the text.
	b := binder{argumentFormat: c.format, cache: &c.prepared, body: c.scratch.body[:0]}
	b.interpolates = b.interpolates && !change.Prepared
	if change.ZeroGenerates {
		b.failIf("FIND_IN_SET('NO_AUTO_VALUE_ON_ZERO', @@sql_mode) > 0")
	}
	parts := append(make([]Part, 0, 8), change.Before...)
	parts = append(parts, change.Statement)
	if !change.Summarized {
		parts = append(parts, summaryQuery)
	}
	parts = append(parts, change.After...)
	for _, part := range parts {
		args, err := wrap.BindInto(c.scratch.args[:], c.mysqlConn, part.Args)
		if err != nil {
			return a, errors.ErrUnsupported
		}
		if !b.add(part, args) {
			return a, errors.ErrUnsupported
		}
	}
	first := "SAVEPOINT qiao_change"
	if change.Begin {
		first = "START TRANSACTION"
	}
	bound, ok := b.assemble()
	if !ok {
		return a, errors.ErrUnsupported
	}

	queries := len(parts) - 1 // Every part except the write returns a result set.
	results, err := c.sendBound(ctx, first, bound, queries, c.scratch.readTexts)
	if errors.Is(err, driver.ErrSkip) {
		return a, errors.ErrUnsupported
	}

	// The write has no result set. So if there are more results than Before queries, the write has succeeded.
	beforeCount := len(change.Before)
	a.Before = results[:min(beforeCount, len(results))]
	a.Ran = len(results) > beforeCount
	if err != nil {
		if len(results) == beforeCount {
			// The error came from the write, or from the query that follows it.
			a.Rejected = isWriteOnlyError(err) || (!change.Summarized && isDataError(err))
		}
		a.Unbound = isRefusedExecute(err)
		return a, err
	}
	if !change.Summarized {
		a.After = results[beforeCount+1:]
		return a, a.readSummary(results[beforeCount])
	}

	// The summary is in the first columns of the After query. Read it, and then remove these columns.
	a.After = results[beforeCount:]
	rows := a.After[0]
	if len(rows) > 0 {
		err = a.readSummary([][]any{rows[0][:summaryColumns]})
	}
	for i := range rows {
		rows[i] = rows[i][summaryColumns:]
	}
	return a, err
}

// isWriteOnlyError reports whether err is a violation of a constraint or of a column's range. Only a write can cause these
// errors, so they cannot come from the queries around it.
func isWriteOnlyError(err error) bool {
	const (
		notNull           = 1048
		duplicate         = 1062
		outOfRange        = 1264
		noDefault         = 1364
		tooLong           = 1406
		hasChildren       = 1451
		noParent          = 1452
		hasChildrenHidden = 1217
		noParentHidden    = 1216
		checkOfMySQL      = 3819
		checkOfMariaDB    = 4025
	)
	switch wrap.MySQLNumber(err) {
	case notNull, duplicate, outOfRange, noDefault, tooLong,
		hasChildren, noParent, hasChildrenHidden, noParentHidden,
		checkOfMySQL, checkOfMariaDB:
		return true
	}
	return false
}

// isDataError reports whether err concerns values or constraints. The summary query reads no table, so it cannot cause
// these errors.
func isDataError(err error) bool {
	// SQLSTATE classes.
	const (
		dataException       = "22"
		constraintViolation = "23"
	)
	// These errors belong to other SQLSTATE classes.
	const (
		truncated     = 1265
		noDefault     = 1364
		wrongValue    = 1366
		checkViolated = 3819
	)
	e, ok := errors.AsType[*mysql.MySQLError](err)
	if !ok {
		return false
	}
	switch e.Number {
	case truncated, noDefault, wrongValue, checkViolated:
		return true
	}
	class := string(e.SQLState[:2])
	return class == dataException || class == constraintViolation
}

// readSummary sets Affected and GeneratedKey from the result of summaryQuery.
func (a *Answers) readSummary(rows [][]any) error {
	if len(rows) != 1 || len(rows[0]) != summaryColumns {
		return fmt.Errorf("the count of changed rows came as %d rows of another query", len(rows))
	}
	key, err := strconv.ParseUint(dialect.Text(rows[0][1]), 10, 64)
	if err != nil {
		return err
	}
	a.GeneratedKey = int64(key) // Large keys wrap around, as they do in the driver.
	a.Affected, err = dialect.Int(rows[0][0])
	return err
}

// Revert implements Changer. The server reports an incomplete rollback only as a warning.
func (c *scriptConn) Revert(ctx context.Context, change Change) (complete bool, err error) {
	const incompleteRollback = "1196"
	rollback := "ROLLBACK TO SAVEPOINT qiao_change"
	if change.Begin {
		rollback = "ROLLBACK"
	}
	warnings, err := c.queryResultSets(ctx, rollback+"; SHOW WARNINGS LIMIT 64", nil, 1, readAll)
	if err != nil {
		return false, err
	}
	// The columns of SHOW WARNINGS are the level, the code and the message.
	incomplete := slices.ContainsFunc(warnings[0], func(w []any) bool { return dialect.Text(w[1]) == incompleteRollback })
	return !incomplete, nil
}
