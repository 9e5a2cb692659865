package datasource_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
)

// A connection can have only one local transaction at a time. If a second transaction began, MySQL would commit the
// first, and PostgreSQL would merge the two. The global transaction could then not roll the first transaction back.
func TestALocalTransactionDoesNotBeginWithinAnother(t *testing.T) {
	onShops(t, func(s *shop) {
		outside := func(context.Context) context.Context { return datasource.AllowLocal(s.Context()) }
		at := func(ctx context.Context) context.Context { return ctx }
		xa := func(ctx context.Context) context.Context { return datasource.WithXA(ctx) }
		for name, modes := range map[string][2]func(context.Context) context.Context{
			"AT, outside": {at, outside}, "XA, outside": {xa, outside}, "outside, AT": {outside, at}, "AT, AT": {at, at}, "XA, XA": {xa, xa},
		} {
			ctx, end := s.begin()
			conn, err := s.db.Conn(ctx)
			require.NoError(s, err)
			first, err := conn.BeginTx(modes[0](ctx), nil)
			require.NoError(s, err)
			_, err = first.ExecContext(modes[0](ctx), "UPDATE item SET n = 0 WHERE id = 1")
			require.NoError(s, err)
			second, err := conn.BeginTx(modes[1](ctx), nil)
			if assert.ErrorContains(s, err, "another connection", name); err == nil {
				assert.NoError(s, second.Commit())
			}
			_ = first.Rollback()
			end(false)
			assert.Equal(s, 10, s.number("SELECT n FROM item WHERE id = 1"), name)
			require.NoError(s, conn.Close())
		}
	})
}
