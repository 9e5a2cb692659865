package at

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Lend is for what only the driver's own connection can do, such as pgx's CopyFrom. No
// image covers it, so it is refused inside of a global transaction.
func (c *conn) Lend(ctx context.Context, f func(inner any) error) (err error) {
	defer c.explain(ctx, &err)
	defer c.use()
	global, err := c.global(ctx)
	if err != nil {
		return err
	}
	if global != "" && global != locksOnly {
		return sqlparse.Refuse("work on the driver's own connection inside of the global transaction "+global+", which a rollback would not undo",
			"do it outside of that, with a context that does not carry it")
	}
	defer func() { // f may change what a text means
		c.statements.close()
		c.quotes.known = false
		c.names = names{paths: true, temporary: true}
	}()
	return f(c.inner)
}
