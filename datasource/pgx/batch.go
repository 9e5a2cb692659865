package qiaopgx

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// The methods of Conn that use the connection begin with reclaim and end with lend.
// The application can get the underlying pgx connection from Tx.Conn, and these two
// calls detect whether it has used that connection in between, which would bypass
// AT.

// SendBatch runs the queued statements atomically: either all of them take effect, or none does. In a global
// transaction, the statements run before SendBatch returns, and a batch that uses Batch.BeginTx is refused.
func (c *Conn) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	c.reclaim()
	defer c.lend()
	results, err := c.sendBatch(ctx, b)
	if err != nil {
		c.finish()
		return pgx.FailedBatchResults(b, err)
	}
	return results
}

// sendBatch implements SendBatch. A statement's scope is protected if the statement
// runs in a global transaction or must respect global locks. Such a batch goes
// through AT's executor, and any other batch goes straight to pgx.
func (c *Conn) sendBatch(ctx context.Context, b *pgx.Batch) (_ *connBatch, err error) {
	co := &c.checkout
	var scope exec.Scope
	controlsTx := false
	for _, q := range b.QueuedQueries {
		queryScope, err := c.enter(ctx, q.SQL)
		if err != nil {
			return nil, err
		}
		scope = cmp.Or(scope, queryScope) // keep the first scope that is not zero
		controlsTx = controlsTx || co.exec.ManuallyControlled()
	}

	results := &connBatch{conn: c}
	// pgx does not expose whether a batch begins a transaction, except through the Tx method of its results.
	beginsTx := pgx.FailedBatchResults(b, nil).Tx() != nil
	if scope.Tolerant && (beginsTx || controlsTx) {
		if err := co.exec.Bypass(ctx, "a batch that begins a transaction"); err != nil {
			return nil, err
		}
		scope = exec.Scope{}
	}
	switch {
	case co.conn == nil:
		err = errReleased
	case beginsTx && c.tx != nil:
		err = wrap.ErrWithin
	case beginsTx && scope.Protected():
		err = sqlparse.Refuse("Batch.BeginTx", "call BeginTx, and send the batch in that transaction")
	case scope.Protected():
		results.BatchResults, err = c.executeBatch(ctx, scope, b.QueuedQueries)
	case beginsTx:
		results.BatchResults = co.conn.SendBatch(ctx, b)
		results.tx, err = c.begin(ctx, exec.TxOptions{Native: results.BatchResults.Tx()})
		if err != nil {
			return results, err
		}
		// The batch has already run statements without row images. Report that to the executor, so that the local
		// transaction cannot join a global transaction later.
		_, err = co.exec.Enter(ctx, "")
	default:
		results.BatchResults = co.conn.SendBatch(ctx, b)
	}
	return results, err
}

// executeBatch runs the queued statements through AT's executor, and buffers their results. If a statement fails, the
// error is stored in the returned batch, so that the application gets it when it reads that statement's result.
func (c *Conn) executeBatch(ctx context.Context, scope exec.Scope, queued []*pgx.QueuedQuery) (_ *bufferedBatch, err error) {
	co := &c.checkout
	co.running = make([]exec.Request, len(queued))
	for i, q := range queued {
		co.running[i], err = c.buildRequest(ctx, q.SQL, q.Arguments, true /* query */)
		if err != nil {
			return nil, err
		}
	}
	co.callOptions = callOptions{}
	results, err := co.exec.ExecuteBatch(ctx, scope, co.running)
	if co.conn == nil { // The connection was given up to wait for global locks, and the wait failed.
		results = nil
	}
	batch := &bufferedBatch{queued: queued, failure: err}
	for _, result := range results {
		batch.results = append(batch.results, c.rowsOf(result))
	}
	return batch, nil
}

var _ exec.Batcher = (*checkout)(nil)

// RunBatch implements exec.Batcher for a checkout, which is the pooled connection
// through which AT's executor talks to the database. It sends the commands in one
// round trip, and buffers their rows. If a command fails, RunBatch returns the
// results of the commands before it.
func (co *checkout) RunBatch(ctx context.Context, commands []exec.Command) (results []exec.Result, err error) {
	if co.conn == nil {
		return nil, errReleased
	}
	var batch pgx.Batch
	for _, cmd := range commands {
		batch.Queue(cmd.SQL, cmd.Args...)
	}
	batchResults := co.conn.SendBatch(ctx, &batch)
	for _, cmd := range commands {
		result, err := co.nextResult(ctx, batchResults, cmd)
		if err != nil {
			_ = batchResults.Close() // Close would return the same error
			if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
				// Unwrap the server's error, as for a single statement. The wrapper may quote SQL that AT has written.
				err = pgErr
			}
			return results, err
		}
		results = append(results, result)
	}
	if err := batchResults.Close(); err != nil {
		return nil, err
	}
	return results, nil
}

// nextResult reads and buffers the result of the next command in a batch. If the application's tracer cannot trace
// batches, nextResult reports the command to it as a single query.
func (co *checkout) nextResult(ctx context.Context, batchResults pgx.BatchResults, cmd exec.Command) (_ exec.Result, err error) {
	var rows pgx.Rows
	if tracer := co.pool.queryTracer; tracer != nil {
		ctx = tracer.TraceQueryStart(ctx, co.conn, pgx.TraceQueryStartData{SQL: cmd.SQL, Args: cmd.Args})
		defer func() {
			tracer.TraceQueryEnd(ctx, co.conn, pgx.TraceQueryEndData{CommandTag: rows.CommandTag(), Err: err})
		}()
	}
	rows, err = batchResults.Query()
	if err != nil {
		return exec.Result{}, err
	}
	return bufferResult(rows, cmd)
}

// connBatch wraps the results of a batch, and notifies the Conn when they are closed, so that a connection that was
// acquired only for this batch can be released.
type connBatch struct {
	pgx.BatchResults
	conn *Conn
	tx   pgx.Tx
}

func (b *connBatch) Tx() pgx.Tx { return b.tx }

func (b *connBatch) Close() error {
	defer b.conn.finish()
	return b.BatchResults.Close()
}

// bufferedBatch implements pgx.BatchResults for a batch that AT has already run. It serves the results from memory.
type bufferedBatch struct {
	queued  []*pgx.QueuedQuery
	results []pgx.Rows
	// failure is the error that stopped the batch, if any. It is returned after the last of the results.
	failure error
	// numRead is the number of results that have been handed to the application.
	numRead int
	// err is the first error that the application has encountered. Once it is set, no further results are returned.
	err error
}

// closeRows closes the result that was returned last, and returns the first error so far.
func (b *bufferedBatch) closeRows() error {
	if b.numRead > 0 {
		last := b.results[b.numRead-1]
		last.Close()
		b.err = cmp.Or(b.err, last.Err())
	}
	return b.err
}

func (b *bufferedBatch) Query() (pgx.Rows, error) {
	if b.closeRows() == nil && b.numRead < len(b.results) {
		b.numRead++
		return b.results[b.numRead-1], nil
	}
	b.err = cmp.Or(b.err, b.failure)
	return failedRows(cmp.Or(b.err, errors.New("the batch has no more results")))
}

func (b *bufferedBatch) Exec() (pgconn.CommandTag, error) {
	rows, err := b.Query()
	return rows.CommandTag(), err
}

func (b *bufferedBatch) QueryRow() pgx.Row { return firstRow(b.Query()) }
func (b *bufferedBatch) Tx() pgx.Tx        { return nil }

// Close consumes the unread results, and calls the callbacks of their queued queries, as pgx does.
func (b *bufferedBatch) Close() error {
	for b.closeRows() == nil && b.numRead < len(b.queued) {
		next := b.numRead
		if callback := b.queued[next].Fn; callback != nil {
			err := callback(b)
			b.err = cmp.Or(err, b.err)
		}
		if b.numRead == next {
			_, _ = b.Query() // Skip the result. Query stores any error in b.err.
		}
	}
	return b.err
}
