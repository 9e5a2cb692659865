package exec

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// ExecuteBatch runs a batch atomically, and buffers the result rows. The scope must
// be protected: the batch belongs to a global transaction, or must respect global
// locks. Each request must be a single statement.
//
// If a statement fails, ExecuteBatch returns the results of the statements before it, along with the error. If the
// commit fails, it returns no results.
func (c *Conn) ExecuteBatch(ctx context.Context, scope Scope, batch []Request) (results []Result, err error) {
	for i := range batch {
		batch[i].Parsed, err = c.Parse(ctx, batch[i].SQL)
		if scope.Tolerant && c.isObstacle(err) { // Enter has warned of this statement.
			batch[i].Parsed = &sqlparse.Statement{Kind: sqlparse.Local}
			continue
		}
		if err != nil {
			return nil, err
		}
	}
	defer func() { err = c.decorateError(ctx, "", c.markDeadlock(markRowsMoved(scope, err))) }()
	// If the batch writes, op makes the global commit wait until it has finished.
	op, err := c.admit(scope, batch)
	if err != nil {
		return nil, err
	}
	defer func() { op.Done(err) }()

	runBatch := func(t *Tx) (err error) {
		// If a statement must wait for another global transaction, this may restart
		// the local transaction and run the whole batch again.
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
	t.locks.StartBatch(slices.ContainsFunc(batch, func(r Request) bool { return r.Parsed.Reads != nil && len(r.Parsed.Reads.Selects) > 0 }))
	for len(results) < len(batch) {
		rest := batch[len(results):]
		// executeSegment either runs some statements, or says how many must run one by one.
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
