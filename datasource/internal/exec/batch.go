package exec

import "context"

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
	all := func(t *Tx) error {
		results = nil
		for i, r := range batch {
			c.watch(r.SQL)
			result, err := c.execute(ctx, scope, r, Buffer)
			if err != nil {
				t.fail(err, i > 0)
				return err
			}
			results = append(results, result)
		}
		return nil
	}
	if c.tx != nil {
		err = all(c.tx)
	} else if err = c.autocommit(ctx, scope, all); err != nil && len(results) == len(batch) {
		results = nil
	}
	return results, err
}
