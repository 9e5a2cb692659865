package qiaopgx_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/datasource/pgx/internal/shopdb"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	fencepgx "github.com/qiao-tx/qiao/rm/tcc/fence/pgx"
)

func TestStatements(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	for query, args := range map[string][]any{
		take:                   {1},
		take + " RETURNING *":  {pgx.QueryExecModeSimpleProtocol, 1},
		take + " RETURNING id": {pgx.QueryExecModeExec, 9},
		"DELETE FROM item WHERE id = @id RETURNING *":                                                                 {pgx.NamedArgs{"id": 2}},
		"INSERT INTO item (name) VALUES ('a') ON CONFLICT DO NOTHING":                                                 nil,
		"INSERT INTO item (name) SELECT name FROM item ON CONFLICT (name) DO UPDATE SET stock = 1":                    nil,
		"UPDATE item SET stock = o.id FROM item o WHERE o.id = item.id + 1":                                           nil,
		"WITH gone AS (DELETE FROM item WHERE id < 3 RETURNING id) SELECT count(*) FROM gone":                         nil,
		"WITH gone AS (DELETE FROM item WHERE id = 1 RETURNING id) INSERT INTO item (name) SELECT id::text FROM gone": nil,
		"SELECT * FROM item ORDER BY id FOR UPDATE SKIP LOCKED":                                                       nil,
		"SELECT * FROM item ORDER BY id":                                                                              nil,
		"SHOW search_path":                                                                                            nil,
	} {
		s.likePgx(query, func(ctx context.Context, db querier, see func(...any)) {
			rows, err := db.Query(ctx, query, args...)
			assert.NoError(t, err)
			see(len(rows.FieldDescriptions()))
			for rows.Next() {
				see(rows.Values())
				see(fmt.Sprintf("%#v", rows.RawValues()))
			}
			see(rows.Err(), rows.CommandTag())
			see(db.Exec(ctx, query, args...))
		})
	}
	s.likePgx("rows and errors", func(ctx context.Context, db querier, see func(...any)) {
		rows, _ := db.Query(ctx, take+" RETURNING *", 1)
		see(pgx.CollectRows(rows, pgx.RowToStructByName[shopdb.Item]))
		rows, _ = db.Query(ctx, take+" RETURNING id, price", pgx.QueryResultFormats{1, 0}, 1)
		see(pgx.CollectRows(rows, pgx.RowToMap))
		see(db.QueryRow(ctx, take+" RETURNING id", 9).Scan(nil) == pgx.ErrNoRows)
		see(db.QueryRow(ctx, take+" RETURNING tags", 1).Scan(new(int)))
		see(db.QueryRow(ctx, "UPDATE item SET stock = -1 RETURNING id").Scan(nil))
		see(db.Exec(ctx, "UPDATE item SET WHERE"))
		see(db.Exec(ctx, "UPDATE item SET stock = 5; DELETE FROM item WHERE id = 3"))
	})
}

func TestTransactions(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	s.likePgx("nested", func(ctx context.Context, db querier, see func(...any)) {
		short, cancel := context.WithCancel(ctx)
		tx, err := db.Begin(short)
		cancel()
		require.NoError(t, err)
		s.ok(tx.Prepare(ctx, "take one", take))
		for _, last := range []string{"SELECT 1", "UPDATE item SET stock = -1"} {
			see(pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
				see(tx.Exec(ctx, "take one", 1))
				return errOf(tx.Exec(ctx, last))
			}))
		}
		see(tx.Commit(ctx), tx.Rollback(ctx), errOf(tx.Exec(ctx, take, 1)))
	})
	s.likePgx("joined, and aborted", func(ctx context.Context, db querier, see func(...any)) {
		for divisor := range 2 {
			see(pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error {
				see(tx.Exec(ctx, take, 1))
				see(tx.QueryRow(ctx, "SELECT id / $1 FROM item", divisor).Scan(nil))
				return nil
			}))
		}
	})
	s.likePgx("options", func(ctx context.Context, db querier, see func(...any)) {
		tx, err := db.(interface {
			BeginTx(context.Context, pgx.TxOptions) (pgx.Tx, error)
		}).BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.Serializable})
		require.NoError(t, err)
		see(tx.Exec(ctx, "UPDATE item SET name = current_setting('transaction_isolation') WHERE id = 1"))
		see(tx.Commit(ctx))
	})
}

func TestBatchesAndCopiesAreAtomic(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	for _, stock := range []int{1, -1} {
		s.likePgx("batch", func(ctx context.Context, db querier, see func(...any)) {
			var b pgx.Batch
			b.Queue(take, 1).Exec(func(tag pgconn.CommandTag) error { see(tag); return nil })
			b.Queue("UPDATE item SET stock = @n WHERE id = 2", pgx.NamedArgs{"n": stock})
			b.Queue("SELECT sum(stock) FROM item").Query(func(rows pgx.Rows) error {
				see(pgx.CollectRows(rows, pgx.RowTo[int]))
				return nil
			})
			results := db.SendBatch(ctx, &b)
			see(results.Close(), results.Close(), db.SendBatch(ctx, &pgx.Batch{}).Close())
		})
		s.likePgx("copy", func(ctx context.Context, db querier, see func(...any)) {
			var id int
			see(db.CopyFrom(ctx, pgx.Identifier{"public", "item"}, []string{"id", "name", "stock"},
				pgx.CopyFromSlice(700, func(i int) ([]any, error) {
					id = 10 + i
					return []any{&id, fmt.Sprint(i), i / 699 * stock}, nil
				})))
			see(db.CopyFrom(ctx, pgx.Identifier{"item"}, []string{"name"}, pgx.CopyFromRows(nil)))
		})
	}
}

func TestNothingBypassesAT(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	inTx := func(ctx context.Context, f func(pgx.Tx) error) error { return pgx.BeginFunc(ctx, s.pool, f) }
	for name, work := range map[string]func(context.Context) error{
		"Tx.Conn": func(ctx context.Context) error {
			return inTx(ctx, func(tx pgx.Tx) error { return errOf(tx.Conn().Exec(ctx, take, 1)) })
		},
		"LargeObjects": func(ctx context.Context) error {
			return inTx(ctx, func(tx pgx.Tx) error { objects := tx.LargeObjects(); return errOf(objects.Create(ctx, 0)) })
		},
		"Raw": func(ctx context.Context) error {
			return s.pool.AcquireFunc(ctx, func(c *qiaopgx.Conn) error {
				return c.Raw(ctx, func(c *pgx.Conn) error { return errOf(c.Exec(ctx, take, 1)) })
			})
		},
		"BEGIN": func(ctx context.Context) error {
			return s.pool.AcquireFunc(ctx, func(c *qiaopgx.Conn) error {
				s.ok(c.Exec(t.Context(), "BEGIN"))
				return errOf(c.Exec(ctx, take, 1))
			})
		},
		"CommitQuery": func(ctx context.Context) error {
			return pgx.BeginTxFunc(ctx, s.pool, pgx.TxOptions{CommitQuery: "DELETE FROM item; COMMIT"}, func(pgx.Tx) error { return nil })
		},
		"Batch.BeginTx": func(ctx context.Context) error {
			var b pgx.Batch
			b.BeginTx(pgx.TxOptions{})
			b.Queue(take, 1)
			results := s.pool.SendBatch(ctx, &b)
			return errors.Join(results.Close(), results.Tx().Commit(ctx))
		},
	} {
		s.reset()
		before := s.items()
		assert.ErrorIs(t, s.global(work), datasource.ErrUnsupported, name)
		assert.Equal(t, before, s.items(), name)
		assert.NoError(t, work(datasource.AllowLocal(t.Context())), name)
	}
}

type tracer struct{ seen sync.Map }

func (*tracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (t *tracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	t.seen.Store(data.SQL[:min(len(data.SQL), len(take))], true)
	return ctx
}

func TestPoolConfig(t *testing.T) {
	type tenantKey struct{}
	var traced tracer
	s := newShop(t, datasource.Config{MaxConns: 1}, func(c *pgxpool.Config) {
		c.ConnConfig.Tracer = &traced
		c.AfterConnect = func(ctx context.Context, c *pgx.Conn) error {
			types, err := c.LoadTypes(ctx, []string{"state", "_state"})
			c.TypeMap().RegisterTypes(types)
			return errors.Join(err, errOf(c.Prepare(ctx, "take", take+" RETURNING ARRAY[state]")))
		}
		c.PrepareConn = func(ctx context.Context, c *pgx.Conn) (bool, error) {
			return true, errOf(c.Exec(ctx, fmt.Sprintf("SET search_path = %s, public", ctx.Value(tenantKey{}))))
		}
	})
	s.ok(s.plain.Exec(t.Context(), `CREATE SCHEMA other; CREATE TABLE other.item (LIKE item INCLUDING ALL);
		INSERT INTO other.item (name, state) VALUES ('a', 'sold')`))
	require.ErrorIs(t, s.global(func(ctx context.Context) error {
		for tenant, state := range map[string]any{"public": "new", "other": "sold"} {
			var got any
			require.NoError(t, s.pool.QueryRow(context.WithValue(ctx, tenantKey{}, tenant), "take", 1).Scan(&got))
			assert.Equal(t, []any{state}, got)
		}
		return errRollBack
	}), errRollBack)
	assert.Equal(t, "200", s.text("SELECT a.stock + b.stock FROM item a JOIN other.item b USING (id)"))
	_, seen := traced.seen.Load(take)
	assert.True(t, seen)
}

func TestDefaultExecModes(t *testing.T) {
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		s := newShop(t, datasource.Config{}, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode })
		s.likePgx(mode.String(), func(ctx context.Context, db querier, see func(...any)) {
			see(db.Exec(ctx, take, 1))
			see(sendAll(ctx, 2, take+" AND $2 > 0; -- comment", take+" AND $2 > 1 RETURNING *")(db))
			see(db.CopyFrom(ctx, pgx.Identifier{"item"}, []string{"name", "stock", "photo"}, pgx.CopyFromRows([][]any{{"d", 1, []byte{0}}})))
		})
	}
}

// pgx reads the results of a prepared statement in binary format in every QueryExecMode, so no digits are lost.
func TestPreparedStatementReturnsAllDigits(t *testing.T) {
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		s := newShop(t, datasource.Config{}, func(c *pgxpool.Config) {
			c.ConnConfig.DefaultQueryExecMode = mode
			c.ConnConfig.RuntimeParams["extra_float_digits"] = "-5"
		})
		s.likePgx(mode.String(), func(ctx context.Context, db querier, see func(...any)) {
			see(pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
				const read = "SELECT 1234567::float4 FROM item WHERE id = $1"
				for i, text := range []string{read, read + " FOR UPDATE", take + " RETURNING 1234567::float4"} {
					for _, name := range []string{fmt.Sprint("s", i), text} {
						var value float32
						s.ok(tx.Prepare(ctx, name, text))
						see(tx.QueryRow(ctx, name, 1).Scan(&value), value)
					}
				}
				return nil
			}))
		})
	}
}

func TestSettings(t *testing.T) {
	s := newShop(t, datasource.Config{Strict: datasource.StrictRefuse}, nil)
	ctx := t.Context()
	var b pgx.Batch
	b.Queue(take, 1)
	write := func(tx pgx.Tx) error { return errOf(tx.Exec(ctx, take, 1)) }
	for _, err := range []error{
		errOf(s.pool.Exec(ctx, take, 1)), s.pool.SendBatch(ctx, &b).Close(), pgx.BeginFunc(ctx, s.pool, write),
		errOf(s.pool.CopyFrom(ctx, pgx.Identifier{"item"}, []string{"name"}, pgx.CopyFromRows(nil))),
	} {
		assert.ErrorIs(t, err, datasource.ErrLocalWrite)
		assert.ErrorContains(t, err, "pool_test.go")
	}
	s.ok(s.pool.Exec(ctx, "SELECT 1"))
	assert.NoError(t, pgx.BeginFunc(datasource.AllowLocal(ctx), s.pool, write))

	dsn := s.plain.Config().ConnString()
	id, err := datasource.PostgreSQLResourceID(dsn)
	require.NoError(t, err)
	for want, cfg := range map[string]datasource.Config{
		"AT only": {Mode: datasource.XA}, "XA": {AlsoXA: true}, "Driver": {Driver: "mysql"}, "negative": {MaxConns: -1},
		id: {}, // the shop's pool has already registered this resource
	} {
		cfg.DSN = dsn
		assert.ErrorContains(t, errOf(qiaopgx.Open(ctx, s.client.RM(), cfg)), want)
	}
}

func TestLocalTables(t *testing.T) {
	s := newShop(t, datasource.Config{Strict: datasource.StrictRefuse, LocalTables: "item"}, nil)
	const write = "UPDATE item SET name = name"
	s.ok(s.pool.Exec(t.Context(), write))
	assert.ErrorIs(t, errOf(s.pool.Exec(t.Context(), "DELETE FROM undo_log")), datasource.ErrLocalWrite)
	assert.ErrorContains(t, s.global(func(ctx context.Context) error { return errOf(s.pool.Exec(ctx, write)) }), "local table item")
}

func TestOutbox(t *testing.T) {
	s := newShop(t, datasource.Config{Strict: datasource.StrictRefuse}, nil)
	require.NoError(t, outbox.CreateTables(t.Context(), s.pool.DB(), "pgx"))
	box, err := outbox.Open(t.Context(), s.pool.DB(), "pgx")
	require.NoError(t, err)
	message := outbox.Message{Topic: "sold"}
	put := func(tx pgx.Tx) error { return box.PutPgx(t.Context(), tx, message) }
	require.ErrorIs(t, s.global(func(ctx context.Context) error {
		require.NoError(t, pgx.BeginFunc(ctx, s.pool, put))
		assert.Equal(t, xid.Owner(ctx), s.text("SELECT xid FROM qiao_outbox"))
		assert.ErrorContains(t, box.PutPgx(ctx, s.plain, message), "takes no part")
		return errRollBack
	}), errRollBack)
	assert.ErrorIs(t, pgx.BeginFunc(t.Context(), s.pool, put), datasource.ErrLocalWrite)
	assert.NoError(t, pgx.BeginFunc(t.Context(), s.plain, put))
	assert.Equal(t, `{""}`, s.text("SELECT array_agg(xid) FROM qiao_outbox"))
}

func TestFence(t *testing.T) {
	s := newShop(t, datasource.Config{Strict: datasource.StrictRefuse, GlobalLocks: true}, nil)
	db := fencepgx.OpenDB(s.pool)
	defer db.Close()
	require.NoError(t, fence.CreateTable(t.Context(), db, "pgx"))
	f, err := fence.NewPostgreSQL(db, "")
	require.NoError(t, err)
	takeFrom := func(id int64) func(context.Context, *sql.Tx, int32) error {
		return fencepgx.Phase(func(ctx context.Context, tx pgx.Tx, n int32) error {
			return errOf(shopdb.New(tx).Take(ctx, shopdb.TakeParams{ID: id, Amount: n}))
		})
	}
	action, err := tcc.Register(t.Context(), s.client.RM(),
		fence.Guard(f, fence.Action[int32]{Name: "take", Try: takeFrom(1), Confirm: takeFrom(2), Cancel: takeFrom(3)}))
	require.NoError(t, err)
	for n, outcome := range map[int32]error{1: nil, 10: errRollBack} {
		assert.ErrorIs(t, s.global(func(ctx context.Context) error { return cmp.Or(action.Try(ctx, n), outcome) }), outcome)
	}
	assert.Equal(t, "{89,99,90}", s.text("SELECT array_agg(stock ORDER BY id) FROM item"), "AT must not undo the try")
	s.ok(f.Clean(t.Context(), time.Hour))
}

func TestAnActionCannotWriteWithoutTheFence(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	before := s.items()
	write := func(ctx context.Context, _ int) error {
		return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error { return errOf(tx.Exec(t.Context(), take, 1)) })
	}
	action, err := tcc.Register(t.Context(), s.client.RM(), tcc.Action[int]{Name: "take", Try: write, Confirm: write, Cancel: write})
	require.NoError(t, err)
	assert.ErrorIs(t, s.global(func(ctx context.Context) error { return action.Try(ctx, 1) }), datasource.ErrUnfencedWrite)
	assert.Equal(t, before, s.items())
}

func TestStrictRefusesFunctionsThatWrite(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	s.ok(s.plain.Exec(t.Context(), `CREATE FUNCTION clear() RETURNS void LANGUAGE sql AS 'DELETE FROM item';
		CREATE FUNCTION items() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM item'`))
	before := s.items()
	assert.ErrorIs(t, errOf(s.pool.Exec(t.Context(), "SELECT clear()")), datasource.ErrLocalWrite)
	s.ok(s.pool.Exec(t.Context(), "SELECT items(), to_char(now(), 'YYYY')"))
	assert.Equal(t, before, s.items())
	s.ok(s.pool.Exec(datasource.AllowLocal(t.Context()), "SELECT clear()"))
}

func TestRefusalAbortsBatch(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	before := s.items()
	assert.ErrorIs(t, s.global(func(ctx context.Context) error {
		return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
			var b pgx.Batch
			b.Queue(take, 1)
			b.Queue("UPDATE item SET id = DEFAULT")
			assert.ErrorIs(t, tx.SendBatch(ctx, &b).Close(), datasource.ErrUnsupported)
			return nil
		})
	}), pgx.ErrTxCommitRollback)
	assert.Equal(t, before, s.items())
}

func TestLocalCost(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	local := datasource.AllowLocal(context.Background())
	allocs := func(db querier) float64 {
		return testing.AllocsPerRun(500, func() {
			if _, err := db.Exec(local, take, 9); err != nil {
				t.Fatal(err)
			}
		})
	}
	plain, own := allocs(s.plain), allocs(s.pool)
	t.Logf("%v allocations, and %v on pgxpool", own, plain)
	assert.LessOrEqual(t, own, plain+4)
}
