package appbench

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// ErrDeclined is the error of an order that the application rolls back on purpose, for example after a declined
// payment.
var ErrDeclined = errors.New("the order is declined")

// Order is a customer's order, the benchmark's unit of work. It runs as one global transaction. An Order is plain data,
// so that every mode runs the same SQL, and so does a service written in another language.
type Order struct {
	ID    int64
	Steps []Step
	// Declined makes the order roll back after its last step.
	Declined bool

	// amounts holds the change of each of the workload's accounts if the order commits.
	amounts []int64
}

// Step is one local transaction of an order.
type Step struct {
	// Database is the index of the database on which the step runs: 0 or 1.
	Database   int
	Statements []Statement
	// Autocommit runs the step without BEGIN and COMMIT. The step must have a single statement.
	Autocommit bool
	// Pause is how long the order sleeps after the step, to simulate a remote call.
	Pause time.Duration
}

// Statement is an SQL statement with ? placeholders, and its arguments. Each argument is an int64, a string or a
// time.Time.
type Statement struct {
	SQL  string
	Args []any

	// row is the row that the statement changes. The floor mode uses it to read row images, and the TCC mode to delete
	// an inserted row.
	row row
	// inverse is the SQL that reverses an UPDATE when it is run with the same Args. The TCC mode uses it to cancel.
	inverse string
}

// row identifies a row of a table by a condition and its arguments.
type row struct {
	table, where string
	key          []any
	// unindexed is true if finding the row requires a table scan.
	unindexed bool
}

func rowOf(table, where string, key ...any) row { return row{table: table, where: where, key: key} }

// read returns a SELECT of the given columns of the row.
func (r row) read(columns string) Statement {
	return Statement{SQL: "SELECT " + columns + " FROM " + r.table + " WHERE " + r.where, Args: r.key}
}

// update returns an UPDATE of the row. set is its SET clause, and inverse is the SET clause that reverses it.
func (r row) update(set, inverse string, args ...any) Statement {
	text := func(set string) string { return "UPDATE " + r.table + " SET " + set + " WHERE " + r.where }
	return Statement{SQL: text(set), Args: slices.Concat(args, r.key), row: r, inverse: text(inverse)}
}

// insert returns an INSERT of the row. columns lists the key columns first, and values holds the values of the
// remaining columns.
func (r row) insert(columns string, values ...any) Statement {
	args := slices.Concat(r.key, values)
	return Statement{SQL: "INSERT INTO " + r.table + " (" + columns + ") VALUES " + tuple(len(args)), Args: args, row: r}
}

// tuple returns n placeholders in parentheses, such as "(?, ?, ?)".
func tuple(n int) string { return "(?" + strings.Repeat(", ?", n-1) + ")" }

func (s Statement) isQuery() bool  { return strings.HasPrefix(s.SQL, "SELECT") }
func (s Statement) isUpdate() bool { return strings.HasPrefix(s.SQL, "UPDATE") }

// Run executes the order's steps, and returns ErrDeclined if the caller must roll them back.
func (o Order) Run(ctx context.Context, p Pools) error {
	return o.runSteps(ctx, func(_ int, s Step) error {
		db := p.DB[s.Database]
		if s.Autocommit {
			return p.execute(ctx, db, s.Statements)
		}
		return inTransaction(ctx, db, func(tx *sql.Tx) error { return p.execute(ctx, tx, s.Statements) })
	})
}

// runSteps calls run for each step and sleeps for the step's pause. After the last step, it returns ErrDeclined if the
// order is declined.
func (o Order) runSteps(ctx context.Context, run func(i int, s Step) error) error {
	for i, s := range o.Steps {
		if err := run(i, s); err != nil {
			return err
		}
		rowHoldOf(ctx).afterLocalCommit() // notes the end of the row locks if this order's round trips are being counted
		_ = sleep.For(ctx, s.Pause)
	}
	if o.Declined {
		return ErrDeclined
	}
	return nil
}

func inTransaction(ctx context.Context, db *sql.DB, work func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := work(tx); err != nil {
		_ = tx.Rollback() // the original error is more useful
		return err
	}
	return tx.Commit()
}
