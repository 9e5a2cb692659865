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

// ErrDeclined is the error of an order that the business itself rolls back, as after a declined payment.
var ErrDeclined = errors.New("the order is declined")

// Order is one global transaction. It is plain data, so that every mode, and a service in another language, runs
// the same SQL.
type Order struct {
	ID    int64
	Steps []Step
	// Declined rolls the order back after its last step.
	Declined bool

	// amounts is what the order adds to each of the workload's accounts if it commits.
	amounts []int64
}

// Step is one local transaction.
type Step struct {
	// Database is 0 or 1.
	Database   int
	Statements []Statement
	// Autocommit runs the only statement without BEGIN and COMMIT.
	Autocommit bool
	// Pause follows the step, and stands for a remote call.
	Pause time.Duration
}

// Statement is SQL with ? for its arguments, which are int64, string or time.Time.
type Statement struct {
	SQL  string
	Args []any

	// row is the row that the statement changes, and inverse the SQL, with the same Args, that reverses an UPDATE.
	// Only the modes that do AT's work by hand use them.
	row     row
	inverse string
}

// row identifies a row of a table by a condition and its arguments.
type row struct {
	table, where string
	key          []any
	// unindexed is set if finding the row takes a scan of the table.
	unindexed bool
}

func rowOf(table, where string, key ...any) row { return row{table: table, where: where, key: key} }

func (r row) read(columns string) Statement {
	return Statement{SQL: "SELECT " + columns + " FROM " + r.table + " WHERE " + r.where, Args: r.key}
}

func (r row) update(set, inverse string, args ...any) Statement {
	text := func(set string) string { return "UPDATE " + r.table + " SET " + set + " WHERE " + r.where }
	return Statement{SQL: text(set), Args: slices.Concat(args, r.key), row: r, inverse: text(inverse)}
}

// insert takes the values of the columns that follow those of the key.
func (r row) insert(columns string, values ...any) Statement {
	args := slices.Concat(r.key, values)
	return Statement{SQL: "INSERT INTO " + r.table + " (" + columns + ") VALUES " + tuple(len(args)), Args: args, row: r}
}

func tuple(n int) string { return "(?" + strings.Repeat(", ?", n-1) + ")" }

func (s Statement) isQuery() bool  { return strings.HasPrefix(s.SQL, "SELECT") }
func (s Statement) isUpdate() bool { return strings.HasPrefix(s.SQL, "UPDATE") }

// Run executes the order's steps, and returns ErrDeclined if the caller must roll them back.
func (o Order) Run(ctx context.Context, p Pools) error {
	return o.each(ctx, func(_ int, s Step) error {
		db := p.DB[s.Database]
		if s.Autocommit {
			return p.execute(ctx, db, s.Statements)
		}
		return inTransaction(ctx, db, func(tx *sql.Tx) error { return p.execute(ctx, tx, s.Statements) })
	})
}

func (o Order) each(ctx context.Context, run func(i int, s Step) error) error {
	for i, s := range o.Steps {
		if err := run(i, s); err != nil {
			return err
		}
		rowHoldOf(ctx).afterLocalCommit()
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
		_ = tx.Rollback() // err is the cause
		return err
	}
	return tx.Commit()
}
