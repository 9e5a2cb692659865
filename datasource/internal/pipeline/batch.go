package pipeline

import (
	"context"
	"database/sql/driver"
	"errors"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Batcher is implemented by a Pipeline on which the server itself verifies how many rows each write affects. The client
// need not see the counts before it commits, so COMMIT can share a round trip with the writes. AT's rollback uses this.
type Batcher interface {
	// Batch sends the longest prefix of steps that fits into one round trip, which may be empty. It returns one result
	// per step sent: the rows of a Query, or nil for other kinds. After an error the caller must roll the transaction
	// back.
	Batch(ctx context.Context, steps []Step) (answers [][][]any, err error)
}

// Step is one of AT's own statements in a batch.
type Step struct {
	dialect.Statement
	Kind StepKind
	// Count is the number of rows that a Write must affect. With any other number, the batch fails.
	Count int64
}

// StepKind describes the kind of result that a Step produces.
type StepKind uint8

// The kinds of step.
const (
	// Command is a statement without a result, such as BEGIN or SET.
	Command StepKind = iota
	// Query is a statement that returns rows.
	Query
	// Write is an INSERT, UPDATE or DELETE without RETURNING.
	Write
)

// Batch implements Batcher for PostgreSQL. It always sends all steps.
func (p Pgx) Batch(ctx context.Context, steps []Step) ([][][]any, error) {
	var batch pgx.Batch
	answers := make([][][]any, len(steps))
	for i, s := range steps {
		if s.Kind == Write {
			s.Statement = withCountCheck(s)
		}
		queued := batch.Queue(s.SQL, s.Args...)
		if s.Kind == Query {
			queued.Query(func(rows pgx.Rows) (err error) {
				answers[i], err = pgx.CollectRows(rows, pgx.CollectableRow.Values)
				return err
			})
		}
	}
	return answers, p.SendBatch(ctx, &batch).Close()
}

// withCountCheck wraps a write in a PostgreSQL query that fails with a division by zero unless the write affects
// exactly s.Count rows.
func withCountCheck(s Step) dialect.Statement {
	args := append(slices.Clip(s.Args), s.Count)
	check := "SELECT 1 / (pg_catalog.count(*) = $" + strconv.Itoa(len(args)) + "::bigint)::int FROM qiao_written"
	return dialect.Statement{SQL: "WITH qiao_written AS (" + s.SQL + " RETURNING 1) " + check, Args: args}
}

// Batch implements Batcher for MySQL. It joins the steps into one text, and follows
// each write with a statement that fails by an integer overflow if ROW_COUNT() is
// wrong. The text ends before the first step that cannot be added.
func (c *scriptConn) Batch(ctx context.Context, steps []Step) ([][][]any, error) {
	// Do not cache prepared statements here. The statements of a rollback are rarely repeated, and a rollback changes
	// the session's time zone, on which cached statements depend.
	b := binder{argumentFormat: c.format}
	var bound Bound
	sent := 0
	queries := 0 // the number of sent steps that return rows
	for _, s := range steps {
		args, err := wrap.Bind(c.mysqlConn, s.Args)
		if err != nil {
			break // The batch ends before this step.
		}
		if !b.add(Part{Statement: s.Statement, Literals: true}, args) { // b collects the statements and their arguments.
			break
		}
		if s.Kind == Write {
			b.body = appendStatement(b.body, "SET "+overflowIf("ROW_COUNT() <> "+strconv.FormatInt(s.Count, 10)))
		}
		extended, fits := b.assemble()
		if !fits {
			break
		}
		bound = extended
		sent++
		if s.Kind == Query {
			queries++
		}
	}
	if sent == 0 {
		return nil, nil
	}
	results, err := c.sendBound(ctx, "", bound, queries, readAll)
	if errors.Is(err, driver.ErrSkip) { // Nothing was sent, so report an empty prefix.
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	// Only queries have result sets. Put each result set at the index of its step.
	answers := make([][][]any, sent)
	for i := range answers {
		if steps[i].Kind == Query {
			answers[i] = results[0]
			results = results[1:]
		}
	}
	return answers, nil
}
