package exec

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Batcher is a Driver that can send statements of the application in one round trip.
type Batcher interface {
	// RunBatch buffers the rows of each command. If one fails, it returns the results of those before it.
	RunBatch(context.Context, []Command) ([]Result, error)
}

// ExecuteBatch runs single statements in a protected scope, all or none, and buffers their rows. If one fails, it
// returns the results of those before it. If the commit fails, it returns none.
func (c *Conn) ExecuteBatch(ctx context.Context, scope Scope, batch []Request) (results []Result, err error) {
	for i := range batch {
		if batch[i].Parsed, err = c.Parse(ctx, batch[i].SQL); err != nil {
			return nil, err
		}
	}
	defer func() { err = c.advise(ctx, "", c.markDeadlock(err)) }()
	op, err := c.admit(scope, batch)
	if err != nil {
		return nil, err
	}
	defer func() { op.Done(err) }()
	all := func(t *Tx) (err error) {
		err = t.asOneCall(func() (err error) {
			results, err = t.executeBatch(ctx, batch)
			return err
		})
		t.fail(err, len(results) > 0)
		return err
	}
	if c.tx != nil {
		err = all(c.tx)
	} else if err = c.autocommit(ctx, scope, all); err != nil && len(results) == len(batch) {
		results = nil
	}
	return results, err
}

// executeBatch runs the statements in groups where it can.
func (t *Tx) executeBatch(ctx context.Context, batch []Request) (results []Result, _ error) {
	l := &t.locker
	l.reservesLast = t.implicit && !l.source.LockReads // reads that lock register at once
	for len(results) < len(batch) {
		rest := batch[len(results):]
		together, oneByOne, err := t.executeGroup(ctx, rest)
		if results = append(results, together...); err != nil {
			return results, err
		}
		for _, r := range rest[:oneByOne] {
			t.conn.watch(r.SQL)
			result, err := t.conn.execute(ctx, t.scope, r, Buffer)
			if err != nil {
				return results, err
			}
			results = append(results, result)
		}
	}
	if !l.reservesLast {
		return results, nil
	}
	l.reservesLast = false
	l.startStatement(new(sqlparse.Statement))
	return results, l.tryReserve(ctx, t.journal.lockKey())
}
