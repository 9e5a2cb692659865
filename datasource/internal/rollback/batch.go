package rollback

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
)

// maxSteps is the maximum number of statements in one round trip.
const maxSteps = 64

// batch is a dialect.Session that pipelines the statements of one local transaction. It queues statements until a
// result is needed, and then sends them together. The first attempt at a rollback uses it to save round trips.
//
// Statements are sent in the order in which they were queued. Only further deferred queries may be sent behind a query
// whose result has not been checked yet, so no write relies on an unchecked result.
type batch struct {
	conn *sidepool.Session
	// steps are the queued statements.
	steps []pipeline.Step
	// pendingChecks are the callbacks that check the results of the queued queries.
	pendingChecks []resultCheck
	// failure is the first error. It also invalidates queued statements whose calls have already returned success, so
	// every later call fails too.
	failure error
}

// resultCheck is a callback that checks the results of the queued queries steps[first:end].
type resultCheck struct {
	first, end int
	check      func(answers [][][]any) error
}

var _ dialect.WriteDeferrer = (*batch)(nil)

// beginBatch returns a batch with BEGIN queued, or nil if the driver does not support pipelining.
func beginBatch(conn *sidepool.Session, d dialect.Dialect) *batch {
	var canBatch bool
	_ = conn.Raw(func(c any) error { // if the connection is gone, canBatch stays false
		_, canBatch = pipeline.Of(c).(pipeline.Batcher)
		return nil
	})
	if !canBatch {
		return nil
	}
	return &batch{conn: conn, steps: []pipeline.Step{{Statement: dialect.Statement{SQL: d.Begin()}}}}
}

// deferQueries queues queries. check is called with the rows of each query when all of them have arrived. If it returns
// an error, the batch fails.
func (b *batch) deferQueries(queries []dialect.Statement, check func(answers [][][]any) error) {
	first := len(b.steps)
	for _, q := range queries {
		b.steps = append(b.steps, pipeline.Step{Statement: q, Kind: pipeline.Query})
	}
	b.pendingChecks = append(b.pendingChecks, resultCheck{first: first, end: len(b.steps), check: check})
}

// DeferWrite queues a write. The batch fails unless the write affects exactly count rows.
func (b *batch) DeferWrite(ctx context.Context, write dialect.Statement, count int64) error {
	return b.add(ctx, pipeline.Step{Statement: write, Kind: pipeline.Write, Count: count})
}

func (b *batch) deferCommand(ctx context.Context, command string) error {
	return b.add(ctx, pipeline.Step{Statement: dialect.Statement{SQL: command}})
}

// add queues a step, after the results of all earlier queries have been checked.
func (b *batch) add(ctx context.Context, step pipeline.Step) error {
	if err := b.checkPendingQueries(ctx); err != nil {
		return err
	}
	b.steps = append(b.steps, step)
	return nil
}

func (b *batch) Query(ctx context.Context, query string, args ...any) (rows [][]any, err error) {
	if err := b.checkPendingQueries(ctx); err != nil {
		return nil, err
	}
	if len(b.steps) == 0 {
		return b.conn.Query(ctx, query, args...)
	}
	b.deferQueries([]dialect.Statement{{SQL: query, Args: args}}, func(answers [][][]any) error {
		rows = answers[0]
		return nil
	})
	err = b.flush(ctx)
	return rows, err
}

func (b *batch) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	if err := b.flush(ctx); err != nil {
		return 0, err
	}
	return b.conn.Exec(ctx, query, args...)
}

func (b *batch) commit(ctx context.Context) error {
	if err := b.deferCommand(ctx, "COMMIT"); err != nil {
		return err
	}
	return b.flush(ctx)
}

// checkPendingQueries flushes the batch if it has deferred queries, so that all their results have been checked when it returns.
func (b *batch) checkPendingQueries(ctx context.Context) error {
	if len(b.pendingChecks) == 0 {
		return b.failure
	}
	return b.flush(ctx)
}

// flush sends all queued steps, and then calls the pending checks with their results. A check may send further queries.
func (b *batch) flush(ctx context.Context) error {
	steps := b.steps
	checks := b.pendingChecks
	b.steps = nil
	b.pendingChecks = nil
	if b.failure != nil {
		return b.failure
	}

	var answers [][][]any
	for len(answers) < len(steps) {
		rest := steps[len(answers):]
		var more [][][]any
		more, b.failure = b.send(ctx, rest[:min(len(rest), maxSteps)])
		if b.failure != nil {
			return b.failure
		}
		answers = append(answers, more...)
	}
	for _, v := range checks {
		b.failure = v.check(answers[v.first:v.end])
		if b.failure != nil {
			return b.failure
		}
	}
	return nil
}

// send runs as many of the steps as fit into one round trip, and returns a result for each step that ran. If the driver
// cannot pipeline the first step, send runs that step alone.
func (b *batch) send(ctx context.Context, steps []pipeline.Step) (answers [][][]any, err error) {
	err = b.conn.Raw(func(c any) (err error) {
		answers, err = pipeline.Of(c).(pipeline.Batcher).Batch(ctx, steps)
		return err
	})
	if err != nil {
		return answers, err
	}
	if len(answers) > 0 {
		return answers, nil
	}

	s := steps[0]
	if s.Kind == pipeline.Query {
		rows, err := b.conn.Query(ctx, s.SQL, s.Args...)
		return [][][]any{rows}, err
	}
	count, err := b.conn.Exec(ctx, s.SQL, s.Args...)
	noRows := [][][]any{nil} // the result of one step that is not a query
	if err != nil {
		return noRows, err
	}
	if s.Kind == pipeline.Write && count != s.Count {
		return noRows, fmt.Errorf("a write has affected %d rows instead of %d", count, s.Count)
	}
	return noRows, nil
}
