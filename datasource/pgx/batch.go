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

// SendBatch runs the queued statements, all or none. In a global transaction they run one by one before it returns, and
// Batch.BeginTx is refused.
func (c *Conn) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	results, err := c.sendBatch(ctx, b)
	if err != nil {
		c.finish()
		return pgx.FailedBatchResults(b, err)
	}
	return results
}

func (c *Conn) sendBatch(ctx context.Context, b *pgx.Batch) (_ *connBatch, err error) {
	co := &c.checkout
	var scope exec.Scope
	for _, q := range b.QueuedQueries {
		own, err := c.enter(ctx, q.SQL)
		if err != nil {
			return nil, err
		}
		scope = cmp.Or(scope, own)
	}
	results := &connBatch{conn: c}
	switch begins := pgx.FailedBatchResults(b, nil).Tx() != nil; {
	case co.conn == nil:
		err = errReleased
	case begins && c.tx != nil:
		err = wrap.ErrWithin
	case begins && scope.Protected():
		err = sqlparse.Refuse("Batch.BeginTx", "call BeginTx, and send the batch in that transaction")
	case scope.Protected():
		results.BatchResults, err = c.executeBatch(ctx, scope, b.QueuedQueries)
	case begins:
		results.BatchResults = co.conn.SendBatch(ctx, b)
		if results.tx, err = c.begin(ctx, exec.TxOptions{Native: results.BatchResults.Tx()}); err == nil {
			_, err = co.exec.Enter(ctx, "") // it has run statements, so no global transaction can be joined
		}
	default:
		results.BatchResults = co.conn.SendBatch(ctx, b)
	}
	return results, err
}

func (c *Conn) executeBatch(ctx context.Context, scope exec.Scope, queued []*pgx.QueuedQuery) (_ *bufferedBatch, err error) {
	co := &c.checkout
	co.running = make([]exec.Request, len(queued))
	for i, q := range queued {
		if co.running[i], err = c.request(ctx, q.SQL, q.Arguments, true); err != nil {
			return nil, err
		}
	}
	co.mode, co.formats = nil, nil // a batch has neither
	results, err := co.exec.ExecuteBatch(ctx, scope, co.running)
	if co.conn == nil { // a wait for global locks has failed
		results = nil
	}
	batch := &bufferedBatch{queued: queued, failure: err}
	for _, result := range results {
		batch.results = append(batch.results, c.rowsOf(result))
	}
	return batch, nil
}

// connBatch notifies its connection when it is closed.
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

// bufferedBatch has the results of a batch that has run. failure follows the last of them.
type bufferedBatch struct {
	queued  []*pgx.QueuedQuery
	results []pgx.Rows
	failure error
	read    int
	// err is the first error that the application has met, and ends the reading.
	err error
}

// closeRows ends the result that was read last.
func (b *bufferedBatch) closeRows() error {
	if b.read > 0 {
		b.results[b.read-1].Close()
		b.err = cmp.Or(b.err, b.results[b.read-1].Err())
	}
	return b.err
}

func (b *bufferedBatch) Query() (pgx.Rows, error) {
	if b.closeRows() == nil && b.read < len(b.results) {
		b.read++
		return b.results[b.read-1], nil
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

func (b *bufferedBatch) Close() error {
	for b.closeRows() == nil && b.read < len(b.queued) {
		next := b.read
		if callback := b.queued[next].Fn; callback != nil {
			err := callback(b)
			b.err = cmp.Or(err, b.err)
		}
		if b.read == next {
			_, _ = b.Query() // which keeps its error
		}
	}
	return b.err
}
