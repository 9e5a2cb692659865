package pipeline

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// ReadsText reports whether config makes pgx read the results of unprepared statements in text format. In that format
// the server may round floating-point numbers. Callers can avoid this with pgx.QueryExecModeDescribeExec, which leaves
// no prepared statement behind.
func ReadsText(config *pgx.ConnConfig) bool {
	return config.DefaultQueryExecMode == pgx.QueryExecModeExec || config.DefaultQueryExecMode == pgx.QueryExecModeSimpleProtocol
}

// Pgx implements Pipeline and Batcher for PostgreSQL, using the batches of pgx.
type Pgx struct{ *pgx.Conn }

func (Pgx) Accepts(dialect.Statement) bool { return true }

func (p Pgx) End(ctx context.Context, statement string) error {
	tag, err := p.Exec(ctx, statement)
	if err != nil {
		return err
	}
	if tag.String() != statement { // PostgreSQL replies ROLLBACK to the COMMIT of a failed transaction.
		return pgx.ErrTxCommitRollback
	}
	return nil
}

// Queries sends the queries in one batch, after BEGIN if begin is true, and returns
// the rows of each.
func (p Pgx) Queries(ctx context.Context, begin bool, queries []dialect.Statement) ([][][]any, error) {
	batch := pgx.Batch{QueuedQueries: make([]*pgx.QueuedQuery, 0, 1+len(queries))}
	if begin {
		batch.Queue("BEGIN")
	}
	answers := make([][][]any, len(queries))
	for i, q := range queries {
		batch.Queue(q.SQL, q.Args...).Query(func(rows pgx.Rows) error {
			for rows.Next() {
				answers[i] = append(answers[i], Texts(rows.RawValues()))
			}
			return rows.Err()
		})
	}
	var err error
	if len(queries) == 0 {
		_, err = p.Exec(ctx, "BEGIN") // a batch would needlessly prepare BEGIN
	} else {
		err = p.SendBatch(ctx, &batch).Close()
	}
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return nil, refusal // Return the server's error unwrapped, as a single statement would.
	}
	mayRetry := err != nil && begin && pgconn.SafeToRetry(err) && ctx.Err() == nil
	if mayRetry {
		return nil, driver.ErrBadConn // Nothing was committed, so database/sql may retry on another connection.
	}
	return answers, err
}

// CommitAfter sends the statement last and COMMIT in one batch. If err is not nil,
// nothing was committed. commitErr is the error of COMMIT, or any error after which
// the outcome is unknown.
func (p Pgx) CommitAfter(ctx context.Context, last dialect.Statement) (err, commitErr error) {
	var batch pgx.Batch
	batch.Queue(last.SQL, last.Args...)
	batch.Queue("COMMIT")
	results := p.SendBatch(ctx, &batch)
	_, err = results.Exec()
	if err != nil && certainlyNotCommitted(err) {
		_ = results.Close() // Close returns the same error again
		return err, nil
	}

	commitErr = err // After any other error, the outcome is unknown.
	if err == nil {
		commitErr = readCommitResult(results)
	}
	closeErr := results.Close()
	if commitErr != nil && closeErr != nil {
		return nil, fmt.Errorf("%w (%w)", commitErr, closeErr)
	}
	return nil, commitErr
}

// certainlyNotCommitted reports whether err, the error of a statement in a batch, proves that the COMMIT after that
// statement has not run.
func certainlyNotCommitted(err error) bool {
	if wrap.RefusedByPostgreSQL(err) {
		return true
	}
	// SafeToRetry is also true if the connection broke while pgx waited for the response. The COMMIT may have succeeded
	// in that case, so exclude ErrConnClosed.
	return pgconn.SafeToRetry(err) && !errors.Is(err, pgconn.ErrConnClosed)
}

// readCommitResult reads the next result of a batch, which must be the result of COMMIT. It returns an error if the
// server has rolled back instead.
func readCommitResult(results pgx.BatchResults) error {
	tag, err := results.Exec()
	if err != nil {
		return err
	}
	if tag.String() != "COMMIT" {
		return pgx.ErrTxCommitRollback
	}
	return nil
}
