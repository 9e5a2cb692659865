package exec

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
)

// ExecuteBatch runs a batch atomically in a protected scope, and buffers the result rows. Each request must be a single
// statement.
//
// If a statement fails, ExecuteBatch returns the results of the statements before it, along with the error. If the
// commit fails, it returns no results.
func (c *Conn) ExecuteBatch(ctx context.Context, scope Scope, batch []Request) (results []Result, err error) {
	for i := range batch {
		batch[i].Parsed, err = c.Parse(ctx, batch[i].SQL)
		if err != nil {
			return nil, err
		}
	}
	defer func() { err = c.decorateError(ctx, "", c.markDeadlock(err)) }()
	op, err := c.admit(scope, batch)
	if err != nil {
		return nil, err
	}
	defer func() { op.Done(err) }()

	runBatch := func(t *Tx) (err error) {
		err = t.runRestartableGroup(ctx, func() (err error) {
			results, err = t.executeBatch(ctx, batch)
			return err
		})
		t.recordError(err, len(results) > 0)
		return err
	}
	if c.tx != nil {
		err = runBatch(c.tx)
		return results, err
	}
	err = c.autocommit(ctx, txstate.AutocommitCall, scope, runBatch)
	if err != nil && len(results) == len(batch) { // every statement has run, so the error came afterwards, as from the commit
		results = nil
	}
	return results, err
}

// executeBatch runs the statements in order. Where possible, it groups consecutive statements into a segment, which
// shares its round trips to the database. The remaining statements run one by one.
func (t *Tx) executeBatch(ctx context.Context, batch []Request) (results []Result, _ error) {
	t.locks.StartBatch()
	for len(results) < len(batch) {
		rest := batch[len(results):]
		segmentResults, unbatchedCount, err := t.executeSegment(ctx, rest)
		results = append(results, segmentResults...)
		if err != nil {
			return results, err
		}
		for _, r := range rest[:unbatchedCount] {
			t.conn.noteText(r.SQL)
			result, err := t.conn.execute(ctx, t.state.Scope(), r, session.Buffer)
			if err != nil {
				return results, err
			}
			results = append(results, result)
		}
	}
	return results, t.locks.EndBatch(ctx)
}
