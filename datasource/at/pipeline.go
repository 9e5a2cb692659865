package at

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// A local transaction begins with its first image, and ends with its undo record, each in
// one round trip, where the connection allows that. Only AT's own statements are sent
// together.

// pipe sends several statements before the server answers the first. The server skips
// those behind one that failed.
type pipe interface {
	// execute sends one statement: it begins or ends a local transaction.
	execute(ctx context.Context, statement string) error
	// begin begins a local transaction with a query, whose columns are texts on
	// PostgreSQL. Nothing happens if it cannot be sent so.
	begin(ctx context.Context, query string, args []any) (rows [][]any, sent bool, err error)
	// commit executes a statement and COMMIT. With err, the server did not commit;
	// commitErr is COMMIT's own. Nothing happens if they cannot be sent so.
	commit(ctx context.Context, query string, args []any) (sent bool, err, commitErr error)
}

// pipeOf is that of a connection, nil if it has none: if something else wraps it, that wants
// to see each statement.
func pipeOf(inner driver.Conn) pipe {
	switch c := inner.(type) {
	case pipe:
		return c
	case interface{ Conn() *pgx.Conn }:
		return pgxPipe{c.Conn()}
	}
	return nil
}

// aloneTx is a local transaction around one statement of the application, which has ctx. COMMIT takes as long as the statement
// may: a server that waits for its replicas may need many seconds.
func (c *conn) aloneTx(ctx context.Context) driver.Tx {
	end := func(ctx context.Context, statement string) error {
		if c.unbegun {
			c.unbegun = false
			return nil
		}
		return c.pipe.execute(ctx, statement)
	}
	return boundTx{
		commit: func() error { return end(ctx, "COMMIT") },
		rollback: func() error {
			ctx, cancel := context.WithTimeout(context.Background(), cleanupWait)
			defer cancel()
			return end(ctx, "ROLLBACK")
		},
	}
}

// begun sends the BEGIN that nothing has carried yet.
func (c *conn) begun(ctx context.Context) error {
	if !c.unbegun {
		return nil
	}
	c.unbegun = false
	return repeatable(c.pipe.execute(ctx, "BEGIN"))
}

// QueryImage is Query for the columns of an image.
func (s driverSession) QueryImage(ctx context.Context, query string, args ...any) ([][]any, error) {
	if s.conn.unbegun {
		rows, sent, err := s.conn.pipe.begin(ctx, query, args)
		if sent {
			s.conn.unbegun = false
			return rows, err
		}
	}
	return s.Query(ctx, query, args...)
}

// ending writes the last row of the undo record, and commits.
type ending struct {
	driverSession
	tx driver.Tx
	// sent tells that COMMIT went with the row, err how it ended.
	sent bool
	err  error
}

// Exec returns an error only if the server refused the statement, and so did not see
// COMMIT.
func (e *ending) Exec(ctx context.Context, query string, args ...any) (n int64, err error) {
	if e.conn.pipe != nil && e.conn.mode == nil {
		if e.sent, err, e.err = e.conn.pipe.commit(ctx, query, args); e.sent {
			return 1, err
		}
	}
	return e.driverSession.Exec(ctx, query, args...)
}

func (e *ending) Commit() error {
	if e.sent {
		return e.err
	}
	return e.tx.Commit()
}

// errCommitRolledBack: PostgreSQL answers COMMIT with ROLLBACK if a statement failed.
var errCommitRolledBack = errors.New("commit unexpectedly resulted in rollback")

// pgxPipe is a connection of pgx.
type pgxPipe struct{ *pgx.Conn }

func (p pgxPipe) execute(ctx context.Context, statement string) error {
	tag, err := p.Exec(ctx, statement)
	if err == nil && tag.String() != statement {
		return errCommitRolledBack
	}
	return err
}

// unsent tells whether pgx has written nothing. It also calls a closed connection safe to retry when that broke while it waited for the answer.
func unsent(err error) bool { return pgconn.SafeToRetry(err) && !errors.Is(err, pgconn.ErrConnClosed) }

// repeatable lets database/sql try another connection if this one was gone before.
func repeatable(err error) error {
	if err != nil && pgconn.SafeToRetry(err) {
		return driver.ErrBadConn
	}
	return err
}

func (p pgxPipe) begin(ctx context.Context, query string, args []any) (texts [][]any, sent bool, err error) {
	var batch pgx.Batch
	batch.Queue("BEGIN")
	batch.Queue(query, args...)
	results := p.SendBatch(ctx, &batch)
	defer func() { err = repeatable(wrap.Also(err, results.Close())) }()
	if _, err := results.Exec(); err != nil {
		return nil, true, err
	}
	rows, err := results.Query()
	if err != nil {
		return nil, true, err
	}
	defer rows.Close()
	for rows.Next() {
		row := make([]any, len(rows.RawValues()))
		for i, raw := range rows.RawValues() {
			if raw != nil {
				row[i] = string(raw)
			}
		}
		texts = append(texts, row)
	}
	return texts, true, rows.Err()
}

func (p pgxPipe) commit(ctx context.Context, query string, args []any) (sent bool, err, commitErr error) {
	var batch pgx.Batch
	batch.Queue(query, args...)
	batch.Queue("COMMIT")
	results := p.SendBatch(ctx, &batch)
	_, err = results.Exec()
	if wrap.RefusedByPostgreSQL(err) || unsent(err) {
		_ = results.Close() // it repeats the error
		return true, err, nil
	}
	var committed pgconn.CommandTag
	if err == nil {
		committed, err = results.Exec()
	}
	if err == nil && committed.String() != "COMMIT" {
		err = errCommitRolledBack
	}
	if closed := results.Close(); err != nil && closed != nil {
		err = fmt.Errorf("%w (%w)", err, closed)
	}
	return true, nil, err
}
