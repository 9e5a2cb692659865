package qiaopgx_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
)

// The job queue River calls Tx.Conn to read the connection's settings before each statement. That must not make the
// transaction fail.
func TestLibraryReadsTheConfig(t *testing.T) {
	s := newShop(t, datasource.Config{TrustedTriggers: "pg_notify()"}, nil)
	const enqueue = `WITH jobs AS (SELECT unnest($1::text[]) AS name) INSERT INTO item (name) SELECT name FROM jobs
		ON CONFLICT (name) DO UPDATE SET stock = item.stock RETURNING item.name, xmax != 0 AS duplicate`
	for _, joins := range []bool{false, true} {
		s.likePgx("enqueue", func(ctx context.Context, db querier, see func(...any)) {
			begin := ctx
			if joins {
				begin = t.Context()
			}
			see(pgx.BeginFunc(begin, db, func(tx pgx.Tx) error {
				for _, sql := range []string{enqueue, "SELECT pg_notify('jobs', n)::text FROM unnest($1::text[]) n", enqueue} {
					see(tx.Conn().Config().DefaultQueryExecMode)
					rows, _ := tx.Query(ctx, sql, []string{"a", "mail"})
					see(tx.Conn().IsClosed())
					see(pgx.CollectRows(rows, pgx.RowToMap))
				}
				see(tx.CopyFrom(ctx, pgx.Identifier{"item"}, []string{"name"}, pgx.CopyFromRows([][]any{{"fast"}})))
				s.ok(tx.Prepare(ctx, "take", take))
				return pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return sendAll(ctx, 2, take+" AND $2 > 0")(tx) })
			}))
		})
	}
}

func TestNoWriteEscapesThroughTxConn(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	const write = "UPDATE item SET stock = 0"
	before := s.items()
	for name, work := range map[string]func(context.Context, pgx.Tx, *pgx.Conn){
		"first": func(ctx context.Context, _ pgx.Tx, c *pgx.Conn) { assert.Error(t, errOf(c.Exec(ctx, write))) },
		"after a query": func(ctx context.Context, tx pgx.Tx, c *pgx.Conn) {
			require.NoError(t, tx.QueryRow(ctx, "SELECT 1").Scan(nil))
			assert.Error(t, errOf(c.Exec(ctx, write)))
			assert.ErrorIs(t, errOf(tx.Exec(ctx, take, 1)), datasource.ErrUnsupported)
		},
		"with open rows": func(ctx context.Context, tx pgx.Tx, c *pgx.Conn) {
			rows, _ := tx.Query(ctx, take+" RETURNING id", 1)
			defer rows.Close()
			assert.Error(t, errOf(c.Exec(ctx, write)))
		},
		"in the source of a copy": func(ctx context.Context, tx pgx.Tx, c *pgx.Conn) {
			_, _ = tx.CopyFrom(ctx, pgx.Identifier{"item"}, []string{"name"},
				pgx.CopyFromFunc(func() ([]any, error) { return nil, errOf(c.Exec(ctx, write)) }))
		},
		"a batch of pgconn": func(ctx context.Context, _ pgx.Tx, c *pgx.Conn) {
			var b pgconn.Batch
			b.ExecParams(write, nil, nil, nil, nil)
			assert.Error(t, errOf(c.PgConn().ExecBatch(ctx, &b).ReadAll()))
		},
		"a transaction of its own": func(ctx context.Context, _ pgx.Tx, c *pgx.Conn) {
			assert.Error(t, pgx.BeginFunc(ctx, c, func(tx pgx.Tx) error { return errOf(tx.Exec(ctx, write)) }))
		},
	} {
		s.reset()
		err := s.global(func(ctx context.Context) error {
			return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error { work(ctx, tx, tx.Conn()); return nil })
		})
		assert.ErrorIs(t, err, datasource.ErrUnsupported, name)
		assert.Equal(t, before, s.items(), name)
	}
	assert.ErrorIs(t, s.global(func(ctx context.Context) error {
		return pgx.BeginFunc(t.Context(), s.pool, func(tx pgx.Tx) error {
			s.ok(tx.Conn().Exec(ctx, write))
			return errOf(tx.Exec(ctx, take, 9))
		})
	}), datasource.ErrMismatch, "it cannot join after a write that AT has not seen")
}

func TestCommitThroughTxConnIsRefused(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	before := s.items()
	err := s.global(func(ctx context.Context) error {
		return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
			s.ok(tx.Exec(ctx, take, 1))
			var b pgconn.Batch
			b.ExecParams("COMMIT", nil, nil, nil, nil)
			return errOf(tx.Conn().PgConn().ExecBatch(ctx, &b).ReadAll())
		})
	})
	assert.ErrorIs(t, err, datasource.ErrUnsupported)
	assert.Equal(t, before, s.items())
}
